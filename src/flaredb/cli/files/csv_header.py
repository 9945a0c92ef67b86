"""Finds the delimiter and the columns of a csv file. The first row is the header, and what is ambiguous is refused."""

import csv
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import count, dropwhile, islice
from typing import NamedTuple

from flaredb.cli.files.flaws import BadLine
from flaredb.cli.files.names import FIELDS, columns_named, folded, numbered, unescaped
from flaredb.cli.files.text import Reading

DELIMITERS = {",": "commas", ";": "semicolons", "\t": "tabs", "|": "vertical bars"}
HEAD_LINES = 100
"""So many lines can precede a header row."""

_SEP_LINE = re.compile(r'"?sep=([^\w"\r\n])"?[,;\s]*', re.IGNORECASE)
_JSON = re.compile(r'\s*(\[\s*$|\[?\s*\{\s*"[^"]*"\s*:.*[}\]]\s*$)')
_NAME = re.compile(r"\s*(?:#.*|[^\W\d][\w ()./%$€-]{0,60})?")
_NUMBER_OR_DATE = re.compile(r"[-+]?\d[\d.,:/T +Z-]*")
_NAME_HEADER = "name the header row with --header-line N"

Row = tuple[int, list[str]]
"""The last line of a row, and its cells."""


class Header(NamedTuple):
    """How to read the rows, which begin after ``line``."""

    delimiter: str
    headings: list[str]
    line: int
    is_spaced: bool = False
    """A space follows each delimiter, and is not part of the cell."""

    def names(self) -> list[str]:
        """The headings, where a column without one is numbered, and the second "total" is "total_2"."""
        taken, names = set(self.headings), dict[str, None]()
        numbers = {heading: count(2) for heading in self.headings}
        for at, heading in enumerate(self.headings):
            name = stem = heading or numbered(at)
            while name in names or (name != heading and name in taken):
                name = f"{stem}_{next(numbers[heading])}"
            names[name] = None
        return list(names)


def find_header(head: list[str], lines: Callable[[], Iterable[str]], reading: Reading) -> Header:
    """``head``: the file's first lines. ``lines``: gives all of them. Errors: BadLine."""
    sep = _SEP_LINE.fullmatch(head[0]) if head else None
    named = "," if reading.form == "pgcsv" else reading.delimiter or (sep and sep[1])
    if not named and _JSON.match(next(filter(str.strip, head), "")):
        raise BadLine(0, "this is JSON: use --format jsonl; if it is csv, name its --delimiter")
    before = max(bool(sep), reading.header_line - 1)
    marks = named or sorted(DELIMITERS, key=lambda mark: reading.form == "tsv" and mark != "\t")
    tables = {mark: list(_rows(head, before, mark, reading)) for mark in marks}
    if not (tables := {mark: rows for mark, rows in tables.items() if rows}) or (
        reading.header_line and not head[before].strip()
    ):
        if reading.header_line:
            raise BadLine(reading.header_line, "there is no header row in this line: check --header-line")
        return Header(marks[0], [], before)
    if reading.columns is None and not reading.header_line:
        tables = _below_title(tables, reading)
    if reading.columns is not None or reading.key is None:
        tables = _without_skipped_title(tables, reading)
    mark = _delimiter(tables, lambda mark: _rows(lines(), tables[mark][0][0], mark, reading), reading)
    line, row = tables[mark][0]
    is_named = _names_key(row, reading)
    if reading.columns is not None or (reading.key is None and not is_named and not reading.header_line):
        if reading.key is not None:
            return Header(mark, reading.columns or [numbered(at) for at in range(len(row))], before)
        if reading.columns is None and line > reading.skip and _may_be_headings(tables[mark]):
            advice = f"add --no-header if it is a pair, --skip {line} if it is not, or --key-column for other columns"
            raise BadLine(line, f'"{mark.join(row):.80}" may be a header row: {advice}')
        return Header(mark, ["key", "value"], before)
    if not reading.header_line and reading.key == "":
        _check_unconfirmed(tables, mark)
    return _with_headings(head[line - 1], tables[mark][0], mark, reading)


def _rows(lines: Iterable[str], before: int, mark: str, reading: Reading) -> Iterator[Row]:
    """Those that are not empty. The reading of the data reports their flaws."""
    quote = '"' if reading.has_quotes else None
    reader = csv.reader(islice(lines, before, None), delimiter=mark, quotechar=quote, skipinitialspace=mark != " ")
    with suppress(csv.Error):
        yield from ((before + reader.line_num, row) for row in reader if any(map(str.strip, row)))


def _headings(row: list[str], reading: Reading) -> list[str]:
    if reading.key is None:
        return [folded(cell) for cell in row]
    return row if reading.is_plain or reading.form == "pgcsv" else [unescaped(cell.strip()) for cell in row]


def _names_key(row: list[str], reading: Reading) -> bool:
    names = set(_headings(row, reading))
    if reading.key is not None:
        return bool(reading.key and columns_named(reading.key, names))
    return bool(names & {"key", "key_hex"} and names & {"value", "value_hex"}) or names <= FIELDS


