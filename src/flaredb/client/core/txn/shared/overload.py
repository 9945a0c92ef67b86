"""What a client knows of overload: whether new work needs admission, and where its cluster is behind (ADR 109)."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from flaredb.model.load_control import LONG_MEMORY_MS

CALM_MS = 1_000
"""A client that uses a store which is behind gets a sign more often than this, and so does one whose calls wait."""

LONG_QUEUES_MAX = 1_024


class Overload:
    """Whether new work must ask for admission (admission/permits.py). The program's threads read this."""

    def __init__(self, is_new: bool = False) -> None:
        self.is_new = is_new
        """No store has responded yet, so any of them may be behind."""
        self.admits_until_ms = int(is_new)
        """Until when new work needs a permit; 0: it needs none, which a call can tell without reading the clock."""
        self.waits_early = False
        """Calls wait for the client's own loop, so a transaction does so before its function runs."""

    def note_sign(self, now_ms: int) -> None:
        """Note a sign of overload."""
        self.admits_until_ms = now_ms + LONG_MEMORY_MS

    def is_calm(self, now_ms: int) -> bool:
        """True if no call waits for its admission, and no store has lately been behind."""
        return now_ms >= self.admits_until_ms - LONG_MEMORY_MS + CALM_MS

    def needs_admission(self, now_ms: int) -> bool:
        """True if the last sign of overload still counts."""
        if now_ms < self.admits_until_ms or self.is_new:
            return True
        self.admits_until_ms = 0
        return False

    def note_response(self) -> None:
        """Note that a call has got past the queue of a store."""
        self.is_new = False

    def note_queue(self, has_waiters: bool) -> None:
        """Note whether calls wait for the client's own loop."""
        self.waits_early = has_waiters


class LongQueues:
    """The keys whose locks have lately had a long queue. The client lines up for those (admission/rows.py)."""

    def __init__(self) -> None:
        self._until_ms: dict[bytes, int] = {}

    def note(self, key: bytes, now_ms: int) -> None:
        """Let a key count as overloaded for LONG_MEMORY_MS."""
        if len(self._until_ms) >= LONG_QUEUES_MAX:
            self._until_ms.clear()
        self._until_ms[key] = now_ms + LONG_MEMORY_MS

    def first_among(self, keys: Iterable[bytes], now_ms: int) -> bytes | None:
        """The lowest of the keys that counts as overloaded."""
        return min((key for key in self._until_ms.keys() & keys if now_ms < self._until_ms[key]), default=None)


class StoreBacklog:
    """How far the stores are behind, and the work of this client that is held back or limited for that reason."""

    def __init__(self) -> None:
        self.delay_ms: Callable[[], int] = lambda: 0
        """Returns how far the slowest store says it is behind."""
        self.waiting_prewrites: set[int] = set()
        """The start_ts of commits whose first prewrite may wait at a store. They have no locks to keep alive."""
        self.settling = 0
        """How many failed commits are being cleaned up (commit/protocol.py)."""

    def follow(self, delay_ms: Callable[[], int]) -> None:
        """Take the delay from a driver's connections."""
        self.delay_ms = delay_ms

    def begin_prewrite(self, start_ts: int) -> None:
        """Note that a commit's first prewrite is sent, and that its store may let it wait."""
        self.waiting_prewrites.add(start_ts)

    def end_prewrite(self, start_ts: int) -> None:
        """Note that this request has ended."""
        self.waiting_prewrites.discard(start_ts)

    def begin_settling(self) -> None:
        """Note that the clean-up of a failed commit begins."""
        self.settling += 1

    def end_settling(self) -> None:
        """Note that it has ended."""
        self.settling -= 1
