"""``flaredb table put``, ``delete`` and ``drop``."""

import sys
from collections.abc import Sequence
from typing import Any

import click

from flaredb.cli.exits import EXIT_DONE, EXIT_NO
from flaredb.cli.files import exact_json
from flaredb.cli.files.flaws import BadLine, Notes
from flaredb.cli.files.names import EXPIRES, columns_named, unescaped
from flaredb.cli.kv.calls import CliCall
from flaredb.cli.table.cells import AS_JSON, Cells
from flaredb.cli.table.file_rows import Choices, FileRows
from flaredb.cli.table.opening import VERSION, opened, table_command
from flaredb.cli.table.read import TakesNegativeNumbers, key_values
from flaredb.cli.table.row_writes import RowWrites, as_object
from flaredb.cli.table.spelling import Spelling
from flaredb.cli.terminal import echo
from flaredb.client.core.errors import CodecError, TableError
from flaredb.client.tables.aio_jobs import Jobs
from flaredb.client.tables.pipeline import Batch
from flaredb.client.tables.records import suggestion
from flaredb.client.tables.stored import Layout, prefix_range
from flaredb.client.tables.untyped import StoredRows, StoredTable, fields_of
from flaredb.status.words import count
from flaredb.tuples import pack

_MISTAKES = ("missing", "form")
"""The remarks of Cells by which a typed value would be lost, or its row become unreadable."""


@table_command("put")
@click.argument("name")
@click.argument("words", metavar="FIELD=VALUE...", nargs=-1, required=True)
@click.option("--if-absent", is_flag=True, help="only if no row has the key; else exit status 3")
async def put(call: CliCall, name: str, words: tuple[str, ...], if_absent: bool, view: bytes | None) -> int:
    """Change fields of one row, or add a row. Indexes are maintained.

    \b
      flaredb table put books isbn=0199536597 price=7.50
      flaredb table put books '{"isbn": "0199536597", "price": "7.50"}'

    Name the fields of the key, and those to set. Values are written as in a file of `table import`. A stored row keeps
    its other fields and its expiry time. For a row of an older version, use JSON with its "flaredb_version".
    """
    async with call.database.snapshot(timeout=call.timeout_s) as moment:
        table = await opened(call, moment, view, name)
    is_object = len(words) == 1 and words[0].lstrip().startswith("{")
    try:
        cells = exact_json.load(words[0]) if is_object else _cells(table, words)
    except ValueError as error:
        raise click.UsageError(f"this is not valid JSON: {error}") from None
    notes, choices = Notes(), Choices(version=table.stored.version)
    rows = FileRows(table.layout, table, choices, Cells(Spelling(".", has_options=False)), notes)
    rows.is_csv, writes = not is_object, RowWrites(call, if_absent, rows)
    writes.may_upgrade, writes.may_downgrade = VERSION in cells, False
    try:
        entries = await writes.admit(rows.converted(Batch([1], {name: [cell] for name, cell in cells.items()})), None)
        for topic, (_, sentence, column) in notes.first.items():
            if topic in _MISTAKES or (is_object and topic == "field"):
                raise BadLine(1, f"a likely mistake: {sentence}. FIELD{AS_JSON}=VALUE stores exactly that JSON", column)
        if await writes.write(entries):
            echo(f"flaredb: table {name!r} has a row with this key already; nothing was written", err=True)
            return EXIT_NO
    except BadLine as error:
        where = "" if error.column is None else f"field {error.column}: "
        raise TableError(f"{where}{error.reason}; nothing was written") from None
    for sentence in filter(None, (*(sentence for _, sentence, _ in notes.first.values()), writes.warning())):
        echo(f"flaredb: {sentence}", err=True)
    raw = {"table": name, "written": True, "new": not writes.existing}
    call.session.show(raw, "changed 1 row" if writes.existing else "added 1 row")
    return EXIT_DONE


def _cells(table: StoredTable, words: Sequence[str]) -> dict[str, str]:
    fields, cells = fields_of(table.stored), {}
    for version in (older := range(1, table.stored.version)):
        if f"{VERSION}={version}" in words:
            raise click.UsageError(f"the types of an older version are unknown: {as_object(version)}")
    for name, sign, text in (word.partition("=") for word in words):
        if not sign or name in cells:
            raise click.UsageError(f'"{name}": write FIELD=VALUE, once for each field of the key and each one to set')
        if len(columns_named(name, fields)) != 1 and name not in (VERSION, EXPIRES) and not name.endswith(AS_JSON):
            raise click.UsageError(
                f'write {name}{AS_JSON}=VALUE if "{name}" is meant, which is no stored field of table '
                f"{table.layout.name!r}{suggestion(name, fields)}"
                + (f" (for a row of an older version, {as_object(older[-1])})" if older else "")
            )
        cells[name] = unescaped(text)
    return cells


@table_command("delete", command_class=TakesNegativeNumbers)
@click.argument("name")
@click.argument("key", metavar="VALUE...", nargs=-1, required=True)
async def delete(call: CliCall, name: str, key: tuple[str, ...], view: bytes | None) -> int:
    """Delete a row and its index entries: one VALUE for each field of the key. Exit status 3 if there is none."""

    async def work(txn: Any) -> bool:
        table = await opened(call, txn, view, name)
        packed, rows = pack(table.parts(table.key, key_values(table, key))), StoredRows(txn, table)
        try:
            await rows.read([packed])
        except CodecError:  # it is no JSON, so only its entries tell which they are
            entries = txn.unchecked.scan(*prefix_range(table.layout.below("index")))
            await txn.delete_many([table.layout.rows + packed, *[each async for each, row in entries if row == packed]])
            return True
        rows.changes[packed].new = None
        await rows.write()
        return rows.changes[packed].old is not None

    if not await call.database.run_transaction(work, timeout=call.timeout_s):
        echo(f"flaredb: table {name!r} has no row ({', '.join(key)})", err=True)
        return EXIT_NO
    call.session.show({"table": name, "deleted": True}, "deleted 1 row")
    return EXIT_DONE


@table_command("drop")
@click.argument("name")
@click.option("--yes", is_flag=True, help="do not ask")
async def drop(call: CliCall, name: str, yes: bool, view: bytes | None) -> None:
    """Remove a table with its rows and indexes. It asks first, unless you give --yes.

    A program that writes to the table afterwards creates it again.
    """
    layout, table = Layout(view or b"", name), None
    async with call.database.snapshot(timeout=call.timeout_s) as moment:
        try:
            table = await opened(call, moment, view, name)
        except TableError:  # one with a damaged definition can still be dropped
            if await moment.get(layout.definition) is None:
                raise
        what = f"table {name!r} with {count(await moment.count(*prefix_range(layout.rows)), 'row')}"
    if not yes:
        if not sys.stdin.isatty():
            raise click.UsageError(f"this drops {what}: confirm it with --yes")
        click.confirm(f"Drop {what}?", abort=True, err=True)
    if table is None:
        await call.database.delete_range(*prefix_range(layout.table_prefix), timeout=call.timeout_s)
    else:
        table.definition(await call.database.get(layout.definition, timeout=call.timeout_s))
        await Jobs(call.database, table).drop(call.timeout_s)
    call.session.show({"table": name, "dropped": True}, f"dropped {what}")
