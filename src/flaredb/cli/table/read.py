"""``flaredb table get`` and ``scan``."""

import re
import sys
from collections.abc import AsyncIterator, Sequence
from typing import Any

import click
import msgspec

from flaredb.cli.exits import EXIT_DONE, EXIT_NO
from flaredb.cli.grammar import CommonCommand
from flaredb.cli.kv.calls import CliCall
from flaredb.cli.output import Column, Facts, chosen
from flaredb.cli.output_rows import Rows
from flaredb.cli.table.cells import Cells
from flaredb.cli.table.defaults import Defaults
from flaredb.cli.table.opening import VERSION, opened, table_command, tell_older
from flaredb.cli.table.spelling import Spelling
from flaredb.cli.terminal import echo, visible
from flaredb.client.tables import stored
from flaredb.client.tables.aio_reads import Query
from flaredb.client.tables.stored import Field, Row, described
from flaredb.client.tables.untyped import StoredTable, VersionedRow, column_names, scalar_of, text_of

HEAD_ROWS = 100
"""A scan has columns for the fields of the class, and for those of its first rows."""

CELL_CHARACTERS = 80
"""In a table on a terminal, a scan cuts longer values, except those of the key."""

_NUMBERS = ("int", "float", "decimal")
_NEGATIVE = re.compile(r"-\d+(?:\.\d+)?")


class TakesNegativeNumbers(CommonCommand):
    """A command that takes a word such as -5 for a value, unless another word is an unknown option."""

    def parse_args(self, context: click.Context, args: list[str]) -> list[str]:
        """Parse as click does."""
        if any(map(_NEGATIVE.fullmatch, args)):
            self.make_parser(context).parse_args(["0" if _NEGATIVE.fullmatch(word) else word for word in args])
            context.ignore_unknown_options = True
        return super().parse_args(context, args)


@table_command("get", command_class=TakesNegativeNumbers)
@click.argument("name")
@click.argument("key", metavar="VALUE...", nargs=-1, required=True)
async def get(call: CliCall, name: str, key: tuple[str, ...], view: bytes | None) -> int:
    """Print the row that has a key: one VALUE for each field of the key. Exit status 3 if there is none."""
    async with call.database.snapshot(timeout=call.timeout_s) as moment:
        table = await opened(call, moment, view, name)
        found = [row async for row in Query(moment, table).scan(key_values(table, key), limit=1)]
    if not found:
        echo(f"flaredb: table {name!r} has no row ({', '.join(key)})", err=True)
        return EXIT_NO
    (version, row), defaults = found[0], Defaults(table)
    row = with_version(table, version, defaults.fill(version, row))
    raw = [row] if call.session.form == "jsonl" else row
    call.session.show(raw, Facts([(_line(field), _line(value)) for field, value in row.items()]))
    _tell_incomplete(table, version < table.stored.version, defaults)
    return EXIT_DONE


@table_command("scan", command_class=TakesNegativeNumbers)
@click.argument("name")
@click.argument("prefix", metavar="[VALUE]...", nargs=-1)
@click.option("--index", metavar="NAME", help="use this index instead of the key")
@click.option("--start", metavar="VALUE", help="the first value of the field after the given ones")
@click.option("--end", metavar="VALUE", help="the end for that field, which is not included")
@click.option("--startswith", metavar="TEXT", help="what that field begins with")
@click.option("--limit", type=click.IntRange(min=1), metavar="N", help="print at most N rows")
@click.option("--reverse", is_flag=True, help="in descending order")
@click.option(
    "--in",
    "choices",
    metavar="VALUE",
    multiple=True,
    help="a value of the next field; repeat it to merge rows in the order of the further fields",
)
@click.option("--offset", type=click.IntRange(min=0), default=0, metavar="N", help="skip the first N rows")
@click.option("--keys-only", is_flag=True, help="print only the fields of the key, without reading the rows")
async def scan(
    call: CliCall,
    name: str,
    prefix: tuple[str, ...],
    index: str | None,
    start: str | None,
    end: str | None,
    startswith: str | None,
    limit: int | None,
    reverse: bool,
    choices: tuple[str, ...],
    offset: int,
    keys_only: bool,
    view: bytes | None,
) -> None:
    """Print the rows of one snapshot in the order of the key, or of an index.

    With VALUEs, print only the rows that have them in the first fields of that key or index.
    """
    async with call.database.snapshot(timeout=call.timeout_s) as moment:
        table = await opened(call, moment, view, name)
        columns = table.key if index is None else table.index(index).columns
        first = (*prefix, *choices[:1])
        low, high = (None if bound is None else _values(columns, (*first, bound))[-1] for bound in (start, end))
        prefixes = [_values(columns, (*prefix, choice)) for choice in choices] or None
        try:
            found = Query(moment, table, index).scan(
                () if prefixes else _values(columns, prefix),
                prefixes=prefixes,
                start=low,
                end=high,
                startswith=startswith,
                reverse=reverse,
                offset=offset,
                limit=limit,
                keys_only=keys_only,
            )
            await (_print_keys if keys_only else _print)(call, table, found)
        except TypeError as error:  # a bound that cannot be compared with the field
            raise click.UsageError(str(error)) from error


