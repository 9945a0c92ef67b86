"""Reads the data rows of a csv file: without its empty rows and repeated headings.

Exports of version 0.2 wrote pairs that look like those as they are, such as the key "key" with the value "value". An
export is sorted, so such a row is data if the file is sorted up to the row after it. Today's exports escape them.
"""

from __future__ import annotations

import csv
import itertools
import re
from collections.abc import Iterable, Iterator

from flaredb.cli.kv.csv_layout import Layout, Note, Reading, columns_named, find_layout, folded, trimmed, unescaped
from flaredb.cli.kv.lines import LINE_BYTES_MAX, NAME_ENCODING, BadLine
from flaredb.model.keys import parse_key
from flaredb.status.words import count

COLUMNS_MAX = 100_000
HEAD_LINES = 100
HEAD_BYTES = 1024 * 1024
"""The layout is found in this much of a file."""

_EXPORT_STARTS = {b"key,value\n": "", b"key_hex,value_hex\n": "hex:"}
_RETURN = "\ud800"
"""Stands for a carriage return inside a line, which the csv module refuses without quotes. UTF-8 cannot have it."""

_QUOTES = re.compile('"+')
_ROUNDED = re.compile(r"-?\d(?:[.,]\d+)?E\+[1-9]\d")
_WITH_POINT = re.compile(r"\d+\.0")
_TOO_WIDE = f"more than {COLUMNS_MAX:,} columns"
_TOTALS = ("total", "totals", "grand total", "sum")

Row = tuple[int, list[str]]
"""The last line of a row, and its cells."""


def read_rows(lines: Iterable[bytes], reading: Reading) -> Iterator[tuple[int, dict[str, str]]]:
    """The last line of each data row, and its cells by heading. Errors: BadLine."""
    csv.field_size_limit(LINE_BYTES_MAX)
    head, rest = _split_head(iter(lines))
    texts = [_masked(line[:HEAD_BYTES].decode(errors="surrogateescape")) for line in head]
    layout = (reading.layout_of or find_layout)(texts, reading)
    may_be_exported = bool(head) and reading.key_field is not None and b"\r" not in head[0]
    rows = _parsed(itertools.chain(head[layout.lines_before :], rest), layout, reading, may_be_exported)
    notation = _EXPORT_STARTS.get(head[0]) if head and reading.key_field is None else None
    names = [name.replace(_RETURN, "\r") for name in layout.columns or layout.names]
    has_escapes = reading.key_field is not None and not reading.is_plain
    gaps = [at for at, name in enumerate(names) if not name] if names.count("") > 1 else []
    last: Row | None = None
    for line, row in _Sieve(layout, reading).data(rows, notation):
        if reading.pads_rows:
            row.extend([""] * (len(names) - len(row)))
        if len(row) != len(names):
            raise BadLine(line, _misfit(row, layout))
        last = line, row
        fields = dict(zip(names, map(unescaped, row) if has_escapes else row, strict=True))
        for at in gaps:
            if row[at].strip():
                raise BadLine(line, f"column {at + 1} has text but no name in the header row: give it one")
            fields.pop("", None)
        yield line, fields
    if last is not None and folded(last[1][0]).rstrip(":") in _TOTALS:
        reading.note("total", last[0], f'"{last[1][0]}" looks like a row of totals, and is taken as data')


def _misfit(row: list[str], layout: Layout) -> str:
    if not layout.names:
        return f"there is no header row in the first {HEAD_LINES} lines"
    reason = f"{count(len(row), 'column')}, not {len(layout.names)} ({', '.join(layout.names)})"
    if row[0].startswith("```"):
        return f"{reason}: remove this Markdown code fence"
    if len(row) > len(layout.names):
        more = ", or add a column to the header row" if layout.has_headings else ", or use --key-column"
        more += ", or name all columns with --columns, or that row with --header-line" * (layout.columns is not None)
        return f"{reason}: put quotes around a text with {layout.delimiter!r}{more}"
    if len(row) == 1 and re.search(r"[,;\t|:= ]", row[0]):
        reason += "; check --delimiter"
    return reason + "; if rows may end early, add --short-rows" * (layout.columns is not None)


def _split_head(lines: Iterator[bytes]) -> tuple[list[bytes], Iterator[bytes]]:
    """The first lines and the others. An error among the first waits for its turn."""
    head: list[bytes] = []
    size_bytes = 0
    try:
        for line in lines:
            head.append(line if head else line.removeprefix(b"\xef\xbb\xbf"))
            size_bytes += len(line)
            if len(head) == HEAD_LINES or size_bytes >= HEAD_BYTES:
                break
    except BadLine as error:
        return head, _failing(error)
    return head, lines


