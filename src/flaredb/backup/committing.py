"""Restores the database's keys by ordinary transactions, which a continuous backup follows like any others.

See docs/design/backups.md#restores.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from typing import Any

from flaredb.backup.cluster_rows import PATIENCE_S, RETRY_PAUSE_S, ClusterRows
from flaredb.backup.selection import Write
from flaredb.client.core.errors import ClientError, DiskFullError
from flaredb.client.core.txn.state.read_view import Expiry
from flaredb.client.database.aio_database import Database
from flaredb.client.txn.aio_transaction import Transaction
from flaredb.model.commands import TXN_CFS, TXN_HISTORY, TXN_LATEST
from flaredb.model.pages import size_of_rows
from flaredb.txn.rows import HEAD_BYTES, decode_key, decode_version, expiry_of, has_value, value_key
from flaredb.txn.times import upload_ms

EXPIRY_BYTES = 8
TRANSFERS = 4
"""A commit has the time to be uploaded and then replicated, each time beside another one."""

COMMIT_KEYS = 1_000
"""Commits stay short, because the continuous backup of all other keys waits for their locks."""


class Committer:
    """Errors of all methods: FlareDBError if the cluster refuses, or fails for long."""

    def __init__(self, db: Database, rows: ClusterRows) -> None:
        self._db, self._rows = db, rows

    async def delete(self, start: bytes, end: bytes) -> None:
        """Delete the database's keys of [start, end). Pre: there is a bound."""
        await _insist(lambda: self._db.delete_range(start or None, end or None))

    async def write(self, rows: Write, now_ts: int) -> None:
        """Write raw rows as they are, and of the others what a reader sees at ``now_ts``. Pre: the keys are whole."""
        history = {key: value for cf, key, value in rows if cf == TXN_HISTORY}
        live = [(key, latest) for cf, key, latest in rows if cf == TXN_LATEST and has_value(latest, now_ts)]
        await self._rows.write([row for row in rows if row[0] not in TXN_CFS])
        for at in range(0, len(live), COMMIT_KEYS):
            await self._commit(live[at : at + COMMIT_KEYS], history)

    async def _commit(self, live: list[tuple[bytes, bytes]], history: dict[bytes, bytes]) -> None:
        by_expiry: dict[int, dict[bytes, bytes]] = defaultdict(dict)
        for key, latest in live:
            expires_ms = expiry_of(latest)
            short = latest[HEAD_BYTES + EXPIRY_BYTES * bool(expires_ms) :]
            value = short or history.get(value_key(key, decode_version(latest).start_ts), b"")
            by_expiry[expires_ms][decode_key(key)] = value

        async def put(txn: Transaction) -> None:
            for expires_ms, pairs in by_expiry.items():
                ttl: Any = Expiry(expires_ms, is_from_commit=False) if expires_ms else None
                await txn.put_many(pairs, ttl=ttl)

        size_bytes = sum(size_of_rows(pairs.items()) for pairs in by_expiry.values())
        timeout_s = PATIENCE_S + TRANSFERS * upload_ms(size_bytes) / 1_000
        await _insist(lambda: self._db.run_transaction(put, timeout=timeout_s))


async def _insist(commit: Callable[[], Awaitable[None]]) -> None:
    deadline_s = 0.0
    while True:
        try:
            return await commit()
        except ClientError as error:
            deadline_s = deadline_s or time.monotonic() + PATIENCE_S
            may_pass = error.retryable or error.undetermined or isinstance(error, DiskFullError)
            if not may_pass or time.monotonic() > deadline_s:
                raise
        await asyncio.sleep(RETRY_PAUSE_S)
