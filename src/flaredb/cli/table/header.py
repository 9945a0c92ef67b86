"""Finds the header row of a csv file of rows, and gives each column a name of its own."""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import replace
from itertools import count

from flaredb.cli.kv.csv_layout import (
    DELIMITERS,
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
_NUMBER = re.compile(r"[-+]?\d[\d.,]*")


def numbered(at: int) -> str:
    """The name for a column that has none."""
    return f"column{at + 1}"


def find_columns(head: list[str], reading: Reading, given: list[str] | None) -> Layout:
    """The layout, with its ``columns``. ``given``: their names, if the file has no header row. Errors: BadFile."""
    key = reading.key_field or ""
    if given is not None:
        found = _without_header(head, reading, given)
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
