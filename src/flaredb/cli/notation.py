"""Converts keys and values between bytes and the text of the command line.

Input may be ``b'a\\x00'``, ``b'a/'+('tuple', 1)``, ``hex:6100`` or ``b64:YQA=``; anything else is plain text
(model/keys.py). Output is plain text if that reads back as the same bytes, otherwise a bytes literal. JSON has both
``key`` in this notation, without tuples, and ``key_hex`` for programs.
"""

import re
from typing import Any

import click

from flaredb.cli.output import chosen
from flaredb.model.keys import format_bounds, format_key, format_range, is_tuple_key, parse_key, parse_key_list
from flaredb.model.notation import MARKS, is_description, readable_key, readable_range, shown_key

_CONTROL = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f]")
"""Control characters except tab and newline."""


def in_file(raw: bytes) -> str:
    """As ``shown``, for JSON and csv, which quote texts themselves: newlines, tabs and spaces are kept."""
    try:
        text = raw.decode()
    except UnicodeDecodeError:
        return format_key(raw)
    return format_key(raw) if text.startswith(MARKS) or _CONTROL.search(text) else text


def json_key(key: bytes) -> dict[str, str]:
    """The fields of a key in JSON."""
    return {"key": in_file(key), "key_hex": key.hex()}


def json_row(key: bytes, value: bytes) -> dict[str, str]:
    """The fields of a key and its value in JSON."""
    return {**json_key(key), "value": in_file(value), "value_hex": value.hex()}


def key_cell(form: str, key: bytes) -> str:
    """A key in a form of output. TSV has it as commands read it."""
    return readable_key(key, alone=True) if chosen(form) == "table" else shown_key(key)


def bound_cells(form: str, start: bytes, end: bytes) -> tuple[str, str]:
    """The bounds of a region in a form of output. TSV has them as they are stored."""
    if chosen(form) != "table":
        return format_bounds(start, end)
    low, high = (readable_key(key, alone=True, bound=True) if key else "" for key in (start, end))
    return low or "-inf", high or "+inf"


def range_cell(form: str, start: bytes, end: bytes, bound: bool = False) -> str:
    """A range in a form of output."""
    return readable_range(start, end, bound=bound) if chosen(form) == "table" else format_range(start, end)


class BytesType(click.ParamType):  # type: ignore[type-arg]
    """A key or a value in any notation; with ``many``, several separated by commas.

    With ``or_stdin`` a single dash stays a text, which stands for standard input.
    """

    def __init__(self, name: str, many: bool = False, or_stdin: bool = False) -> None:
        self.name = name
        self._many = many
        self._or_stdin = or_stdin

    def convert(self, value: Any, param: click.Parameter | None, context: click.Context | None) -> Any:
        """The bytes."""
        if not isinstance(value, str) or (value == "-" and self._or_stdin):
            return value
        if self.name == "key" and is_description(value) and not value.startswith(MARKS):
            advice = "-o tsv prints keys as commands read them, and flaredb table finds rows by their values"
            self.fail(f'"{value}" only describes a key: {advice}. Write such a text as b"..."', param, context)
        try:
            return parse_key_list(value) if self._many else parse_key(value)
        except ValueError as error:
            self.fail(str(error).replace("a key", f"a {self.name}"), param, context)


class TuplePrefix(bytes):
    """A prefix that was written as a tuple, and so matches whole parts."""


class PrefixType(BytesType):
    """A prefix in any notation."""

    def convert(self, value: Any, param: click.Parameter | None, context: click.Context | None) -> Any:
        """The bytes; a TuplePrefix for a tuple."""
        prefix = super().convert(value, param, context)
        return TuplePrefix(prefix) if isinstance(value, str) and is_tuple_key(value) else prefix


KEY = BytesType("key")
PREFIX = PrefixType("key")
KEYS = BytesType("key", many=True)
VALUE = BytesType("value")
VALUE_OR_STDIN = BytesType("value", or_stdin=True)
