"""``flaredb table list``, ``show``, ``rollback`` and ``check``. The last is also ``flaredb kv check-table``."""

from collections import Counter
from dataclasses import asdict
from operator import attrgetter

import click
import msgspec

from flaredb.cli.exits import EXIT_DONE, EXIT_FAILURE, EXIT_NO
from flaredb.cli.kv.calls import CliCall, check_database_only, data_command
from flaredb.cli.output import Column, Table
from flaredb.cli.table.opening import IN_VIEWS, opened, table_command, tables_below, view_option
from flaredb.cli.terminal import echo, visible
from flaredb.client.core.errors import TableError
from flaredb.client.tables import aio_check
from flaredb.client.tables.aio_jobs import LONG_CALL_S, Jobs
from flaredb.client.tables.stored import Field, described, prefix_range, version_of
from flaredb.client.tables.untyped import fields_of, text_of
from flaredb.model.notation import shown_key
from flaredb.status.words import count


@table_command("list")
async def list_(call: CliCall, view: bytes | None) -> int:
    """List the tables with their keys and indexes, also those in views. With --view, only those under that prefix."""
    skipped: list[bytes] = []
    layouts = sorted(await tables_below(call, view, skipped), key=attrgetter("prefix"))
    stored = await call.database.get_many([layout.definition for layout in layouts], timeout=call.timeout_s)
    columns = [Column("table"), Column("version", is_number=True), Column("key"), Column("indexes", may_wrap=True)]
    columns += [Column("view")] * any(layout.prefix != (view or b"") for layout in layouts)
    found, rows, unreadable = [], [], []
    for layout, data in zip(layouts, stored, strict=True):
        if data is None:
            continue
        prefix = shown_key(layout.prefix) if layout.prefix else ""
        try:
            definition = layout.parse(data)
        except TableError as error:
            unreadable.append(f"view {prefix}: {error}" if prefix else str(error))
            continue
        key, indexes = [column.name for column in definition.key], [index.name for index in definition.indexes]
        found.append(
            {"table": layout.name, "version": definition.version, "key": key, "indexes": indexes, "view": prefix}
        )
        cells = [layout.name, str(definition.version), ", ".join(key), ", ".join(indexes), prefix]
        rows.append([visible(cell) for cell in cells[: len(columns)]])
    call.session.show(found, Table(columns, rows))
    for problem in unreadable:
        echo(f"flaredb: {problem}", err=True)
    if skipped:
        where = shown_key(skipped[0]) + f" and {count(len(skipped) - 1, 'other place')}" * (len(skipped) > 1)
        echo(f"flaredb: the many other keys under {where} were not searched for views; {IN_VIEWS}", err=True)
    elif not found and not unreadable:
        echo("flaredb: there are no tables here", err=True)
    return EXIT_FAILURE if unreadable else EXIT_DONE


@table_command("show")
@click.argument("name")
async def show(call: CliCall, name: str, view: bytes | None) -> None:
    """Print the version of a table, the number of its rows, its key, the types of its fields, and its indexes.

    From version 2 on, it reads all rows, to say how many of each earlier version are left.
    """
    async with call.database.snapshot(timeout=call.timeout_s) as moment:
        table = await opened(call, moment, view, name)
        versions: Counter[int] = Counter()
        if table.stored.version == 1:
            versions[1] = await moment.count(*prefix_range(table.layout.rows))
        else:
            async for _, data in moment.scan(*prefix_range(table.layout.rows)):
                versions[version_of(data)] += 1
    rows, old = versions.total(), {each: versions[each] for each in sorted(versions) if each < table.stored.version}
    stored, fields = table.stored, list(fields_of(table.stored).values())
    lines = [
        f"table {name!r}: {count(rows, 'row')}, version {stored.version}",
        f"key {described(stored.key)}",
        *(f"field {field.name}: {_type_text(field)}" for field in fields),
        *([] if stored.fields else ["the types of other fields are stored once a program writes to the table"]),
        *(f"index {index.name!r}: {index}{'' if index.ready else ', not complete yet'}" for index in stored.indexes),
        *(f"the upgrade to version {upgrade.version} {upgrade}" for upgrade in stored.upgrades),
        *_old_rows(stored.version, old),
    ]
    raw = {
        "table": name,
        "rows": rows,
        "version": stored.version,
        "key": [column.name for column in stored.key],
        "fields": fields,
        "indexes": [
            {"name": each.name, "fields": [c.label for c in each.columns], "unique": each.unique, "ready": each.ready}
            for each in stored.indexes
        ],
        "upgrades": stored.upgrades,
        "old_rows": {str(version): number for version, number in old.items()},
    }
    call.session.show(msgspec.to_builtins([raw] if call.session.form == "jsonl" else raw), "\n".join(lines))


