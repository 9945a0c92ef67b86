"""Finds the header row of a csv file of rows, and gives each column a name of its own."""

from __future__ import annotations

import re
import shlex
from collections import Counter
from contextlib import suppress
from dataclasses import replace
from itertools import count

from flaredb.cli.kv.csv_layout import (
    DELIMITERS,
    SEP_LINE,
    HeadRows,
    Layout,
    NoKeyColumn,
    Reading,
    columns_named,
    find_layout,
    split_head,
    trimmed,
    with_headings,
)
from flaredb.cli.kv.lines import BadFile

_NO_HEADER = "if the file has no header row, add --no-header, or name its columns with --columns"
_NO_KEY = "if it has no key, --line-column numbers its rows"
_MADE_UP = re.compile(r"column\d+|.+_\d+")
_DIGIT = re.compile(r"\d")
_NUMBER = re.compile(r"[-+]?\d[\d.,]*")


def numbered(at: int) -> str:
    """The name for a column that has none."""
    return f"column{at + 1}"


def find_columns(head: list[str], reading: Reading, given: list[str] | None) -> Layout:
    """The layout, with its ``columns``. ``given``: their names, if the file has no header row. Errors: BadFile."""
    key = reading.key_field or ""
    if given is not None:
        found = _without_header(head, reading, given)
    elif reading.header_line:
        found = _at_line(head, reading)
    elif below := _below_preamble(head, reading):
        found = below
    elif not key:
        found = _by_width(head, reading)
    else:
        try:
            found = find_layout(head, reading)
        except NoKeyColumn as error:
            if not _MADE_UP.fullmatch(key):
                raise BadFile(error.line, f"{error.reason}; {_NO_HEADER}; {_NO_KEY}") from None
            found = _by_width(head, reading)
    found = _with_unique_names(found, reading)
    if key and found.columns and not columns_named(key, found.columns):
        advice = _NO_HEADER if given is None else "name the columns with --columns"
        raise BadFile(
            max(found.lines_before, 1), f'there is no "{key}", only {", ".join(found.columns):.200}; {advice}'
        )
    return found


def note_if_skipped(found: Layout, reading: Reading) -> None:
    """Say that a line which --skip leaves out names the columns of a new table."""
    if found.names and found.lines_before <= reading.skip and not reading.key_field:
        text = "this skipped line is taken as the header row; --header-line N names another one"
        reading.note("skipped header", found.lines_before, text)


def resuming_options(head: list[str], reading: Reading, given: list[str] | None, found: Layout, skip: int) -> str:
    """The options that lead to the same layout once ``skip`` lines are left out, each after a space."""
    line = f" --header-line {found.lines_before}"
    delimiter = f" --delimiter {shlex.quote(found.delimiter.replace(chr(9), 'tab'))}"
    if reading.header_line:  # perhaps from earlier advice, which this advice replaces
        return f" --header-line {reading.header_line}" + delimiter * bool(reading.delimiter)
    reading = replace(reading, skip=skip, note=lambda _topic, _line, _sentence: None)
    for options, again in (("", reading), (line, replace(reading, header_line=found.lines_before))):
        with suppress(BadFile):
            if find_columns(head, again, given) == found:
                return options
    return line + delimiter


def _at_line(head: list[str], reading: Reading) -> Layout:
    """The layout whose header row the user has named. Errors: BadFile."""
    line = reading.header_line
    # The lines above it may have unpaired quotes, unless they belong to a header row of several lines.
    alone = [text if at >= line or SEP_LINE.fullmatch(text) else "\n" for at, text in enumerate(head, 1)]
    for lines in (head, alone):
        tables = split_head(lines, replace(reading, skip=line))[2]
        rows = {mark: [each for each in rows if each[0] >= line] for mark, rows in tables.items()}
        if firsts := {mark: own[0][1] for mark, own in rows.items() if own and (own[0][0] == line or lines is alone)}:
            best = max(firsts, key=lambda m: (bool(columns_named(reading.key_field or "", firsts[m])), len(firsts[m])))
            if head[line - 1].strip() and (lines is alone or len(firsts[best]) > 1):
                return with_headings(head, rows[best], 0, best, reading)
    raise BadFile(line, "there is no header row in this line: check --header-line")


