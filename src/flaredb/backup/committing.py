"""Restores the database's keys by ordinary transactions, which a continuous backup follows like any others (ADR 91)."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from typing import Any

from flaredb.backup.cluster_rows import PATIENCE_S, RETRY_PAUSE_S, ClusterRows
from flaredb.backup.selection import Write
from flaredb.client.core.errors import ClientError, DiskFullError
from flaredb.client.core.txn.view import Expiry
from flaredb.client.database.aio_database import Database
from flaredb.client.txn.aio_transaction import Transaction
from flaredb.model.commands import TXN_CFS, TXN_HISTORY, TXN_LATEST
from flaredb.txn.rows import HEAD_BYTES, decode_key, decode_version, expiry_of, has_value, value_key

EXPIRY_BYTES = 8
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

        await _insist(lambda: self._db.run_transaction(put))


async def _insist(commit: Callable[[], Awaitable[None]]) -> None:
    deadline_s = time.monotonic() + PATIENCE_S
    while True:
        try:
            return await commit()
        except ClientError as error:
            may_pass = error.retryable or error.undetermined or isinstance(error, DiskFullError)
            if not may_pass or time.monotonic() > deadline_s:
                raise
        await asyncio.sleep(RETRY_PAUSE_S)
