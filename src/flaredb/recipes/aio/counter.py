"""A counter that any number of processes change at the same time."""

from __future__ import annotations

from flaredb.codecs import Codec
from flaredb.errors import NotSupportedError
from flaredb.recipes.aio.calls import DbOrView, Key, Txn, locate, transaction_of

_NUMBERS: Codec[bytes, int] = Codec(bytes, bytes, lambda number: b"%d" % number, lambda data: int(data or 0))


class Counter:
    """An integer of 64 bits in ``key``."""

    def __init__(self, db: DbOrView, key: Key) -> None:
        self._db, self._key = locate(db, key, "the key")

    @property
    async def value(self) -> int:
        """The present number."""
        return int(await self._db.get(self._key) or 0)

    async def add(self, by: int = 1, *, txn: Txn | None = None) -> int:
        """Add ``by``, as a part of ``txn`` if given, and return the sum. After an UndeterminedError it may count."""
        if txn is None:
            return await self._db.increment(self._key, by, idempotent=False)
        return await transaction_of(self._db, txn).increment(self._key, by)

    async def reset(self) -> int:
        """Begin again at 0. Returns the number before; no change is lost between two resets."""
        numbers = self._db.view(b"", _NUMBERS)  # it leaves a value that is no number
        try:
            return await numbers.get_and_delete(self._key) or 0
        except NotSupportedError:  # TiKV
            return await numbers.get_and_set(self._key, 0) or 0
