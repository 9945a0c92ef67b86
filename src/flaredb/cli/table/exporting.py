"""``flaredb table export``."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any, TextIO

import click
from msgspec import UNSET
from msgspec.structs import replace

from flaredb.cli.cells import Guard
from flaredb.cli.completion import files as complete_files
from flaredb.cli.kv import exact_json
from flaredb.cli.kv.calls import Call
from flaredb.cli.kv.csv_layout import EXPIRES, columns_named
from flaredb.cli.kv.exporting import TELL_EVERY, open_target
from flaredb.cli.kv.formats import FORMATS, ObjectWriter, format_of, format_time
from flaredb.cli.kv.progress import Progress
from flaredb.cli.table.cells import AS_JSON, JSON, UNCHECKED, Cells, cell_of, fits
from flaredb.cli.table.opening import VERSION, opened, table_command, tell_older
from flaredb.cli.table.read import with_version
from flaredb.cli.table.spelling import Spelling
from flaredb.cli.terminal import echo
from flaredb.client.core.errors import TableError
from flaredb.client.tables.fields import folded
from flaredb.client.tables.stored import Field, Row, span
from flaredb.client.tables.untyped import StoredTable, column_names, fields_of


@table_command("export")
@click.argument("name")
@click.argument("file", shell_complete=complete_files)
@click.option("--format", "form", type=click.Choice(FORMATS), help="file format  [default: by the file's extension]")
@click.option("--force", is_flag=True, help="replace FILE if it exists")
@click.option("--keep-formulas", is_flag=True, help="csv for a program, not a spreadsheet: do not escape =, +, - and @")
async def export(
    call: Call, name: str, file: str, form: str | None, force: bool, keep_formulas: bool, view: bytes | None
) -> None:
    """Write the rows of one snapshot to a csv or jsonl file, in key order; "-" is standard output.

    `table import` reads the file back, with the times at which rows expire. FILE appears only when it is complete.
    Only jsonl can hold rows of an older version.
    """
    chosen = "jsonl" if file == "-" and form is None else format_of(file, form)
    guard, count, older = Guard(keep_formulas), 0, 0
    async with call.database.snapshot(timeout=call.timeout_s) as moment:
        table = await opened(call, moment, view, name)
        with Progress("exported", "row") as progress, open_target(file, force) as target:
            sheet = _Sheet(table, target, guard) if chosen == "csv" else None
            misfits = _Misfits(table)
            if sheet is not None:
                await sheet.begin(_rows(moment, table))
            async for version, row in _rows(moment, table):
                if sheet is not None:
                    sheet.write(row)
                else:
                    if version == table.stored.version and (names := misfits.of(row)):
                        row[UNCHECKED] = names
                    target.write(exact_json.printable(row) + "\n")
                count, older = count + 1, older + (version < table.stored.version)
                if not count % TELL_EVERY:
                    progress.tell(count)
    if file == "-":
        echo(f"flaredb: {progress.summary(count)}", err=True)
    else:
        call.session.show({"rows": count, "seconds": round(progress.took_s, 3)}, progress.summary(count))
    tell_older(table, older)
    if guard.formulas:
        echo(f"flaredb: {guard.summary()}", err=True)


async def _rows(moment: Any, table: StoredTable) -> AsyncIterator[tuple[int, Row]]:
    """Each row's version, and its fields with VERSION and EXPIRES where they apply."""
    async for name, data, expires_at in moment.scan_with_expiry(*span(table.layout.rows)):
        key = name[len(table.layout.rows) :]
        version, row = table.decode(key, data)
        if VERSION in row or EXPIRES in row or UNCHECKED in row:
            raise table.layout.unfit(
                key, f"has a field {VERSION}, {EXPIRES} or {UNCHECKED}, which files reserve: use kv export"
            )
        expiry = {} if expires_at is None else {EXPIRES: format_time(round(expires_at * 1000))}
        yield version, with_version(table, version, row) | expiry


