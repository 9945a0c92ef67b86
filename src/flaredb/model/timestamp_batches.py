"""How callers share requests for timestamps, in a client and in a store that is their proxy (docs/design/pd.md)."""

from collections.abc import Callable
from typing import Any

BATCH_MAX = 10_000
"""Most timestamps in one request."""

Callback = Callable[[Any], None]
_Caller = tuple[Callback, int, float]
"""What takes the outcome, the number of timestamps, and the deadline."""


class TimestampBatches:
    """One request is under way at a time, and serves those who were waiting when it was sent.

    Invariants: a caller's timestamps were issued after it asked, so they are above all that it can know of; no two
    callers get the same one. Timestamps that are left over are never used.
    """

    def __init__(self) -> None:
        self.waiting: list[_Caller] = []
        self._asked: list[_Caller] = []
        self.count = 0
        """How many timestamps the request under way asks for; 0: there is none."""
        self.number = 1
        """The number of the request under way, or else of the next."""

    def add(self, callback: Callback, count: int, due: float) -> None:
        """``callback`` will get the last of ``count`` consecutive timestamps. Pre: ``0 < count <= BATCH_MAX``."""
        self.waiting.append((callback, count, due))

    def begin(self) -> int:
        """Begin a request for ``count`` timestamps. Returns how many callers it serves. Pre: none is under way."""
        callers = 0
        for _, count, _ in self.waiting:
            if self.count + count > BATCH_MAX:
                break
            self.count += count
            callers += 1
        self._asked, self.waiting = self.waiting[:callers], self.waiting[callers:]
        return callers

    def finish(self, last_ts: int) -> None:
        """Distribute the response, which has the last of the request's timestamps."""
        ts = last_ts - self.count
        asked, self._asked, self.count, self.number = self._asked, [], 0, self.number + 1
        for callback, count, _ in asked:
            ts += count
            callback(ts)

    def take_due(self, now: float) -> list[Callback]:
        """Remove the callers whose deadline has passed."""
        late = [callback for callback, _, due in (*self._asked, *self.waiting) if due <= now]
        if late:
            self._asked = [caller for caller in self._asked if caller[2] > now]
            self.waiting = [caller for caller in self.waiting if caller[2] > now]
        return late

    def fail(self, failure: object) -> None:
        """Abandon the request, and give all callers this outcome. Pre: its response can no longer arrive."""
        callers, self._asked, self.waiting, self.count = [*self._asked, *self.waiting], [], [], 0
        for callback, _, _ in callers:
            callback(failure)
