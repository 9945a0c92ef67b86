"""Reads JSON Lines, or one JSON array of objects, in bounded memory."""

import json
import re
from collections.abc import Iterator
from contextlib import closing
from typing import Any

from flaredb.cli.files import exact_json
from flaredb.cli.files.flaws import BadLine
from flaredb.cli.files.text import BATCH_CHARACTERS, BATCH_ROWS, TextFile
from flaredb.client.tables.pipeline import Batch

_PIECE = 64 * 1024
_ARRAY = re.compile(r"[\ufeff\s]*\[\s*(?=[{\]])")
_SPACES = re.compile(r"\s*")
_SEPARATOR = re.compile(r"\s*([,\]])")
_ONE_A_LINE = 'write an object on each line, such as {"key": "a", "value": "1"}, or one array of objects'

_Item = tuple[int, Any, int]
"""Its number, its value, and the length of its text."""


class JsonSource(TextFile):
    """The items of an array are numbered as if each had a line."""

    def batches(self, skip: int = 0) -> Iterator[Batch]:
        """See Source."""
        numbers, rows, names, size = list[int](), list[Any](), list[str](), 0
        for number, fields, length in self._items(skip):
            if not isinstance(fields, dict):
                if number <= self._reading.skip:
                    continue
                raise BadLine(number, _ONE_A_LINE)
            if list(fields) != names or len(rows) == BATCH_ROWS or size >= BATCH_CHARACTERS:
                yield from _batch(numbers, names, rows)
                numbers, rows, names, size = [], [], list(fields), 0
            numbers.append(number)
            rows.append(fields.values())
            size += length
        yield from _batch(numbers, names, rows)

    def _items(self, skip: int) -> Iterator[_Item]:
        with self._text() as text:
            try:
                if start := _ARRAY.match(first := text.read(_PIECE)):
                    self.unit = "item"
                    yield from (item for item in self._of_array(text, first[start.end() :]) if item[0] > skip)
                    return
            except UnicodeError as error:
                if self.unit == "item" or not isinstance(error, UnicodeDecodeError):  # a line has its own number
                    raise self._undecodable(error, 0) from None
        with closing(self._lines()) as lines:
            for number, line in enumerate(lines, 1):
                if number > skip and (line := line.removeprefix("\ufeff").rstrip()):
                    try:
                        fields = exact_json.load(line)
                    except ValueError as error:
                        if number <= self._reading.skip:
                            continue
                        raise _invalid(number, error, f"; {_ONE_A_LINE}, or use --format csv") from error
                    yield number, fields, len(line)

    def _of_array(self, text: Any, piece: str) -> Iterator[_Item]:
        """``piece``: what has been read after the opening bracket. An item that is cut off by its end is read again."""
        at, number, has_more = 0, 0, not piece.startswith("]")
        while has_more:
            try:
                value, end = exact_json.load_at(piece, at := _SPACES.match(piece, at).end())  # type: ignore[union-attr]
                if not (separator := _SEPARATOR.match(piece, end)):
                    raise json.JSONDecodeError("Expecting ',' or ']'", piece, end)
            except json.JSONDecodeError as error:
                if len(piece) - at > exact_json.STRUCTURE_BYTES_MAX or not (
                    more := text.read(len(piece) - at + _PIECE)
                ):
                    raise _invalid(
                        number + 1, error, ", or the item is larger than one write" * bool(text.read(1))
                    ) from error
                piece, at = piece[at:] + more, 0
                continue
            except ValueError as error:
                raise _invalid(number + 1, error) from error
            self.lines_read = number = number + 1
            yield number, value, end - at
            at, has_more = separator.end(), separator[1] == ","
        if piece[at if number else 1 :].strip() or any(map(str.strip, iter(lambda: text.read(_PIECE), ""))):
            raise BadLine(number + 1, f"there is more text after the array: {_ONE_A_LINE}")


def _batch(numbers: list[int], names: list[str], rows: list[Any]) -> list[Batch]:
    return [Batch(numbers, dict(zip(names, map(list, zip(*rows, strict=True)), strict=True)))] if rows else []


def _invalid(number: int, error: ValueError, advice: str = "") -> BadLine:
    if not isinstance(error, json.JSONDecodeError):
        return BadLine(number, str(error))
    found = repr(error.doc[error.pos : error.pos + 12]) if error.pos < len(error.doc) else "the end"
    return BadLine(number, f"this is not valid JSON: {error.msg} (column {error.colno}, at {found}){advice}")
