"""Makes room for a restore: checks that a range is empty for readers and takes data, and deletes what it holds."""

import asyncio
import os
import sys
from collections.abc import Sequence
from contextlib import suppress

from flaredb.backup.cluster_rows import PATIENCE_S, ClusterRows
from flaredb.client.core.errors import LimitError, RequestRefusedError
from flaredb.client.core.limits import ClientOptions
from flaredb.client.database.aio_database import Database
from flaredb.client.raw.aio_client import Client
from flaredb.client.txn.upkeep import finish_dependent_locks
from flaredb.model.commands import TXN_CFS, TXN_LOCK
from flaredb.model.keys import rows_range
from flaredb.rpc.pd import PdClient
from flaredb.txn.commands import Op
from flaredb.txn.read_leases import last_ts_of
from flaredb.txn.rows import decode_lock
from flaredb.txn.times import is_expired

PAGE_LOCKS = 256
POLL_S = 0.05


async def family_with_rows(rows: ClusterRows, families: Sequence[int], start: bytes, end: bytes) -> int | None:
    """The first column family that has a row of the users' keys [start, end). Expired values do not count."""
    for cf in families:
        async for _ in rows.scan(cf, *rows_range(cf, start, end)):
            return cf
    return None


async def has_txn_values(rows: ClusterRows, start: bytes, end: bytes) -> bool:
    """True if a transaction would read a value in [start, end), or is writing one. Old versions do not count."""
    if await family_with_rows(rows, TXN_CFS, start, end) is None:
        return False
    now_ts = await rows.pd.min_ts()
    async for _, value in rows.scan(TXN_LOCK, *rows_range(TXN_LOCK, start, end), PAGE_LOCKS):
        lock = decode_lock(value)
        if lock.op == Op.PUT and not is_expired(lock.start_ts, lock.ttl, now_ts):
            return True
    async with await client_of(rows.pd) as client, Database(client).snapshot() as snapshot:
        async for _ in snapshot.scan(start or None, end or None, limit=1):
            return True
    return False


async def check_takes_data(rows: ClusterRows, start: bytes, end: bytes) -> None:
    """Ask each region of [start, end) for a swap that cannot succeed: it changes nothing, but counts as new data.

    Errors: DiskFullError. A region that refuses the request itself, for example for lack of rights, passes.
    """
    async with await client_of(rows.pd) as db:
        async for key in rows.first_keys(start, rows_range(TXN_LOCK, start, end)[1]):
            with suppress(LimitError, RequestRefusedError):
                await db.compare_and_swap(key or b"\x00", os.urandom(32), b"-")


async def delete_txn_rows(rows: ClusterRows, start: bytes, end: bytes) -> None:
    """Delete all versions and locks of [start, end), after finishing the transactions that its records decide.

    Returns once the read leases among these locks have ended: until then, their holders rely on the deleted values.
    """
    async with await client_of(rows.pd) as db:
        await finish_dependent_locks(db, start, end, timeout=PATIENCE_S)
        await rows.delete(TXN_CFS, *rows_range(TXN_LOCK, start, end))
    last_ts = last_ts_of(await rows.pd.min_ts())
    while await rows.pd.min_ts() <= last_ts:
        await asyncio.sleep(POLL_S)


async def client_of(pd: PdClient) -> Client:
    """A patient client of the same cluster, with the same certificate."""
    await pd.min_ts()  # finds PD's current leader
    files = pd.tls.files
    options = ClientOptions(write_size_bytes_max=sys.maxsize)  # the stores may allow more than the default
    return Client(await pd.leader(), ca=files.ca, cert=files.cert, key=files.key, timeout=PATIENCE_S, options=options)
