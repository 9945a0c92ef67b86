"""What a cluster's upkeep needs of its transactions."""

from flaredb.client.core.txn.resolving import old_locks
from flaredb.client.txn.aio_runner import AsyncRunner
from flaredb.client.txn.cores import txn_core


async def finish_old_locks(db: AsyncRunner, max_ts: int, *, timeout: float = 20.0) -> int:
    """Commit or roll back every transaction of the cluster that began at ``max_ts`` or before, even a running one.

    Returns the number of locks removed. ``timeout``: seconds for each 1,024 locks. Errors: ClientError; some
    transactions may then be left.
    """
    return await db._run(old_locks.finish_old_locks(txn_core(db._core), max_ts, int(timeout * 1000)))


async def finish_dependent_locks(db: AsyncRunner, start: bytes, end: bytes, *, timeout: float = 20.0) -> None:
    """Commit or roll back every lock whose outcome depends on a key in [start, end), so that its rows can be replaced.

    The bounds are users' keys; empty ones are open. ``timeout`` and errors: as for finish_old_locks.
    """
    await db._run(old_locks.finish_dependent_locks(txn_core(db._core), start, end, int(timeout * 1000)))


async def finish_locks_of(db: AsyncRunner, start_ts: int, *, timeout: float = 10.0) -> int | None:
    """Roll one transaction back, even a running one; or if it is committed, finish that.

    Returns its commit timestamp, or 0; None if it holds no locks. ``timeout`` and errors: as for finish_old_locks.
    """
    return await db._run(old_locks.finish_locks_of(txn_core(db._core), start_ts, int(timeout * 1000)))
