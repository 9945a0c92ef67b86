"""Single calls on a database or a raw client that have no public form. Recipes are built on them."""

import time
from collections.abc import Callable

from flaredb.client.core.steps import AskTimestamp, Plan
from flaredb.client.core.txn import single_calls
from flaredb.client.core.txn.commit import outside_writes
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.database.aio_database import Database
from flaredb.client.raw.aio_calls import AsyncCalls
from flaredb.client.txn.cores import txn_core
from flaredb.model.timestamps import first_timestamp
from flaredb.txn.clauses import Take

__all__ = [
    "AsyncCalls",
    "check_write",
    "count_wait",
    "read_once",
    "run_optimistic",
    "take_first",
    "timestamp_or_clock",
]


def check_write(db: Database) -> None:
    """Call it before a write that commits alone. Errors: RuntimeError in a function that may run again."""
    outside_writes.check_write(db._client._core)


async def read_once[T](db: Database, reads: Callable[[TxnOperations], Plan[T]]) -> T:
    """Make reads at one timestamp. As one plan, they cost a synchronous caller only one change of thread."""
    return await db._run(single_calls.once(db._operations.core(), reads, None), None)


async def run_optimistic[T](db: Database, work: Callable[[TxnOperations], Plan[T]]) -> T:
    """Run a plan as a transaction, again after each conflict. No attempt waits for locks of its own."""
    return await db._run(single_calls.repeated(db._operations.core(), work, None, then_locks=False))


async def take_first(db: Database, make: Callable[[int], tuple[bytes, Take]]) -> bytes | None:
    """Let a region's leader choose and take an entry of a queue; see single_calls.take_first."""
    return await db._run(single_calls.take_first(db._operations.core(), make, None), None)


async def count_wait(db: Database, key: bytes, waited_s: float) -> None:
    """Have a wait for a key counted as contention, which stores cannot tell from a watch."""
    core = db._operations.core()

    def count() -> Plan[None]:
        yield from ()  # a plan, because only the driver's thread may count
        core.count_wait(key, core.now_ms() - round(waited_s * 1000))

    await db._run(count())


async def timestamp_or_clock(client: AsyncCalls, wait_ms: int) -> int:
    """A new timestamp of PD, or one from this machine's clock if PD does not respond in ``wait_ms``."""

    def ask() -> Plan[int]:
        ts = yield AskTimestamp(txn_core(client._core).now_ms() + wait_ms)
        return ts if type(ts) is int else first_timestamp(time.time_ns() // 1_000)

    return await client._run(ask())
