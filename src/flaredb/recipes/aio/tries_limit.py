"""A queue's ``tries_max``, which is stored so that it holds for all workers."""

from flaredb.aio import Transaction
from flaredb.client.interface import BegunWork
from flaredb.client.interface.plans import repeatable
from flaredb.recipes.aio.tasks import Db
from flaredb.recipes.job_states import versioned, without_version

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

    async def store(self) -> None:
        """Make the given limit the queue's, once. That is no part of the caller's transaction."""
        if self._is_pending:
            with BegunWork(), repeatable():
                if value := self._in_place_of(await self._db.get(self.key)):
                    await self._db.put(self.key, value, idempotent=True)
            self._is_pending = False

    def store_with(self, txn: Transaction) -> None:
        """Store it when this transaction begins to commit."""
        if self._is_pending:
            txn.join().add(self, self)

    async def prepare(self, txn: Transaction) -> None:
        """Transactions that write the key conflict. So only one that an outside write would disturb does that."""
        if not txn.join().has_covered(self.key):
            await self.store()
        elif value := self._in_place_of(await txn.get(self.key)):
            await txn.put(self.key, value)

    def _in_place_of(self, stored: bytes | None) -> bytes | None:
        return versioned(str(self._given).encode()) if stored is None or self.of(stored) != self._given else None
