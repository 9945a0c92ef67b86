"""Generated from recipes/aio/counter.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

from flaredb._sync.recipes.calls import DbOrView, Key, Txn, locate, transaction_of
from flaredb.codecs import Codec
from flaredb.errors import NotSupportedError

_NUMBERS: Codec[bytes, int] = Codec(bytes, bytes, lambda number: b"%d" % number, lambda data: int(data or 0))


class Counter:
    """A signed 64-bit counter, stored in ``key``."""

    def __init__(self, db: DbOrView, key: Key) -> None:
        self._db, self._key = locate(db, key, "the key")

    @property
    def value(self) -> int:
        """The current value."""
        return int(self._db.get(self._key) or 0)

    def add(self, by: int = 1, *, txn: Txn | None = None) -> int:
        """Add ``by``, as a part of ``txn`` if given, and return the sum.

        After an UndeterminedError, the addition may or may not have been applied.
        """
        if txn is None:
            return self._db.increment(self._key, by, idempotent=False)
        return transaction_of(self._db, txn).increment(self._key, by)

    def reset(self) -> int:
        """Reset the counter to 0, and return its previous value; no change is lost between two resets."""
        numbers = self._db.view(b"", _NUMBERS)  # it leaves a value that is no number
        try:
            return numbers.get_and_delete(self._key) or 0
        except NotSupportedError:  # TiKV
            return numbers.get_and_set(self._key, 0) or 0
