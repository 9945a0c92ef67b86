"""``flaredb table import``: the command, and the writes of its rows. Batches and errors are those of ``kv import``."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, tzinfo
from typing import Any
from zoneinfo import ZoneInfo

import click
import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from flaredb.cli.completion import files as complete_files
from flaredb.cli.kv.calls import Call, check_may_read_stdin
from flaredb.cli.kv.csv_layout import Note, Reading
from flaredb.cli.kv.formats import FORMATS, Entry
from flaredb.cli.kv.importing import (
    ImportCommand,
    Writing,
    chosen_format,
    delimiter_option,
    encoding_option,
    import_file,
)
from flaredb.cli.kv.lines import Lines
from flaredb.cli.kv.table_pairs import TablePairs
from flaredb.cli.table.cells import JSON, Cells
from flaredb.cli.table.file_rows import Choices, FileRows
from flaredb.cli.table.opening import opened, table_command
from flaredb.cli.table.spelling import Spelling
from flaredb.client.core.errors import TableError
from flaredb.client.tables.aio_rows import Change
from flaredb.client.tables.stored import TYPES, Layout, Row, encode_row, span
from flaredb.client.tables.untyped import StoredTable, fields_of

_SAMPLE_ROWS = 100
"""So many stored rows tell whether the times of a field have a zone."""


def _types(_context: click.Context, _option: click.Parameter, given: tuple[str, ...]) -> dict[str, str]:
    types = {name: kind for name, _, kind in (each.rpartition("=") for each in given)}
    if "" in types or not set(types.values()) <= {*TYPES, JSON}:
        raise click.BadParameter(f"write COLUMN=TYPE, with one of the types {', '.join(TYPES)} and {JSON}")
    return types


def _zone(_context: click.Context, _option: click.Parameter, name: str | None) -> tzinfo | None:
    try:
        return None if name is None else UTC if name.upper() == "UTC" else ZoneInfo(name)
    except (LookupError, OSError, ValueError):
        raise click.BadParameter(f'"{name}" is unknown: write one such as UTC or Europe/Berlin') from None


@table_command("import", creates="key", command_class=ImportCommand)
@click.argument("name")
@click.argument("file", shell_complete=complete_files)
@click.option("--format", "form", type=click.Choice(FORMATS), help="file format  [default: by the file's extension]")
@click.option(
    "--key-column", "key", metavar="NAME", multiple=True, help="create a missing table with this key; repeatable"
)
@click.option(
    "--type",
    "types",
    metavar="COLUMN=TYPE",
    multiple=True,
    callback=_types,
    help="for a column that the table lacks, such as year=int; repeatable",
)
@click.option("--ignore-column", "ignored", metavar="NAME", multiple=True, help="leave this column out; repeatable")
@click.option("--decimal-mark", type=click.Choice((".", ",")), help="for numbers such as 1,234")
@click.option("--date-order", type=click.Choice(("dmy", "mdy")), help="for dates such as 01/02/2024")
@click.option("--zone", callback=_zone, metavar="NAME", help="of times that have none, such as UTC or Europe/Berlin")
@click.option("--row-version", type=click.IntRange(min=1), metavar="N", help="of the rows, if the file does not say")
@click.option("--if-absent", is_flag=True, help="write only the rows whose key the table lacks")
@click.option("--no-expiry", is_flag=True, help="ignore the file's expiry times: all rows stay")
@click.option("--dry-run", "is_dry", is_flag=True, help="check the cells of the file, and write nothing")
@click.option("--skip", type=click.IntRange(min=0), default=0, metavar="N", help="leave out the first N lines")
@delimiter_option
@encoding_option
@click.option("--plain", is_flag=True, help='take text literally, with spaces after delimiters and escaped:".."')
@click.option("--no-quotes", is_flag=True, help="quotes in the csv are text")
async def import_(call: Call, name: str, file: str, view: bytes | None, **given: Any) -> int | None:
    """Import the rows of a csv, tsv or jsonl file into a table; "-" is standard input.

    Cells are converted by the types of the table's fields, and indexes are maintained. If the table has a row with the
    same key, the file's columns replace its fields, and other fields stay. New rows get the defaults of such fields.

    A table that does not exist is created only with --key-column. Its fields are then text, unless --type says
    otherwise, and a program adds indexes with build_indexes().

    An import is not atomic, but it is safe to run again. After an error it names the line and column, and --skip
    continues from there.
    """
    if file == "-":
        check_may_read_stdin(call.session)
    form = chosen_format(file, given["form"], given["delimiter"])
    layout, table = Layout(view or b"", name), None
    cells = Cells(Spelling(given["decimal_mark"], given["date_order"], given["zone"]))
    async with call.database.snapshot(timeout=call.timeout_s) as moment:
        if not given["key"] or await moment.get(layout.definition) is not None:
            table = await opened(call, moment, view, name, ". To create it, name its key with --key-column")
            cells.has_zone = await _zones(moment, table)
    choices = Choices(given["key"], given["types"], given["ignored"], given["row_version"], given["no_expiry"])
    rows = FileRows(layout, table, choices, cells)

    def read(source: Lines, note: Note) -> Iterator[Entry]:
        reading = Reading(None, given["delimiter"], given["skip"], given["plain"], note, not given["no_quotes"])
        return rows.entries(source, form, reading)

    writes = _RowWrites(call, given["if_absent"], rows, is_new=table is None)
    writing = Writing(call, given["is_dry"], given["skip"], writes, noun="row")
    return await import_file(file, given["encoding"], read, writing)


async def _zones(moment: Any, table: StoredTable) -> dict[str, bool]:
    """By field: whether the times in the first rows have a zone. Fields that have both kinds there are left out."""
    kinds: dict[str, set[bool]] = {
        name: set() for name, field in fields_of(table.stored).items() if field.type == "datetime"
    }
    if kinds:
        async for key, data in moment.scan(*span(table.layout.rows), limit=_SAMPLE_ROWS):
            version, row = table.decode(key[len(table.layout.rows) :], data)
            for name, found in kinds.items():
                if version == table.stored.version and isinstance(text := row.get(name), str):
                    found.add(not set("Zz+-").isdisjoint(text[len("2024-01-31") :]))
    return {name: found.pop() for name, found in kinds.items() if len(found) == 1}


class _RowWrites(TablePairs):
    """Completes the rows of a file from stored rows and defaults, and creates the table with the first of them."""

    def __init__(self, call: Call, if_absent: bool, rows: FileRows, is_new: bool) -> None:
        super().__init__(call, if_absent)
        self._rows = rows
        self._is_missing = self._is_new = is_new
        self._existing = 0

    def takes(self, _entry: Entry) -> bool:
        return True

    def combined(self, earlier: Entry, later: Entry, /) -> Entry:
        table = self._rows.table
        (old_version, old), (version, row) = (table.decode(None, entry.value) for entry in (earlier, later))
        if old_version == version == table.stored.version:
            return later._replace(value=encode_row(version, old | row))
        return later

    def summary(self, repeated: int, /) -> str:
        same = self._existing + repeated
        text = f"; {same:,} had the key of a stored row or an earlier line" if same else ""
        if self._is_new and not self._is_missing:
            fields = ", ".join(f"{field.name}: {field.type}" for field in self._rows.table.stored.fields)
            text += f"; created table {self._rows.table.layout.name!r} ({fields})"
        return text

    async def _commit(self, entries: list[Entry]) -> int:
        table = self._rows.table

        async def work(txn: Any) -> int:
            if self._is_missing:
                if await txn.get(table.layout.definition) is not None:
                    raise TableError(f"table {table.layout.name!r} was created by a program meanwhile")
                await txn.put(table.layout.definition, msgspec.json.encode(replace(table.stored, id=txn.start_ts)))
            return await self._write_rows(txn, table, entries)

        existing: int = await self._call.database.run_transaction(work, timeout=self._call.timeout_s)
        self._is_missing = False
        self._existing += 0 if self._if_absent else existing
        return existing if self._if_absent else 0

    def _new_row(self, table: StoredTable, key: bytes, entry: Entry, change: Change) -> tuple[int, Row]:
        version, row = super()._new_row(table, key, entry, change)
        if version != table.stored.version:
            return version, row
        fields = fields_of(table.stored)
        for name in (column.name for index in table.indexes.values() for column in index.columns if column.derived):
            if name not in row:
                raise table.layout.unfit(key, f"needs a value for {name}, which the application computes for an index")
            self.note(name, entry.line, f"the application computes {name}; the file's value is indexed unchecked")
        if change.data is not None:
            old_version, old = table.decode(key, change.data)
            if old_version == version:
                row = old | row
            elif lacking := [name for name in fields if name not in row]:
                why = f"has the older version {old_version}, so all its fields are needed, but {lacking[0]} is missing"
                raise table.layout.unfit(key, why)
        if lacking := [name for name, field in fields.items() if field.required and name not in row]:
            raise table.layout.unfit(key, f"needs a value for {', '.join(lacking)}, which the file lacks")
        return version, {
            name: field.default for name, field in fields.items() if name in row or field.default is not UNSET
        } | row
