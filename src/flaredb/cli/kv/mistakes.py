"""Stops a command before it changes other data than its user has probably meant."""

import os
import re
from collections.abc import Sequence

import click

from flaredb.cli.grammar import is_directory
from flaredb.cli.kv.calls import Bounds, CliCall

_DESCRIBED = re.compile(rb"(^| )table \S+ (\(|index \S+ \(|definition$)")
"""A table's key as a terminal shows it, after a shell has removed the quotes."""

tables_option = click.option(
    "--ignore-tables", is_flag=True, help="change the keys of a table, without its checks and indexes"
)


async def check_write(call: CliCall, keys: Sequence[bytes], ignore_tables: bool, bounds: Bounds | None = None) -> None:
    """Check a write to ``keys`` or, if there are none, to a range. Errors: UsageError."""
    check_no_directory(call, keys)
    if ignore_tables:
        return
    if b"table" in keys and _DESCRIBED.search(b" ".join(keys)):
        raise click.UsageError(
            f"these words describe a table's key, but would be {len(keys)} separate keys: use `flaredb table delete`, "
            "or add --ignore-tables"
        )
    bounds = bounds or {}
    if call.uses_database and (
        names := await _tables_of(call, keys or await _ends(call, bounds), bounds.get("prefix"))
    ):
        raise click.UsageError(
            f"this would change keys of table {names[0]!r} without checking its rows or updating its indexes: use "
            "`flaredb table put`, `delete` or `drop`, or add --ignore-tables"
        )


async def check_data_is_clear(call: CliCall, bounds: Bounds) -> None:
    """Errors: UsageError if the range has raw data, and nothing says that the database is meant."""
    if call.session.names_data or call.is_in_transaction:
        return
    if [key async for key in call.client.scan(**bounds, keys_only=True, limit=1, timeout=call.timeout_s)]:
        raise click.UsageError("the range has raw data, so name what is meant: add --data database or --data raw")


def check_no_directory(call: CliCall, keys: Sequence[bytes]) -> None:
    """Errors: UsageError if a key is the path of a database, and the command names none."""
    if call.session.is_database:
        return
    for path in filter(is_directory, map(os.fsdecode, keys)):
        from flaredb.client.directory.layout import MARKER

        if os.path.exists(os.path.join(path, MARKER)):
            raise click.UsageError(
                f"{path} is a database: write --db {path}. If it is a key, name its database with --db"
            )


async def _ends(call: CliCall, bounds: Bounds) -> list[bytes]:
    """The bounds of a range, and its first and last key. A table that lies only partly in it has one of these."""
    keys = [bound for name, bound in bounds.items() if bound and name != "end"]
    for reverse in (False, True):
        found = call.database.scan(**bounds, reverse=reverse, keys_only=True, limit=1, timeout=call.timeout_s)
        keys += [key async for key in found]
    return keys


async def _tables_of(call: CliCall, keys: Sequence[bytes], prefix: bytes | None) -> list[str]:
    """The tables that own these keys, except in views that go whole with ``prefix``. Other keys cost no request."""
    if not any(b"\x02table\x00" in key for key in keys):
        return []
    from flaredb.client.tables.untyped import place_of

    names = {
        layout.definition: layout.name
        for layout, _ in map(place_of, keys)
        if layout is not None and not (prefix and layout.prefix.startswith(prefix))
    }
    return sorted({names[key] for key in await call.database.get_dict(names, timeout=call.timeout_s)})
