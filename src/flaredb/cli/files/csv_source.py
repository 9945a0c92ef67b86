"""Reads the data rows of a csv file: without its empty rows, empty unnamed columns and repeated header rows.

Exports of 0.1 and 0.2 wrote pairs that look like those as they are, such as the key "key" with the value "value". An
export is sorted, so in a sorted file such a row is data. They also wrote carriage returns without quotes.
"""

import csv
import re
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, suppress
from functools import cached_property
from itertools import islice, pairwise
from typing import Any, BinaryIO

from flaredb.cli.files.csv_header import HEAD_LINES, Row, find_header
from flaredb.cli.files.flaws import BadLine, Notes
from flaredb.cli.files.names import ESCAPED, Escaped, QuotedEmpty, columns_named, folded, unescaped
from flaredb.cli.files.text import BATCH_CHARACTERS, BATCH_ROWS, LINE_BYTES_MAX, Reading, TextFile
from flaredb.client.tables.pipeline import Batch
from flaredb.model.keys import parse_key
from flaredb.status.words import count

COLUMNS_MAX = 100_000

_OLD_EXPORTS = {"key,value\n": "", "key_hex,value_hex\n": "hex:"}
_TOTALS = ("total", "totals", "grand total", "sum")
_QUOTED = re.compile(r'"[^"]*+"?')
_NEEDLESS_QUOTES = re.compile(r'(?:^|\t)"[^"\t,;]++"(?:\t|\s*$)')
_INNER_RETURN = re.compile(r"(?<=[^\r\n])\r(?=[^\r\n])")
_RETURN = "\ud800"
"""Stands for such a carriage return, which the csv module refuses. No decoder gives this character."""