class _Misfits:
    """Finds the fields of a row that an import would refuse or change, because another class has written them."""

    def __init__(self, table: StoredTable) -> None:
        known = table.stored.fields
        self._fields = {n: f if f in known else replace(f, nullable=True) for n, f in fields_of(table.stored).items()}
        columns = (column for index in table.indexes.values() for column in index.columns)
        self._computed = {c.name for c in columns if c.derived or self._fields[c.name].computed}
        self.cells = Cells(Spelling())
        keys = {column.name for column in table.key}
        self.cells.has_zone = {f.name: f.zone == "aware" for f in known if f.zone and f.name not in keys}

    def of(self, row: Row) -> list[str]:
        """Their names."""
        fields = self._fields
        return [
            name
            for name, field in fields.items()
            if (not fits(field, row[name], self.cells) if name in row else self.must_lack(field, row))
        ] + [name for name in row if name not in fields and name != VERSION and columns_named(name, fields)]

    def must_lack(self, field: Field, row: Row) -> bool:
        """True if the row lacks a field for which no default can stand."""
        if field.name in row:
            return False
        spellings = set(map(folded, (field.name, *field.aliases)))
        return field.required or field.name in self._computed or not spellings.isdisjoint(map(folded, row))


class _Sheet:
    """Writes a csv. A column whose values would not all read back by the type of their field gets the type JSON."""

    def __init__(self, table: StoredTable, target: TextIO, guard: Guard) -> None:
        self._table = table
        self._writer = ObjectWriter(target, "csv", guard)
        self._typed = fields_of(table.stored) | {
            VERSION: Field(VERSION, "int"),
            EXPIRES: Field(EXPIRES, "str", nullable=True),
        }
        self._columns: list[Field] = []
        self._keys = {column.name for column in table.key}

    async def begin(self, rows: AsyncIterator[tuple[int, Row]]) -> None:
        """Read all rows to choose the columns, and write the header row. Errors: TableError for an older row."""
        table, misfits = self._table, _Misfits(self._table)
        seen: dict[str, Any] = {}
        fitting = {name: field for name, field in self._typed.items() if name not in (VERSION, EXPIRES)}
        with Progress("examined", "row") as progress:
            count = 0
            async for version, row in rows:
                if version != table.stored.version:
                    raise TableError(
                        f"table {table.layout.name!r} has version {table.stored.version}, and its rows of version "
                        f"{version} do not fit those columns: export to jsonl, or let the application rewrite them"
                    )
                seen |= dict.fromkeys(row)
                for field in list(fitting.values()):
                    is_key = field.name in self._keys
                    value = row.get(field.name, field.default)
                    if misfits.must_lack(field, row) or not _reads_back(misfits.cells, field, value, is_key):
                        if is_key:
                            raise TableError(
                                f"csv cannot hold {value!r:.80} in the key field {field.name}: export to jsonl"
                            )
                        del fitting[field.name]
                if not (count := count + 1) % TELL_EVERY:
                    progress.tell(count)
        own = [name for name in (VERSION, EXPIRES) if seen.pop(name, UNSET) is None]
        names = column_names(table.stored, [seen])
        self._columns = [fitting.get(name) or Field(name, JSON) for name in names] + [self._typed[name] for name in own]
        self._writer.write_headings([name + AS_JSON * (name not in fitting) for name in names] + own)

    def write(self, row: Row) -> None:
        """Write one of those rows."""
        cells = [
            cell_of(field, row.get(field.name, field.default), field.name in self._keys) for field in self._columns
        ]
        self._writer.write_cells(cells)


def _reads_back(cells: Cells, field: Field, value: Any, is_key: bool) -> bool:
    try:
        read = cells.of_csv(field, cell_of(field, value, is_key))
    except ValueError:
        return False
    return bool(read == value and isinstance(read, bool) == isinstance(value, bool))
