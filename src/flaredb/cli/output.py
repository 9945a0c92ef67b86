"""Prints the results of all commands: tables on a terminal, tab-separated values in a pipe, JSON with -o json.

:func:`show` prints a complete result, :class:`Rows` (cli/output_rows.py) prints rows as they arrive. Errors are raised
instead, and main.py writes them to standard error.
"""

import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from flaredb.cli.terminal import echo, open_console

FORMS = ("table", "tsv", "json", "jsonl")
"""Forms of output. jsonl is one JSON object per line."""

LEGIBLE = 12
ADDRESS_LEGIBLE = len("255.255.255.255:65535")


@dataclass(slots=True)
class Column:
    """A column of a table; numbers are aligned to the right."""

    heading: str
    is_number: bool = False
    may_shrink: bool = False
    """If the terminal is too narrow, cells are cut with an ellipsis."""

    may_wrap: bool = False
    """If the terminal is too narrow, cells are broken into several lines. Other columns keep their width."""

    legible: int = LEGIBLE
    """Minimum width if the column is made narrower."""


@dataclass(slots=True)
class Table:
    """A table of texts; ``note`` is an additional line for people."""

    columns: Sequence[Column]
    rows: list[list[str]] = field(default_factory=list)
    note: str = ""


@dataclass(slots=True)
class Facts:
    """The properties of one thing, as pairs of name and value."""

    pairs: list[tuple[str, str]]


class Prose(str):
    """Sentences for people; on a terminal, lines are broken between words."""

    __slots__ = ()


def show(form: str, raw: Any, view: Table | Facts | str) -> None:
    """Print ``raw`` as JSON, or ``view`` as a table or tsv. For ``form`` "" see ``chosen``."""
    form = chosen(form)
    if form in ("json", "jsonl"):
        _print_json(form, raw)
    elif isinstance(view, Prose) and form == "table":
        _print_prose(view)
    elif isinstance(view, str):
        echo(view)
    elif form == "tsv":
        _print_tsv(view)
    else:
        _print_for_people(view)


def chosen(form: str) -> str:
    """The form to use: ``form``, or for "" a table on a terminal and tsv elsewhere."""
    return form or ("table" if sys.stdout.isatty() else "tsv")


def items_of(raw: Any) -> list[Any]:
    """The items to print on one line each: those of a list, or of the only list in an object; otherwise all in one."""
    if isinstance(raw, list):
        return raw
    lists = [value for value in raw.values() if isinstance(value, list)] if isinstance(raw, dict) else []
    return lists[0] if len(lists) == 1 else [raw]


def _print_json(form: str, raw: Any) -> None:
    import json

    if form == "json":
        echo(json.dumps(raw, indent=2, ensure_ascii=False))
        return
    for item in items_of(raw):
        echo(json.dumps(item, ensure_ascii=False))


def _print_tsv(view: Table | Facts) -> None:
    if isinstance(view, Facts):
        rows = [list(pair) for pair in view.pairs]
    else:
        rows = [[column.heading.replace(" ", "_") for column in view.columns], *view.rows]
    for row in rows:
        echo(tsv_line(row))


def tsv_line(cells: Sequence[str]) -> str:
    """Join cells with tabs into one line. Scripts read these, so formulas are not escaped as in an export."""
    return "\t".join(cell.replace("\t", " ").replace("\n", " ") for cell in cells)


def _print_prose(text: str) -> None:
    from rich.text import Text

    console = open_console()
    console.print(Text(text), soft_wrap=not console.is_terminal)


def _print_for_people(view: Table | Facts) -> None:
    from rich.table import Table as RichTable
    from rich.text import Text

    console = open_console()
    if isinstance(view, Facts):
        width = max((len(name) for name, _ in view.pairs), default=0)
        for name, value in view.pairs:
            console.print(Text(f"{name:<{width}}  ", style="dim"), Text(value), sep="", soft_wrap=True)
        return
    if view.rows:
        widths = fitted_widths(view, console.width)
        table = RichTable(box=None, pad_edge=False, padding=(0, _GAP, 0, 0), header_style="bold")
        for column, width in zip(view.columns, widths, strict=True):
            justify: Literal["left", "right"] = "right" if column.is_number else "left"
            overflow: Literal["fold", "ellipsis"] = "fold" if column.may_wrap else "ellipsis"
            table.add_column(
                column.heading, justify=justify, no_wrap=not column.may_wrap, overflow=overflow, width=width
            )
        for row in view.rows:
            table.add_row(*(Text(cell, style=_STYLES.get(cell, "")) for cell in row))
        # A table wider than the terminal is better than an unreadable one.
        open_console(width=max(console.width, _total(widths))).print(table)
    if view.note:
        console.print(Text(view.note, style="dim"), soft_wrap=True)


def fitted_widths(table: Table, width: int) -> list[int]:
    """Fit the columns into ``width``: reduce the widest flexible column first, none below its ``legible`` width."""
    from rich.cells import cell_len

    rows = [[column.heading for column in table.columns], *table.rows]
    widths = [max(cell_len(row[place]) for row in rows) for place in range(len(table.columns))]
    excess = _total(widths) - width
    while excess > 0:
        shrinkable = [
            place
            for place, column in enumerate(table.columns)
            if (column.may_shrink or column.may_wrap) and widths[place] > column.legible
        ]
        if not shrinkable:
            break
        widths[max(shrinkable, key=widths.__getitem__)] -= 1
        excess -= 1
    return widths


def _total(widths: Sequence[int]) -> int:
    return sum(widths) + _GAP * (len(widths) - 1)


_GAP = 2
"""Spaces between columns."""

_STYLES = {
    "Up": "green",
    "Offline": "yellow",
    "Disconnected": "yellow",
    "Down": "red",
    "Tombstone": "dim",
    "paused": "yellow",
    "draining": "yellow",
    "no answer": "red",
}
