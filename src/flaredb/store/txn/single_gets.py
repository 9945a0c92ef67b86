"""A database's single gets, which save the round trip to PD: they read the newest value, without a timestamp (ADR 53).

So they cannot raise ``max_ts``, and a commit that chooses its own timestamp could choose one before such a get, even
below commits that had ended before the get began. The store therefore remembers their keys. A commit of one of these
waits for a timestamp that PD has given since. A get whose key is locked or latched is refused, and takes a timestamp.
"""

from __future__ import annotations

from collections.abc import Iterable

from flaredb.store.txn.pd_time import TimestampRequests
from flaredb.txn.answers import ConflictReason, GetAnswer, WriteConflict
from flaredb.txn.commands import MAX_TS

KEYS_BEFORE_ASKING = 1_024
"""With so many keys PD is asked anyway, so that they can be forgotten."""

KEYS_MAX = 16_384
"""While PD does not answer, further gets are refused."""


class SingleGets:
    """The keys that were read without a timestamp, each with the number of the request to PD that makes up for it."""

    __slots__ = ("_keys", "_pd_time")

    def __init__(self, pd_time: TimestampRequests) -> None:
        self._pd_time = pd_time
        self._keys: dict[bytes, int] = {}

    def note(self, key: bytes) -> None:
        """Remember a get."""
        self._keys[key] = self._pd_time.next_number
        if len(self._keys) >= KEYS_BEFORE_ASKING:
            self._pd_time.request()

    @property
    def is_full(self) -> bool:
        """True if no more gets can be remembered."""
        return len(self._keys) >= KEYS_MAX

    def has_any(self, keys: Iterable[bytes]) -> bool:
        """True if ``max_ts`` may be below a get of one of these keys."""
        return not self._keys.keys().isdisjoint(keys)

    def drop_answered(self) -> None:
        """Forget the gets that ``max_ts`` now covers."""
        self._keys = {key: number for key, number in self._keys.items() if not self._pd_time.answered(number)}


def refuse_get(key: bytes) -> GetAnswer:
    """The answer that makes the client read with a timestamp."""
    return GetAnswer(error=WriteConflict(MAX_TS, 0, 0, key, b"", ConflictReason.RC_CHECK_TS))