def _below_preamble(head: list[str], reading: Reading) -> Layout | None:
    """The layout if a row is evidently the header row although others precede it. Errors: BadFile.

    Such a row has distinct names without digits, while a column below it mostly has digits. It is as wide as any row
    below it, and either wider than all above it, or the first that --skip leaves in while it has more of the known
    columns than any skipped row.
    """
    tables, key = split_head(head, reading)[2], reading.key_field
    for delimiter, rows in tables.items():
        cells = [trimmed(row, 0) for _, row in rows]
        for at, names in enumerate(cells[:-1]):
            is_first = rows[at - 1][0] <= reading.skip < rows[at][0] and all(
                _count_known(names, reading) > _count_known(row, reading) for row in cells[:at]
            )
            if not at or not (is_first or len(names) > max(1, *map(len, cells[:at]))):
                continue
            below = [row for row in cells[at + 1 :] if len(row) > 1]
            is_named = len(set(names)) == len(names) > 1 and all(names) and not any(map(_DIGIT.search, names))
            if (
                not is_named
                or not below
                or len(names) < max(map(len, below))
                or (key and not columns_named(key, names))
            ):
                continue
            digits = Counter(place for row in below for place, cell in enumerate(row) if _DIGIT.search(cell))
            if 3 * max(digits.values(), default=0) > 2 * len(below):
                if len(names) == len(cells[at - 1]):
                    advice = f"if line {rows[at - 1][0]} is that, add --header-line {rows[at - 1][0]}"
                    reading.note("headings", rows[at][0], f"this line is taken as the header row; {advice}")
                return with_headings(head, rows, at, delimiter, reading)
    return None


def _count_known(names: list[str], reading: Reading) -> int:
    return sum(bool(columns_named(column, names)) for column in reading.known_columns)


def _without_header(head: list[str], reading: Reading, names: list[str]) -> Layout:
    """The layout of a file that has only data. Without ``names``, its columns are numbered. Errors: BadFile."""
    _, before, tables = split_head(head, reading)
    delimiter, width = _shape(tables, len(names))
    return Layout(delimiter, names or [numbered(at) for at in range(width)], before, has_headings=True)


def _by_width(head: list[str], reading: Reading) -> Layout:
    """The layout if no heading is known: a title differs from the header row in being narrower. Errors: BadFile."""
    _, before, tables = split_head(head, reading)
    delimiter, _ = _shape(tables, 0)
    if not (rows := tables[delimiter]):
        return Layout(delimiter, [], before)
    widths = [len(trimmed(row, 0)) for _, row in rows]
    usual = max(widths, key=lambda width: (widths.count(width), width))
    at = next(
        at
        for at, ((line, _), width) in enumerate(zip(rows, widths, strict=True))
        if width >= usual or (width * 2 > usual and line > reading.skip)
    )
    layout = with_headings(head, rows, at, delimiter, reading)
    if number := next(filter(_NUMBER.fullmatch, layout.names), None):
        reading.note("headings", layout.lines_before, f'"{number:.40}" is taken as a heading; {_NO_HEADER}')
    return layout


def _shape(tables: dict[str, HeadRows], wanted: int) -> tuple[str, int]:
    """The delimiter that splits most rows into equally many cells, or into ``wanted``, and that number."""
    fits = {}
    for mark, rows in tables.items():
        widths = Counter(len(trimmed(row, wanted) if wanted else row) for _, row in rows)
        width = wanted or max(widths, key=lambda each: (widths[each], each), default=1)
        if width > 1 and widths[width]:
            fits[mark] = widths[width], width
    if not fits:
        return next(iter(tables)), 1
    best, *others = (mark for mark, (times, _) in fits.items() if times == max(fits.values())[0])
    if others:
        marks = f"{DELIMITERS[best]} or {DELIMITERS[others[0]]}"
        raise BadFile(tables[best][0][0], f"{marks} may separate the columns: say which with --delimiter")
    return best, fits[best][1]


def _with_unique_names(layout: Layout, reading: Reading) -> Layout:
    """The layout in which columns without a heading are numbered, and the second "total" is "total_2"."""
    taken, columns = set(layout.names), dict[str, None]()
    numbers = {name: count(2) for name in layout.names}
    for at, heading in enumerate(layout.names):
        name = stem = heading or numbered(at)
        while name in columns or (name != heading and name in taken):
            name = f"{stem}_{next(numbers[heading])}"
        if heading and name != heading:
            text = f'column {at + 1} repeats the name "{heading:.80}", and is called "{name:.90}"'
            reading.note("repeated name", layout.lines_before, text)
        columns[name] = None
    return replace(layout, columns=list(columns))
