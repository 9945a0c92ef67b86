"""Converts between the cells of a file and the values of a row, by the field types that a table stores."""

from __future__ import annotations

import binascii
import json
import math
from datetime import datetime
from typing import Any
from uuid import UUID

import msgspec
from msgspec import UNSET

from flaredb.cli.kv import exact_json
from flaredb.cli.kv.csv_layout import Escaped
from flaredb.cli.table.spelling import Spelling
from flaredb.client.tables.stored import Field
from flaredb.client.tables.untyped import text_of

JSON = "json"
AS_JSON = ":json"
"""Ends the heading of a column whose cells are stored as they are, whatever the table says of its field."""

_TEXTS = ("str", "utf8", "bytes")
_TRUTHS = {word: at < 5 for at, word in enumerate(("true", "t", "yes", "y", "1", "false", "f", "no", "n", "0"))}


class Cells:
    """Converts the cells of one file. Errors of the methods: ValueError with the rest of a sentence about the cell."""

    def __init__(self, spelling: Spelling) -> None:
        self.spelling = spelling
        self.has_zone: dict[str, bool] = {}
        """By field: whether its times have a zone. The two kinds do not sort together."""

    def of_csv(self, field: Field, cell: str) -> Any:
        """The value for a cell; UNSET if the row is to lack the field."""
        is_text = field.type in _TEXTS and not field.each
        if is_blank(cell) or not (is_text or field.type == JSON or cell.strip()):
            return self._empty(field, is_text)
        if field.each or field.type == JSON:
            try:
                return self.of_json(field, exact_json.load(cell))
            except json.JSONDecodeError as error:
                if field.each:
                    raise ValueError('is not a list: write JSON, such as ["a", "b"]') from None
                if cell.lstrip().startswith(("[", "{")):
                    raise ValueError(f"is not valid JSON ({error.msg})") from None
        return self.of_json(field, str(cell))

    def _empty(self, field: Field, is_text: bool) -> Any:
        if field.nullable:
            return None
        if field.each:
            return []
        if is_text and not field.choices:
            return ""
        if field.required:
            raise ValueError("is empty, but the field needs a value")
        return field.default

    def of_json(self, field: Field, found: Any) -> Any:
        """The value for what exact_json has read."""
        if field.type == JSON:
            # Without such a default, null may be how a custom type is stored.
            if found is None and not field.nullable and isinstance(field.default, dict | list):
                raise ValueError("is not allowed, because the field cannot be None")
            try:
                return msgspec.json.decode(exact_json.stored(found))
            except ValueError as error:
                raise ValueError(f"cannot be stored ({error})") from None
        if found is None and field.nullable:
            return None
        if not field.each:
            return self._item(field, found)
        if not isinstance(found, list):
            raise ValueError("is not a list")
        return [None if item is None else self._item(field, item) for item in found]

    def _item(self, field: Field, found: Any) -> Any:
        spelling = self.spelling
        if isinstance(found, exact_json.Number):
            found, spelling = found.text, Spelling(".")
        elif isinstance(found, bool) and field.type == "bool":
            found = str(found)
        if not isinstance(found, str):
            raise ValueError(f"is not of the type {field.type}")
        value = self._typed(field, found, spelling)
        if field.choices and value not in field.choices:
            raise ValueError(f"is none of {', '.join(map(text_of, field.choices))}")
        return value

    def _typed(self, field: Field, cell: str, spelling: Spelling) -> Any:
        text = cell.strip()
        match field.type:
            case "int":
                return spelling.integer(text)
            case "decimal":
                return str(spelling.number(text))
            case "float":
                if not math.isfinite(number := float(spelling.number(text))):
                    raise ValueError("is too large for a float")
                return number
            case "bool":
                if text.lower() not in _TRUTHS:
                    raise ValueError("is neither true nor false")
                return _TRUTHS[text.lower()]
            case "date":
                return spelling.day(text).isoformat()
            case "datetime":
                return self._time(field, spelling.moment(text))
        try:
            cell.encode()
            if field.type == "bytes":
                return binascii.b2a_base64(binascii.a2b_base64(text, strict_mode=True), newline=False).decode()
            return str(UUID(text)) if field.type == "uuid" else cell
        except ValueError:
            wanted = {"bytes": "base64", "uuid": "a UUID"}.get(field.type, "valid Unicode")
            raise ValueError(f"is not {wanted}") from None

    def _time(self, field: Field, moment: datetime) -> Any:
        has_zone = moment.tzinfo is not None
        if self.has_zone.setdefault(field.name, has_zone) != has_zone:
            if has_zone:
                raise ValueError("has a time zone, but the other times of this field have none")
            raise ValueError("has no time zone, but the other times of this field have one: add --zone, such as UTC")
        return msgspec.to_builtins(moment)


def is_blank(cell: str) -> bool:
    """Whether a cell has nothing, not even an empty text."""
    return not cell and not isinstance(cell, Escaped)


def cell_of(field: Field, value: Any, is_key: bool = False) -> str:
    """The cell for a value, or for UNSET. Whether it reads back as that depends on the value fitting the field."""
    if value is UNSET or (value is None and field.nullable):
        return ""
    if field.type == JSON and isinstance(value, str) and (not value or _looks_like_json(value)):
        return json.dumps(value, ensure_ascii=False)
    return Escaped("") if value == "" and (field.nullable or is_key) else text_of(value)


def _looks_like_json(text: str) -> bool:
    try:
        exact_json.load(text)
    except ValueError:
        return text.lstrip().startswith(("[", "{"))
    return True