async def _print_keys(call: CliCall, table: StoredTable, found: AsyncIterator[tuple[Any, ...]]) -> None:
    columns = [Column(_line(column.name), is_number=column.type in _NUMBERS) for column in table.key]
    with Rows(call.session.form, columns) as rows:
        async for key in found:
            row = {
                column.name: value.decode()
                if column.type == "utf8" and value is not None
                else msgspec.to_builtins(value)
                for column, value in zip(table.key, key, strict=True)
            }
            rows.add(["" if value is None else _line(value) for value in row.values()], row)


async def _print(call: CliCall, table: StoredTable, found: AsyncIterator[VersionedRow]) -> None:
    head: list[VersionedRow] = []
    while len(head) < HEAD_ROWS and (row := await anext(found, None)):
        head.append(row)
    names = column_names(table.stored, (row for _, row in head)) + [VERSION] * (table.stored.version > 1)
    numbers = {field.name for field in table.stored.fields if field.type in _NUMBERS and not field.each}
    shown, unshown, older = set(names), set[str](), 0
    keys, cut, defaults = {column.name for column in table.key}, set[str](), Defaults(table)
    with Rows(call.session.form, [Column(_line(name), is_number=name in numbers) for name in names]) as rows:
        head.reverse()
        may_cut = rows.form == "table" and sys.stdout.isatty()
        while each := head.pop() if head else await anext(found, None):
            whole = with_version(table, each[0], defaults.fill(*each))
            cells = ["" if whole.get(name) is None else _line(whole[name]) for name in names]
            for at, name in enumerate(names if may_cut else ()):
                if len(cells[at]) > CELL_CHARACTERS and name not in keys:
                    cells[at] = cells[at][: CELL_CHARACTERS - 3] + "..."
                    cut.add(name)
            rows.add(cells, whole)
            unshown, older = unshown or whole.keys() - shown, older + (each[0] < table.stored.version)
    if cut:
        echo(f"flaredb: long values of {_line(min(cut))} are cut; table get and -o tsv show them whole", err=True)
    if unshown and chosen(call.session.form) in ("table", "tsv"):
        echo(f"flaredb: not shown: fields that only later rows have, such as {min(unshown)}; use -o jsonl", err=True)
    _tell_incomplete(table, older, defaults)


def _tell_incomplete(table: StoredTable, older: int, defaults: Defaults) -> None:
    tell_older(table, older)
    for note in defaults.notes():
        echo(f"flaredb: {note}", err=True)


def with_version(table: StoredTable, version: int, row: Row) -> Row:
    """A row as commands print it."""
    return row | {VERSION: version} if table.stored.version > 1 else row


def _line(value: Any) -> str:
    return visible(text_of(value)).replace("\n", r"\n").replace("\t", r"\t")


def key_values(table: StoredTable, words: Sequence[str]) -> tuple[Any, ...]:
    """The values of a whole key. Errors: UsageError."""
    if len(words) != len(table.key):
        raise click.UsageError(f"give one value for each field of the key {described(table.key)}")
    return _values(table.key, words)


def _values(columns: tuple[stored.Column, ...], words: Sequence[str]) -> tuple[Any, ...]:
    """The values for the first columns. Errors: UsageError."""
    if len(words) > len(columns):
        raise click.UsageError(f"there are more values and bounds than fields in {described(columns)}")
    values = []
    for column, word in zip(columns, words, strict=False):
        try:
            cells, field = Cells(Spelling(".", has_options=False)), Field(column.label, column.type)
            values.append(scalar_of(word) if column.type == stored.JSON else cells.of_json(field, word))
        except ValueError as error:
            raise click.UsageError(f'"{word}" does not fit the field {column}: it {error}') from None
    return tuple(values)
