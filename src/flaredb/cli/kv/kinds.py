"""The two kinds of data, raw data and the database: which of them a command works on, and what it leaves out."""

from __future__ import annotations

import contextlib
import functools
import os
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any

import click

from flaredb.cli.grammar import DATA_VARIABLE, RAW, is_directory
from flaredb.cli.guard import with_timeout_option
from flaredb.cli.kv.calls import NO_FAMILIES, TXN_HELP, Bounds, Call
from flaredb.cli.terminal import echo, warn
from flaredb.model.errors import FlareDBError
from flaredb.model.notation import readable_key

PLAIN = "plain"
TXN = "txn"
NOUNS = {PLAIN: "raw key", TXN: "database key"}

COUNTED_MAX = 10_000
"""For a question or a note, keys are counted up to this number; beyond it the text says "more than"."""

PROBE_S = 2.0
"""Default deadline of a probe of the other kind, which locks can delay."""


def kind_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options --txn and --all-kinds to a data command, which gets them as ``kinds``."""

    @click.option("--txn/--no-txn", "is_txn", default=None, help=TXN_HELP)
    @click.option("--all-kinds", is_flag=True, help="use both the database and raw data")
    @functools.wraps(function)
    def checked(call: Call, is_txn: bool | None, all_kinds: bool, **options: Any) -> Any:
        is_txn = call.session.chosen_data(is_txn)
        if call.is_in_transaction and (all_kinds or is_txn is False):
            raise click.UsageError("a transaction cannot use raw data: commit it or roll it back")
        if all_kinds and is_txn is not None:
            raise click.UsageError("--all-kinds cannot be combined with --data, --txn or --no-txn")
        call.is_data_named = all_kinds or is_txn is not None
        if is_txn is None:
            is_txn = call.is_in_transaction or (call.session.uses_database and not all_kinds)
        if is_txn or all_kinds:
            check_no_family(call.cf)
        return function(call, kinds=(PLAIN, TXN) if all_kinds else (TXN,) if is_txn else (PLAIN,), **options)

    return checked


def check_no_family(cf: str | None) -> None:
    """Errors: UsageError if a column family is named for transactional data."""
    if cf is not None:
        raise click.UsageError(NO_FAMILIES)


def check_database_only(call: Call) -> None:
    """Errors: UsageError if the options ask for raw data, for a command that only the database has."""
    if call.session.data == RAW or call.cf is not None:
        raise click.UsageError("this command works only on the database: leave --data raw and --cf out")


@contextlib.asynccontextmanager
async def scanning(call: Call, kind: str, bounds: Bounds, **wanted: Any) -> AsyncIterator[AsyncIterator[Any]]:
    """A scan of one kind. Transactional rows are all of one moment."""
    if kind == PLAIN or call.is_txn:
        yield call.db.scan(**bounds, **wanted, **call.options)
    else:
        async with call.db.snapshot(timeout=call.timeout_s) as snapshot:
            yield snapshot.scan(**bounds, **wanted)


async def count_some(call: Call, kind: str, bounds: Bounds) -> int:
    """The number of keys in a range, but at most COUNTED_MAX + 1."""
    async with scanning(call, kind, bounds, keys_only=True, limit=COUNTED_MAX + 1) as keys:
        return sum([1 async for _ in keys])


def some(found: int, noun: str) -> str:
    """A result of :func:`count_some` in words."""
    from flaredb.status.words import count

    return f"more than {COUNTED_MAX:,} {noun}s" if found > COUNTED_MAX else count(found, noun)


async def report_left_out(call: Call, kind: str, verb: str, bounds: Bounds, keys: Sequence[bytes] = ()) -> None:
    """Say on standard error if the range, or ``keys``, has data of a ``kind`` that was not ``verb`` ("counted")."""
    if call.is_in_transaction or call.cf not in (None, "default"):
        return
    brief = Call(call.client, call.session, None, call.timeout_s or PROBE_S)
    advice = f"use --data {'database' if kind == TXN else 'raw'} or --all-kinds"
    try:
        found = len(await _present(brief, kind, keys)) if keys else await count_some(brief, kind, bounds)
    except FlareDBError as error:
        why = with_timeout_option(error)
        echo(f"flaredb: not {verb}: {NOUNS[kind]}s, if there are any; looking for them failed: {why}", err=True)
        return
    if found:
        echo(f"flaredb: not {verb}: {some(found, NOUNS[kind])}; {advice}", err=True)


async def _present(call: Call, kind: str, keys: Sequence[bytes]) -> list[bytes]:
    """Those of the keys that have a value of this kind. Pre: ``call.db`` is a client."""
    if kind == PLAIN:
        return list(await call.db.get_dict(keys, timeout=call.timeout_s))
    async with call.db.snapshot(timeout=call.timeout_s) as snapshot:
        return list(await snapshot.get_dict(keys))


def _other_kind(call: Call, is_txn: bool) -> tuple[Call, str, str]:
    """For a probe of the kind that a command does not use: a call, that kind, and how a user gets at it."""
    brief = Call(call.client, call.session, None, call.timeout_s or PROBE_S)
    if not is_txn:
        return brief, TXN, f"use --data database, or set {DATA_VARIABLE}=database"
    if call.is_in_transaction:
        return brief, PLAIN, "transactions do not see raw data"
    return brief, PLAIN, "use --data raw"


def warn_of_directories(call: Call, keys: Sequence[bytes]) -> None:
    """Warn of keys that are the path of a database, if the command names none."""
    if call.session.is_database:
        return
    for path in filter(is_directory, map(os.fsdecode, keys)):
        from flaredb.client.directory.layout import MARKER

        if os.path.exists(os.path.join(path, MARKER)):
            warn(f"{path} is taken as a key; to use the database in that directory, write --db {path}")


async def report_missing(call: Call, keys: Sequence[bytes]) -> None:
    """Say on standard error that keys have no value, and which of them have one of the other kind."""
    brief, kind, advice = _other_kind(call, call.is_txn)
    elsewhere: set[bytes] = set()
    if keys and call.cf in (None, "default"):
        with contextlib.suppress(FlareDBError):  # TiKV may have no other kind
            elsewhere = set(await _present(brief, kind, keys))
    for key in keys:
        echo(f"flaredb: {readable_key(key)} has no value", err=True)
        if key in elsewhere:
            echo(f"flaredb: {readable_key(key)} exists as a {NOUNS[kind]}; {advice}", err=True)


async def report_empty(call: Call, is_txn: bool, bounds: Bounds) -> None:
    """Say on standard error if a range in which nothing was found has keys of the other kind."""
    brief, kind, advice = _other_kind(call, is_txn)
    if call.cf in (None, "default"):
        with contextlib.suppress(FlareDBError):
            if found := await count_some(brief, kind, bounds):
                echo(f"flaredb: nothing found, but the range has {some(found, NOUNS[kind])}; {advice}", err=True)