def _failing(error: BadLine) -> Iterator[bytes]:
    yield from ()
    raise error


def _masked(line: str) -> str:
    return line.replace("\r", _RETURN, line.rstrip("\r\n").count("\r")) if "\r" in line else line


def _parsed(lines: Iterable[bytes], layout: Layout, reading: Reading, may_be_exported: bool) -> Iterator[Row]:
    """All rows, also the skipped ones.

    ``may_be_exported``: as objects by version 0.2, which wrote carriage returns without quotes.
    """
    number = ended = layout.lines_before
    row_bytes, delimiters, has_return, width = 0, 0, False, len(layout.names)

    def texts() -> Iterator[str]:
        nonlocal number, row_bytes, delimiters, has_return
        for line in lines:
            number += 1
            row_bytes += len(line)
            if row_bytes > LINE_BYTES_MAX:
                reason = f"is longer than {LINE_BYTES_MAX:,} bytes; is a closing quote missing?"
                raise BadLine(number, f"the row that begins on line {ended + 1:,} {reason}")
            try:
                text = _masked(line.decode("utf-8", "replace" if number <= reading.skip else "strict"))
            except UnicodeDecodeError as error:
                raise BadLine(number, f"this is not valid UTF-8: {NAME_ENCODING}") from error
            if layout.delimiter == "\t" and reading.has_quotes and (text.startswith('"') or '\t"' in text):
                reading.note("quotes", number, "quotes around a cell are removed, as in csv; --no-quotes keeps them")
            if (is_continued := number > ended + 1) or len(text) >= COLUMNS_MAX:
                # The csv module would collect all cells first. A short first line is counted after it has.
                found, is_open = _delimiters(text, is_continued, layout, reading, number <= reading.skip)
                delimiters += found
                if number <= reading.skip:
                    text = '"\n' if is_open != is_continued else "\n"
                elif delimiters >= COLUMNS_MAX:
                    raise BadLine(number, _TOO_WIDE)
            if number == ended + 1 > reading.skip and ("\r" in text or _RETURN in text):
                unquoted = text.partition('"')[0] if reading.has_quotes else text
                _note_returns(number, unquoted, reading.note, may_be_exported)
            has_return = has_return or _RETURN in text
            yield text

    reader = csv.reader(
        texts(), delimiter=layout.delimiter, quotechar=reading.quote, skipinitialspace=layout.is_spaced, strict=True
    )
    while True:
        ended, row_bytes, delimiters, has_return = number, 0, 0, False
        try:
            row = next(reader)
        except StopIteration:
            return
        except csv.Error as error:
            if number <= reading.skip:
                continue
            advice = f"check the quotes from line {ended + 1:,} on, or use --no-quotes if all quotes are text"
            raise BadLine(number, f"this is not valid csv: {error}; {advice}".replace("\t", "\\t")) from error
        if len(row) > COLUMNS_MAX and number > reading.skip:
            raise BadLine(number, _TOO_WIDE)
        if has_return:
            if len(row) > width and number > reading.skip and any(_RETURN in cell for cell in row[width - 1 :]):
                raise BadLine(number, "too many columns around a carriage return: save with one kind of line end")
            row = [cell.replace(_RETURN, "\r") for cell in row]
        yield number, row


def _delimiters(text: str, is_open: bool, layout: Layout, reading: Reading, to_end: bool) -> tuple[int, bool]:
    """The number of delimiters outside quotes in a line, and whether it ends inside quotes.

    ``is_open``: it begins inside quotes. Unless ``to_end``, counting stops at COLUMNS_MAX.
    """
    opening = re.compile(f'(?:^|{re.escape(layout.delimiter)}){" *" * layout.is_spaced}"')
    found = at = 0
    while to_end or found < COLUMNS_MAX:
        if not is_open:
            quote = opening.search(text, at) if reading.has_quotes else None
            found += text.count(layout.delimiter, at, quote.end() if quote else None)
            if quote is None:
                break
            at = quote.end()
        closing = next((run for run in _QUOTES.finditer(text, at) if (run.end() - run.start()) % 2), None)
        if closing is None:
            return found, True
        at, is_open = closing.end(), False
    return found, False