class CsvSource(TextFile):
    """Errors of all methods: BadLine."""

    def __init__(self, file: BinaryIO, reading: Reading, notes: Notes) -> None:
        super().__init__(file, reading, notes)
        csv.field_size_limit(LINE_BYTES_MAX)
        with closing(self._lines()) as lines:  # if the first ends with a line feed, a carriage return ends none
            self._newline = "\n" if next(lines, "").endswith("\n") else ""
        with closing(self._masked()) as lines:
            self._head = [line[:BATCH_CHARACTERS] for line in islice(lines, HEAD_LINES + 1)]
        self._header = header = find_header(self._head, self._masked, reading)
        self._is_pg, self._characters = reading.form == "pgcsv", 0
        self.names = [name.replace(_RETURN, "\r") for name in header.names()]
        self.delimiter, self.line, self.headings = header.delimiter, header.line, header.headings
        self.columns = self.names
        """Those that are not left out."""
        if reading.key and self.names and not columns_named(reading.key, self.names):
            advice = "if the file has no header row, add --no-header or --columns; if it has no key, --line-column"
            advice = f"check {'the header row and ' * (reading.columns is None)}--key-column; {advice}"
            raise BadLine(header.line, f'there is no "{reading.key}", only {", ".join(self.names):.200}; {advice}')

    def leave_out_unnamed(self, is_wanted: Callable[[str], bool], or_numbers: bool, or_any: bool) -> None:
        """Of the columns without a heading: the empty ones, and perhaps a first one that numbers the rows in order."""
        unnamed = (at for at, heading in enumerate(self.headings) if not heading and type(heading) is not Escaped)
        spare = {at for at in unnamed if not is_wanted(self.names[at])}
        starts = {0, 1} if or_numbers and 0 in spare else set()
        for number, (_, row) in enumerate(self._data(0) if spare and not or_any else ()):
            starts = {start for start in starts if row[0].strip() == str(start + number)}
            if not (spare := {at for at in spare if not row[at].strip() or (starts and not at)}):
                break
        self.columns = [name for at, name in enumerate(self.names) if at not in spare]

    def batches(self, skip: int = 0) -> Iterator[Batch]:
        """See Source."""
        rows, last, begun = list[Row](), None, self._characters
        for last in self._data(skip):
            rows.append(last)
            if len(rows) == BATCH_ROWS or self._characters - begun >= BATCH_CHARACTERS:
                yield self._batch(rows)
                rows, begun = [], self._characters
        if last and self._is_total(last):
            self._notes.doubt(
                "totals", last[0], f'"{last[1][0]}" looks like a row of totals: remove it', "if it is data"
            )
        yield from [self._batch(rows)] if rows else []

    def _batch(self, rows: list[Row]) -> Batch:
        numbers, cells = zip(*rows, strict=True)
        has_escapes = self._reading.key is not None and not self._reading.is_plain and not self._is_pg
        columns = {
            name: list(map(unescaped, column) if has_escapes and ESCAPED in "".join(column) else column)
            for name, column in zip(self.names, zip(*cells, strict=True), strict=True)
        }
        return Batch(numbers, {name: columns[name] for name in self.columns})

    def _data(self, skip: int) -> Generator[Row]:
        """The rows with data, each as wide as the header. Flaws in the lines that --skip names are ignored."""
        width, headings = len(self.names), [folded(heading) for heading in self.headings]
        starts = {"", "sep=", *headings}
        for line, row in self._rows():
            if line <= skip:
                continue
            if len(row) != width or row[0].strip().lower() in starts or row[0].startswith("\ufeff"):
                try:
                    if not (self._is_pg or self._is_data(line, row, headings)):
                        continue
                    row = self._fitted(line, row)
                except BadLine:
                    if line <= self._reading.skip:
                        continue
                    raise
            yield line, row

    def _is_data(self, line: int, row: list[str], headings: list[str]) -> bool:
        if self._head[0] in _OLD_EXPORTS and self._reading.key is None and len(row) == 2 and self._is_sorted:
            self._notes.add("exported", line, "this row is taken as a pair, because the file is sorted like an export")
            return True
        cells, own = [cell for cell in map(folded, row) if cell], list(filter(None, headings))
        if not cells or (cells == ["sep="] and len(row) > 1 and folded(row[0])):
            return False
        if len(own) > 1 and cells == own and self.line:
            self._notes.add("repeated", line, "the header row is repeated, and left out")
            return False
        if len(own) > 1 and sorted(cells) == sorted(own):
            raise BadLine(line, "this looks like a header row: remove it, or import what follows as a file of its own")
        if row[0].startswith("\ufeff") and not self._reading.is_plain:
            raise BadLine(line, "a byte order mark, as where files were joined: remove it, or keep it with --plain")
        if self._reading.key is None and headings[0] == "key" and not row[0] and "key_hex" not in headings:
            raise BadLine(line, "the key is empty; if that is meant, write b''")
        return True

    def _fitted(self, line: int, row: list[str]) -> list[str]:
        width = len(self.names)
        if len(row) >= width and not any(map(str.strip, row[width:])):
            return row[:width]
        if len(row) < width and (self._reading.pads_rows or not any(self.headings[len(row) :])):
            return row + [""] * (width - len(row))
        advice = "check --delimiter; if rows may end early, add --short-rows"
        if self._is_pg:
            advice = "export it with csv header"
        elif row[0].startswith("```"):
            advice = "remove this Markdown code fence"
        elif len(row) > width:
            other = "name a later header row with --header-line" if self.line else "use --key-column"
            advice = f"put quotes around a text with {self.delimiter!r}, or name all columns with --columns, or {other}"
        raise BadLine(line, f"{count(len(row), 'column')}, not {width} ({', '.join(self.names):.200}): {advice}")

    def _masked(self) -> Generator[str]:
        for line in self._lines(self._newline):
            yield _INNER_RETURN.sub(_RETURN, line) if line.find("\r", 0, -2) > 0 else line

    def _rows(self) -> Iterator[Row]:
        """All rows below the header."""
        reading, mark, before = self._reading, self.delimiter, self.line
        texts: list[str] = []
        too_large = csv.Error(f"a row has more than {COLUMNS_MAX:,} columns or {LINE_BYTES_MAX:,} characters")

        def lines() -> Iterator[str]:
            size = marks = 0
            for text in islice(self._masked(), before, None):
                size, marks = (size + len(text), marks) if texts else (len(text), 0)
                if size > COLUMNS_MAX:  # the csv module would collect all cells first
                    marks += (_QUOTED.sub("", '"' * bool(texts) + text) if reading.has_quotes else text).count(mark)
                    if marks >= COLUMNS_MAX or size > LINE_BYTES_MAX:
                        raise too_large
                self._characters += len(text)
                texts.append(text)
                yield text

        quoting: Any = csv.QUOTE_NOTNULL if reading.has_quotes else csv.QUOTE_NONE
        reader = csv.reader(
            lines(), delimiter=mark, quoting=quoting, skipinitialspace=self._header.is_spaced, strict=True
        )
        is_quoted = any('"' in text for text in self._head[max(before - 1, 0) : max(before, 1)])
        empty = Escaped() if self._is_pg else "" if is_quoted or not reading.has_quotes else QuotedEmpty()
        has_rules = self._is_pg or (mark == "\t" and reading.has_quotes)
        try:
            for row in reader:
                line, text = before + reader.line_num, "".join(texts)
                if len(row) > COLUMNS_MAX:
                    raise too_large
                if not all(row) or not row:
                    row = [cell or ("" if cell is None else empty) for cell in row] or [""]
                if line > reading.skip and has_rules and '"' in text:
                    self._check_quotes(line, text, row, is_quoted)
                if _RETURN in text:
                    if '"' not in text and line > reading.skip and (len(row) != len(self.names) or len(row) == 1):
                        raise BadLine(line, "a carriage return inside the line: save with one kind of line end")
                    row = [cell.replace(_RETURN, "\r") if cell else cell for cell in row]
                texts.clear()
                yield line, row
        except csv.Error as error:
            begun = before + reader.line_num - len(texts) + 1
            advice = f"check the quotes and line ends from line {begun:,} on"
            advice += ", or use --no-quotes if all quotes are text" * (not self._is_pg)
            reason = f"this is not valid csv: {str(error).partition(' - ')[0]}; {advice}".replace("\t", "\\t")
            raise BadLine(max(before + reader.line_num, begun), reason) from error

    def _check_quotes(self, line: int, text: str, row: list[str], is_quoted: bool) -> None:
        """``is_quoted``: the header row has quotes too. Many programs write tabs without ever quoting a cell."""
        if self._is_pg:
            if null := next((null for null in self._reading.nulls if null in row and f'"{null}"' in text), None):
                raise BadLine(line, f'"{null}" in quotes is text, which --null would not keep: write null as nothing')
        elif any("\t" in cell and "\n" in cell for cell in row) or (not is_quoted and _NEEDLESS_QUOTES.search(text)):
            reason = "the quotes that end here may be text: add --no-quotes if they are"
            self._notes.doubt("quotes", line, reason, "if they enclose a cell")

    @cached_property
    def _is_sorted(self) -> bool:
        """Whether the file has commas, line feeds and ascending keys in its first column, as an export has."""
        notation = _OLD_EXPORTS.get(self._head[0]) if self._reading.key is None else None
        if self.delimiter == "," and not self._head[0].endswith(("\r", "\r\n")):
            with suppress(ValueError):
                cells = (row[0] for _, row in self._rows())
                if notation is None:  # a key may have further fields
                    return all(key <= later for key, later in pairwise(map(unescaped, cells)))
                return all(key < later for key, later in pairwise(parse_key(notation + cell) for cell in cells))
        return False

    def _is_total(self, last: Row) -> bool:
        """Whether the last row is labelled so. In a file like an export, a cell must be a sum of several as well."""
        is_export = self._is_pg or any(name.startswith("flaredb_") for name in self.names)
        if folded(last[1][0]).rstrip(":") not in _TOTALS or len(self.names) < 2 or is_export:
            return False
        if not self._is_sorted or not any(last[1][1:]):
            return True
        sums, terms = [0.0] * len(self.names), [0] * len(self.names)
        for row in (row for line, row in self._data(0) if line < last[0]):
            for at, number in enumerate(map(_number, row)):
                sums[at], terms[at] = sums[at] + number, terms[at] + bool(number)
        return any(terms[at] > 1 and abs(sums[at] - _number(cell)) < 0.05 for at, cell in enumerate(last[1]))


def _number(cell: str) -> float:
    with suppress(ValueError):
        return float(cell)
    return 0.0
