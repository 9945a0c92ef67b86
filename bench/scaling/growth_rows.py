"""The rows of ``bench growth``, and the clients that load, read and write them."""

from __future__ import annotations

import asyncio
import random
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import grpc
from bench.harness.reporting import percentile

from flaredb.model.errors import FlareDBError

ROW_BYTES = 1024
PREFIX = b"row/"
LOADERS = 4
BATCH_ROWS = {"raw": 2000, "txn": 1000, "etcd": 128}
"""etcd takes at most 128 operations in one transaction."""

BATCH_TRIES = 10
FAILURES = (FlareDBError, grpc.RpcError)
_NOISE = random.Random(1).randbytes(16 << 20)
_ZEROS = bytes(500)


def key_of(number: int) -> bytes:
    """Consecutive numbers are scattered over the range, as hashes and UUIDs are."""
    return b"row/%020x" % (number * 0x9E3779B97F4A7C15F39D % 2**80)


def value_of(number: int) -> bytes:
    """Half of it cannot be compressed."""
    at = number * 7919 % (len(_NOISE) - 500)
    return _NOISE[at : at + 500] + _ZEROS


class Rows:
    """Operations on rows by their number. ``kind``: raw, txn (each is a transaction) or etcd."""

    def __init__(self, kind: str, db: Any) -> None:
        self.kind = kind
        self.db = db
        self.count = 0
        """Rows that are loaded."""

    async def get(self, number: int) -> None:
        """Errors: SystemExit for a wrong value."""
        if self.kind == "txn":
            found = await self.db.snapshot().get(key_of(number))
        else:
            found = await self.db.get(key_of(number))
        if found != value_of(number):
            raise SystemExit(f"row {number} has a wrong value")

    async def put(self, number: int) -> None:
        """Write the row again."""
        if self.kind == "txn":
            await self.db.run_transaction(lambda txn: txn.put(key_of(number), value_of(number)))
        else:
            await self.db.put(key_of(number), value_of(number))

    async def load(self, count: int) -> Counter[str]:
        """Add rows until there are ``count``. Returns the errors after which a batch was sent again."""
        errors = await self._in_batches(self._put_batch, self.count, count)
        self.count = count
        return errors

    async def delete_all(self) -> None:
        """Raw rows go as a range, transactional ones key by key."""
        if self.kind == "raw":
            await self.db.delete_range(prefix=PREFIX, timeout=300)
        else:
            await self._in_batches(self._delete_batch, 0, self.count)
        self.count = 0

    async def _put_batch(self, numbers: range) -> None:
        rows = {key_of(number): value_of(number) for number in numbers}
        if self.kind == "txn":
            await self.db.run_transaction(lambda txn: txn.put_many(rows), timeout=30)
        elif self.kind == "raw":
            await self.db.put_many(rows, timeout=30)
        else:
            await self.db.put_many(rows)

    async def _delete_batch(self, numbers: range) -> None:
        await self.db.run_transaction(lambda txn: txn.delete_many(map(key_of, numbers)), timeout=30)

    async def _in_batches(self, send: Callable[[range], Any], first: int, last: int) -> Counter[str]:
        size = BATCH_ROWS[self.kind]
        starts, errors = iter(range(first, last, size)), Counter[str]()

        async def work() -> None:
            for start in starts:
                for tries_left in reversed(range(BATCH_TRIES)):
                    try:
                        await send(range(start, min(start + size, last)))
                        break
                    except FAILURES as error:
                        if not tries_left:
                            raise
                        errors[type(error).__name__] += 1

        await asyncio.gather(*(work() for _ in range(LOADERS)))
        return errors


@dataclass(slots=True)
class Calls:
    """How long calls took."""

    seconds: float = 0.0
    took: list[float] = field(default_factory=list)
    errors: Counter[str] = field(default_factory=Counter)

    @property
    def per_s(self) -> float:
        """Calls that succeeded."""
        return len(self.took) / self.seconds

    def __str__(self) -> str:
        p50, p99, longest = (percentile(self.took or [0.0], at) * 1000 for at in (50, 99, 100))
        failed = f", failed {dict(self.errors)}" if self.errors else ""
        return f"{self.per_s:,.0f}/s, p50 {p50:.1f} p99 {p99:.0f} max {longest:.0f} ms{failed}"


async def call_until(rows: Rows, what: str, callers: int, wait: Callable[[], object]) -> Calls:
    """Get or put random rows until ``wait``, which runs in a thread, returns."""
    calls, operation, began = Calls(), getattr(rows, what), time.monotonic()
    waiting = asyncio.ensure_future(asyncio.to_thread(wait))

    async def work() -> None:
        while not waiting.done():
            sent = time.monotonic()
            try:
                await operation(random.randrange(rows.count))
            except FAILURES as error:
                calls.errors[f"{type(error).__name__}: {str(error)[:120]}"] += 1
            else:
                calls.took.append(time.monotonic() - sent)

    await asyncio.gather(waiting, *(work() for _ in range(callers)))
    calls.seconds = time.monotonic() - began
    return calls