def _below_title(tables: dict[str, list[Row]], reading: Reading) -> dict[str, list[Row]]:
    """The rows from the first that names the key. Errors: BadLine unless --skip leaves out those above it."""
    found = [
        (len(_filled(row)) < 2, line, mark, at)
        for mark, rows in tables.items()
        for at, (line, row) in enumerate(rows)
        if _names_key(row, reading) and (not at or reading.key is not None or len(_filled(row)) > 1)
    ]
    if not found:
        return tables
    _, line, mark, at = min(found)
    if not at:
        first, *later = (each for each in tables[mark] if each[0] == line or each[0] > reading.skip)
        if (
            reading.key
            and line <= reading.skip
            and later
            and later[0][1] != first[1]
            and _names_key(later[0][1], reading)
        ):
            advice = f"add --header-line {later[0][0]}, or --header-line {line}"
            raise BadLine(later[0][0], f"this or the skipped line {line} may be the header row: {advice}")
        return tables
    if reading.key is None and mark != "," and all(len(row) == 2 for _, row in tables.get(",", ())):
        return tables  # the text is inside the value of a pair
    if tables[mark][at - 1][0] > reading.skip:
        advice = f"add --header-line {line}, or --no-header if the file has none"
        raise BadLine(line, f"this looks like the header row, below a title or other lines: {advice}")
    return {mark: tables[mark][at:]}


def _without_skipped_title(tables: dict[str, list[Row]], reading: Reading) -> dict[str, list[Row]]:
    """Without the skipped rows of one cell at the top, if all other rows have several."""
    if len(reading.columns or ()) == 1 or any(len(rows[0][1]) > 1 for rows in tables.values()):
        return tables
    later = {
        mark: list(dropwhile(lambda row: row[0] <= reading.skip and len(row[1]) == 1, rows))
        for mark, rows in tables.items()
    }
    return {mark: rows for mark, rows in later.items() if rows and all(len(row) > 1 for _, row in rows)} or tables


def _filled(row: list[str]) -> list[str]:
    return list(filter(str.strip, row))


def _delimiter(tables: dict[str, list[Row]], later: Callable[[str], Iterable[Row]], reading: Reading) -> str:
    """The one in the first row. Of several, that which shows the key's name, or makes all rows equally wide."""
    firsts = {mark: rows[0][1] for mark, rows in tables.items()}
    marks = [mark for mark, row in firsts.items() if reading.columns is None and _names_key(row, reading)] or [*firsts]
    marks = [mark for mark in marks if len(firsts[mark]) > 1] or marks[:1]
    if len(marks) == 1 or (reading.form == "tsv" and marks[0] == "\t"):
        return marks[0]
    width = len(reading.columns or ()) or 2 * (reading.key is None)
    marks = [mark for mark in marks if len(firsts[mark]) == width] or marks
    even = [mark for mark in marks if all(len(row) == len(firsts[mark]) for _, row in later(mark))]
    if len(marks := even or marks) > 1:
        reason = f"{DELIMITERS[marks[0]]} or {DELIMITERS[marks[1]]} may separate the columns"
        raise BadLine(tables[marks[0]][0][0], f"{reason}: say which with --delimiter")
    return marks[0]


def _may_be_headings(rows: list[Row]) -> bool:
    """Whether the first row is a title or two names, unless the next key differs from its key only in numbers."""
    first = rows[0][1]
    if len(rows) > 1 and re.sub(r"\d+", "0", first[0]) == re.sub(r"\d+", "0", rows[1][1][0]):
        return False
    return len(first) > 1 and (not first[1] or all(map(_NAME.fullmatch, first)))


def _check_unconfirmed(tables: dict[str, list[Row]], mark: str) -> None:
    """Errors: BadLine if a first row that has no key's name to show for itself may be data or a title."""
    line, row = tables[mark][0]
    confirm = f"add --header-line {line} if it is the header row"
    if number := next(filter(_NUMBER_OR_DATE.fullmatch, map(str.strip, row)), None):
        advice = f"add --no-header or --columns if the file has none, and {confirm}"
        raise BadLine(line, f'"{number:.40}" is no usual heading, so this row may be data: {advice}')
    width = max(at for at, cell in enumerate(row, 1) if cell.strip())
    for rows in tables.values() if len(row) == 1 else [tables[mark]]:
        if 2 * sum(bool(_filled(cells[width:])) for _, cells in rows) >= len(rows):
            raise BadLine(
                line, f"most rows are wider than this one, which may be a title: {_NAME_HEADER}, or {confirm}"
            )


def _with_headings(written: str, first: Row, mark: str, reading: Reading) -> Header:
    """Errors: BadLine."""
    line, row = first
    if (reading.is_plain and reading.key is not None) or reading.form == "pgcsv":  # with its spaces
        exact = next(csv.reader([written], delimiter=mark, quotechar='"' if reading.has_quotes else None))
        return Header(mark, exact if list(map(str.lstrip, exact)) == list(map(str.lstrip, row)) else row, line)
    gaps = re.sub(r'"[^"]*"', '""', written).count(mark + " ")
    return Header(mark, _headings(row, reading), line, mark != " " and 0 < len(_filled(row)) - 1 <= gaps)