def _note_returns(line: int, text: str, note: Note, may_be_exported: bool) -> None:
    if _RETURN in text:
        note("return", line, "a carriage return inside the line is kept as text")
    if may_be_exported and text.endswith("\r\n"):
        note("line ends", line, "line ends are mixed; the carriage return at the end of this line is left out")


class _Sieve:
    """Tells data from what only structures a file, and reports data that looks damaged."""

    def __init__(self, layout: Layout, reading: Reading) -> None:
        self._layout = layout
        self._reading = reading
        self._headings = [folded(name) for name in layout.names]
        self._starts = {"", "sep=", *self._headings}
        keys = ("key_hex", "key") if reading.key_field is None else columns_named(reading.key_field, layout.names)
        self._key_at = next((layout.names.index(name) for name in keys if name in layout.names), 0)

    def data(self, rows: Iterator[Row], notation: str | None) -> Iterator[Row]:
        """The data among ``rows``. ``notation``: what makes a key of the first cell, if the file may be an export."""
        if notation is not None:
            yield from self._while_sorted(rows, notation)
        yield from self._sifted(rows)

    def _sifted(self, rows: Iterable[Row]) -> Iterator[Row]:
        for line, cells in rows:
            row = trimmed(cells, len(self._headings))
            if self._accepts(line, row):
                yield line, row

    def _while_sorted(self, rows: Iterator[Row], notation: str) -> Iterator[Row]:
        before: bytes | None = None
        held: list[Row] = []
        for line, row in rows:
            key = _key_of(row, notation)
            if key is None or (before is not None and key <= before):
                yield from self._sifted((*held, (line, row)))
                return
            before = key
            if held:
                yield self._as_exported(held.pop())
            if line <= self._reading.skip:
                continue
            if not row[0] or row[0][0] == "\ufeff" or self._structure(row):
                held.append((line, row))
            else:
                self._report_numbers(line, row)
                yield line, row
        yield from map(self._as_exported, held)

    def _as_exported(self, row: Row) -> Row:
        text = f'"{",".join(row[1])[:80]}" is taken as a pair, because the file is sorted like an export'
        self._reading.note("exported", row[0], f"{text}; if it is none, delete the key {row[1][0].encode()[:80]!r}")
        return row

    def _structure(self, row: list[str]) -> str:
        """What the row is, if it does not look like data."""
        if row and folded(row[0]) not in self._starts:
            return ""
        cells = [folded(cell) for cell in row]
        if not any(cells) or (cells[0] == "sep=" and len(cells) > 1 and not any(cells[1:])):
            return "empty"
        if len(row) == 1 and row[0].strip('\ufeff" ') not in self._layout.names:
            return ""  # such as the state ID below the heading id
        if cells == self._headings and self._layout.has_headings:
            return "repeated"
        return "headings" if sorted(cells) == sorted(self._headings) else ""

    def _accepts(self, line: int, row: list[str]) -> bool:
        if line <= self._reading.skip:
            return False
        note = self._reading.note
        if structure := self._structure(row):
            if structure == "headings":
                raise BadLine(line, "this looks like the header row of another table: import it as a file of its own")
            if structure == "repeated":
                note(structure, line, "the header row is repeated, and left out")
            return False
        if len(row) == len(self._headings):
            if row[0].startswith("\ufeff") and not self._reading.is_plain:
                raise BadLine(line, "a byte order mark, as where files were joined: remove it, or keep it with --plain")
            key = row[self._key_at]
            if not key and self._reading.key_field is None and "key_hex" not in self._headings:
                raise BadLine(line, "the key is empty; if that is meant, write b''")
            if key != key.strip() or (not self._layout.has_headings and row[1].startswith(" ")):
                note("spaces", line, "spaces around a key or value are kept")
            self._report_numbers(line, row)
        return True

    def _report_numbers(self, line: int, row: list[str]) -> None:
        for cell in row:
            if "E+" in cell and _ROUNDED.fullmatch(cell):
                text = "looks like a long number that a spreadsheet has rounded; it is kept as written"
                self._reading.note("rounded", line, f"{cell[:40]} {text}")
        if (key := row[self._key_at]).endswith(".0") and _WITH_POINT.fullmatch(key):
            self._reading.note("point", line, f"the key is {key[:40]} as written, with its decimal point")


def _key_of(row: list[str], notation: str) -> bytes | None:
    try:
        return parse_key(notation + row[0]) if len(row) == 2 else None
    except ValueError:
        return None
