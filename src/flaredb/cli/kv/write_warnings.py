"""Warns before a command changes other data than its user has probably meant (ADR 107). The command goes on."""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from contextlib import suppress

import click

from flaredb.cli.grammar import DATA_VARIABLE
from flaredb.cli.kv.calls import Bounds, Call
from flaredb.cli.kv.kinds import PROBE_S, warn_of_directories
from flaredb.cli.terminal import warn
from flaredb.model.errors import FlareDBError

SEARCH_S = 0.5
"""Deadline of the search for any key of the database, which has to visit every region if there is none."""

_DESCRIBED = re.compile(rb"(^| )table \S+ (\(|index \S+ \(|definition$)")
"""A table's key as a terminal shows it, after a shell has removed the quotes."""

tables_option = click.option("--ignore-tables", is_flag=True, help="do not warn if a key belongs to a table")


async def before_write(call: Call, keys: Sequence[bytes], ignore_tables: bool, bounds: Bounds | None = None) -> None:
    """Warn of a write to ``keys`` or, if there are none, to a range."""
    warn_of_directories(call, keys)
    if b"table" in keys and _DESCRIBED.search(b" ".join(keys)):
        warn(f"these words are taken as {len(keys)} separate keys; to delete a row, use `flaredb table delete`")
    if not call.is_txn:
        if text := await raw_data_warning(call, keys):
            warn(text)
    elif not ignore_tables:
        bounds = bounds or {}
        for name in await _tables_of(call, keys or await _ends(call, bounds), bounds.get("prefix")):
            warn(
                f"this changes keys of table {name!r} without checking its rows or updating its indexes; use `flaredb "
                "table put`, `delete` or `drop`, or add --ignore-tables. `flaredb table check` finds any damage"
            )


async def raw_data_warning(call: Call, keys: Sequence[bytes] = ()) -> str:
    """The warning for a write that goes to raw data only by default, or "". A shell gets it once.

    Scripts get it only if the database is in use, so those of a cluster that has only raw data stay quiet.
    """
    session = call.session
    if call.is_data_named or session.data or session.default_data or call.cf is not None:
        return ""
    if session.caller is not None:
        if session.caller.has_written_raw:
            return ""
        session.caller.has_written_raw = True
    if not (sys.stderr.isatty() or await _is_database_used(call, keys)):
        return ""
    return (
        "this changes raw data, which programs that use flaredb.open do not see; choose with --data database or "
        f"--data raw, or set {DATA_VARIABLE}"
    )


async def _is_database_used(call: Call, keys: Sequence[bytes]) -> bool:
    db = call.database
    with suppress(FlareDBError):
        # The key comes first, because the client may have no right to scan.
        if keys and await db.get(keys[0], timeout=_probe_s(call)) is not None:
            return True
        timeout_s = min(SEARCH_S, _probe_s(call)) if keys else _probe_s(call)
        return bool([key async for key in db.scan(keys_only=True, limit=1, timeout=timeout_s)])
    return False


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
