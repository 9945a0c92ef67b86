"""Warns before a command changes other data than its user has probably meant (ADR 107). The command goes on."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from contextlib import suppress

import click

from flaredb.cli.grammar import is_directory
from flaredb.cli.kv.calls import Bounds, Call
from flaredb.cli.terminal import warn
from flaredb.model.errors import FlareDBError

PROBE_S = 2.0
"""Deadline of a look at the data before a write, which locks can delay."""

_DESCRIBED = re.compile(rb"(^| )table \S+ (\(|index \S+ \(|definition$)")
"""A table's key as a terminal shows it, after a shell has removed the quotes."""

tables_option = click.option("--ignore-tables", is_flag=True, help="do not warn if a key belongs to a table")


async def before_write(call: Call, keys: Sequence[bytes], ignore_tables: bool, bounds: Bounds | None = None) -> None:
    """Warn of a write to ``keys`` or, if there are none, to a range."""
    warn_of_directories(call, keys)
    if b"table" in keys and _DESCRIBED.search(b" ".join(keys)):
        warn(f"these words are taken as {len(keys)} separate keys; to delete a row, use `flaredb table delete`")
    if call.uses_database and not ignore_tables:
        bounds = bounds or {}
        for name in await _tables_of(call, keys or await _ends(call, bounds), bounds.get("prefix")):
            warn(
                f"this changes keys of table {name!r} without checking its rows or updating its indexes; use `flaredb "
                "table put`, `delete` or `drop`, or add --ignore-tables. `flaredb table check` finds any damage"
            )


def warn_of_directories(call: Call, keys: Sequence[bytes]) -> None:
    """Warn of keys that are the path of a database, if the command names none."""
    if call.session.is_database:
        return
    for path in filter(is_directory, map(os.fsdecode, keys)):
        from flaredb.client.directory.layout import MARKER

        if os.path.exists(os.path.join(path, MARKER)):
            warn(f"{path} is taken as a key; to use the database in that directory, write --db {path}")


async def _ends(call: Call, bounds: Bounds) -> list[bytes]:
    """The bounds of a range, and its first and last key. A table that lies only partly in it has one of these."""
    keys = [bound for name, bound in bounds.items() if bound and name != "end"]
    with suppress(FlareDBError):
        for reverse in (False, True):
            found = call.database.scan(**bounds, reverse=reverse, keys_only=True, limit=1, timeout=_probe_s(call))
            keys += [key async for key in found]
    return keys


async def _tables_of(call: Call, keys: Sequence[bytes], view: bytes | None) -> list[str]:
    """The names of the tables that own these keys, except those of a deleted ``view``. Other keys cost no request."""
    if not any(b"\x02table\x00" in key for key in keys):
        return []
    from flaredb.client.tables.untyped import place_of

    names = {
        layout.definition: layout.name
        for layout, _ in map(place_of, keys)
        if layout is not None and layout.prefix != view
    }
    with suppress(FlareDBError):  # without an answer, the form of the keys decides
        names = {key: names[key] for key in await call.database.get_dict(names, timeout=_probe_s(call))}
    return sorted(set(names.values()))


def _probe_s(call: Call) -> float:
    return min(call.timeout_s or PROBE_S, PROBE_S)
