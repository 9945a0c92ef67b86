"""Generated from aio/tries_limit.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

from flaredb.client.core.tickets import BegunWork
from flaredb.client.core.txn.commit.outside_writes import repeatable
from flaredb.recipes.job_states import versioned, without_version
from flaredb.recipes.threads import Db

TRIES_MAX = 5


class TriesLimit:
    """The limit that an object was given, if any, and the key that has the queue's."""

    def __init__(self, db: Db, prefix: bytes, given: int | None) -> None:
        self._db = db
        self.key = prefix + b"tries-max"
        self._given = given
        self._is_pending = given is not None

    def of(self, stored: bytes | None) -> float:
        """The limit, by the value of ``key``."""
        return (self._given or TRIES_MAX) if stored is None else float(without_version(self.key, stored))

    def store(self) -> None:
        """Make the given limit the queue's, once. That is no part of the caller's transaction."""
        if self._is_pending:
            with BegunWork(), repeatable():
                stored = self._db.get(self.key)
                if stored is None or self.of(stored) != self._given:
                    self._db.put(self.key, versioned(str(self._given).encode()), idempotent=True)
            self._is_pending = False
