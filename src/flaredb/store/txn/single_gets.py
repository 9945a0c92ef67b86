"""A database's single gets, which save the round trip to PD: they read the newest value, without a timestamp (ADR 53).

So they cannot raise ``max_ts``, and a commit that chooses its own timestamp could choose one before such a get, even
below commits that had ended before the get began. The store therefore remembers their keys. A commit of one of these
waits for a timestamp that PD has given since. A get whose key is locked or latched is refused, and takes a timestamp.
"""

from __future__ import annotations

from collections.abc import Iterable

from flaredb.model.ids import RegionId
from flaredb.store.messages import AskTimestamp
from flaredb.store.txn.expiring import Expiring
from flaredb.txn.answers import ConflictReason, GetAnswer, WriteConflict
from flaredb.txn.commands import MAX_TS

KEYS_BEFORE_ASKING = 1_024
"""With so many keys PD is asked anyway, so that they can be forgotten."""

KEYS_MAX = 16_384
"""While PD does not answer, further gets are refused."""


class SingleGets:
    """The keys that were read without a timestamp, each with the number of the question to PD that makes up for it."""

    __slots__ = ("_keys", "_questions", "waiting")

    def __init__(self, questions: Expiring) -> None:
        self._questions = questions
        self._keys: dict[bytes, int] = {}
        self.waiting: dict[RegionId, None] = {}
        """Regions with commits that wait for PD's answer."""

    def note(self, key: bytes, now_ms: int) -> AskTimestamp | None:
        """Remember a get. Returns a question if it is to be sent."""
        self._keys[key] = self._questions.next_question
        return self._questions.ask(now_ms) if len(self._keys) >= KEYS_BEFORE_ASKING else None

    @property
    def is_full(self) -> bool:
        """True if no more gets can be remembered."""
        return len(self._keys) >= KEYS_MAX

    def has_any(self, keys: Iterable[bytes]) -> bool:
        """True if ``max_ts`` may be below a get of one of these keys."""
        return not self._keys.keys().isdisjoint(keys)

    def await_answer(self, region_id: RegionId, now_ms: int) -> AskTimestamp | None:
        """Note that a commit of the region waits. Returns a question if it is to be sent."""
        self.waiting[region_id] = None
        return self._questions.ask(now_ms)

    def take_answer(self, question: int) -> list[RegionId]:
        """Forget the gets from before a question that ``max_ts`` now covers. Returns the regions that have waited."""
        self._keys = {key: needed for key, needed in self._keys.items() if needed > question}
        waiting, self.waiting = self.waiting, {}
        return list(waiting)


def refuse_get(key: bytes) -> GetAnswer:
    """The answer that makes the client read with a timestamp."""
    return GetAnswer(error=WriteConflict(MAX_TS, 0, 0, key, b"", ConflictReason.RC_CHECK_TS))
