"""The two kinds of data, plain and transactional: which of them a command works on, and what it leaves out."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any

import click

from flaredb.cli.kv.calls import Bounds, Call
from flaredb.cli.terminal import echo
from flaredb.model.errors import FlareDBError

PLAIN = "plain"
TXN = "txn"
NOUNS = {PLAIN: "plain key", TXN: "transactional key"}

COUNTED_MAX = 10_000
"""For a question or a note, keys are counted up to this number; beyond it the text says "more than"."""

LOOK_S = 2.0
"""Default deadline of a look at the other kind, which locks can delay."""


def kind_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options --txn and --all-kinds to a data command, which gets them as ``kinds``."""

    @click.option("--txn", "is_txn", is_flag=True, help="use the data of transactions, which is separate")
    @click.option("--all-kinds", is_flag=True, help="use both plain and transactional data")
    @functools.wraps(function)
    def checked(call: Call, is_txn: bool, all_kinds: bool, **options: Any) -> Any:
        is_txn = is_txn or call.is_in_transaction
        if is_txn and all_kinds:
            raise click.UsageError("--all-kinds cannot be combined with --txn, or used in a transaction")
        if is_txn or all_kinds:
            check_no_family(call.cf)
        return function(call, kinds=(PLAIN, TXN) if all_kinds else (TXN,) if is_txn else (PLAIN,), **options)

    return checked


def check_no_family(cf: str | None) -> None:
    """Errors: UsageError if a column family is named for transactional data."""
    if cf is not None:
        raise click.UsageError("transactions have data of their own, without column families: leave --cf out")


@contextlib.asynccontextmanager
async def scanning(call: Call, kind: str, bounds: Bounds, **wanted: Any) -> AsyncIterator[AsyncIterator[Any]]:
    """A scan of one kind. Transactional rows are all of one moment."""
    if kind == PLAIN or call.is_in_transaction:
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
    brief = Call(call.db, call.session, None, call.timeout_s or LOOK_S)
    advice = "use --txn or --all-kinds" if kind == TXN else "use --all-kinds"
    try:
        if keys:
            async with call.db.snapshot(timeout=brief.timeout_s) as snapshot:
                found = len(await snapshot.get_dict(keys))
        else:
            found = await count_some(brief, kind, bounds)
    except FlareDBError as error:
        echo(f"flaredb: not {verb}: {NOUNS[kind]}s, if there are any; looking for them failed: {error}", err=True)
        return
    if found:
        echo(f"flaredb: not {verb}: {some(found, NOUNS[kind])}; {advice}", err=True)