def _type_text(field: Field) -> str:
    text = f"{'list of ' * field.each}one of {text_of(field.choices)}" if field.choices else field.type_name
    default = (
        "" if field.new_default is msgspec.UNSET else f", default {msgspec.json.encode(field.new_default).decode()}"
    )
    if field.new_default is not msgspec.UNSET and field.first_default not in (msgspec.UNSET, field.new_default):
        default += f" ({msgspec.json.encode(field.first_default).decode()} in rows that lack it)"
    return f"{text}{' or null' * field.nullable}{default}{', computed' * field.computed}"


def _old_rows(version: int, old: dict[int, int]) -> list[str]:
    lines = [f"left with version {each}: {count(rows, 'row')}" for each, rows in old.items()]
    return lines or ["no rows of earlier versions are left"] * (version > 1)


@table_command("rollback")
@click.argument("name")
@click.argument("version", type=click.IntRange(min=1))
async def rollback(call: CliCall, name: str, version: int, view: bytes | None) -> None:
    """Lower the version of a table, so that the programs of that version work again.

    This is refused if a write or a rewrite has saved a row with a later version. Stop the newer programs first, since
    their next write raises the version again.
    """
    table = await opened(call, call.database, view, name)
    is_lowered = await Jobs(call.database, table).roll_back(version, max(call.timeout_s or 0, LONG_CALL_S))
    rest = "again: let its program call build_indexes()" if is_lowered else "already"
    found = {"table": name, "version": version, "changed": is_lowered}
    call.session.show(found, f"table {name!r} has version {version} {rest}")


async def _check(call: CliCall, name: str, view: bytes | None) -> int:
    """Compare the rows of a table with its indexes. Exit status 3 if they differ.

    It reads one snapshot and changes nothing, so programs can keep writing. It also shows the progress of
    unfinished index builds and rewrites, and the rows of earlier versions. Only the application's own check() can tell
    whether its class reads the rows.
    """
    check_database_only(call)
    table = await opened(call, call.database, view, name)
    found = await aio_check.check_table(call.database, table.layout, call.timeout_s)
    advice = "correct a wrong row; drop a wrong index, and build it again"
    verdict = "rows and indexes agree" if found else f"rows and indexes differ: {advice}"
    lines = [
        f"table {name!r}: {count(found.rows, 'row')}",
        *(
            f"index {index!r}: {entries:,} {'entry' if entries == 1 else 'entries'}"
            for index, entries in found.entries.items()
        ),
        *_old_rows(table.stored.version, found.old_rows),
        *found.unfinished,
        *found.problems,
        verdict,
    ]
    call.session.show(asdict(found), "\n".join(lines))
    return EXIT_DONE if found else EXIT_NO


@table_command("check", help=_check.__doc__)
@click.argument("name")
async def check(call: CliCall, name: str, view: bytes | None) -> int:
    """See _check."""
    return await _check(call, name, view)


check_table = data_command("check-table", is_bulk=True)(click.argument("name")(view_option(_check)))
