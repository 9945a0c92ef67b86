"""Spares a store the calls that it would refuse, because a refusal costs it nearly as much as a get.

docs/internals/admission.md has the rule, which is known as adaptive throttling.
"""

from collections.abc import Callable

OFFERS_PER_ADMISSION = 2
"""A store gets so many calls for each that it admits, so it still has a choice, and never runs out of work."""

MEMORY_CALLS = 32
"""The share that is admitted is a moving average over about so many calls."""

AGAIN_MS, FORGOTTEN_MS = 1_000, 2_000
"""A call is offered again after the first time. A flood is over if the store has refused nothing for the second."""


class Thinning[T]:
    """The first requests of one client for one store that holds new work back."""

    def __init__(self, send: Callable[[T, Thinning[T]], None]) -> None:
        self._send = send
        self._admitted_share, self._credit = 1.0, 0.0
        self._under_way = self._refused_ms = 0
        self.spared: dict[T, int] = {}
        """With the moment at which each is offered again. The newest is last."""

    def offer(self, request: T, now_ms: int) -> None:
        """Send a request, or keep it. One is always under way, so that the client learns when the flood ends."""
        if now_ms >= self._refused_ms + FORGOTTEN_MS:
            self._admitted_share = 1
        self._credit += min(OFFERS_PER_ADMISSION * self._admitted_share, 1)
        if self._credit >= 1 or not self._under_way:
            self._credit, self._under_way = max(self._credit - 1, 0), self._under_way + 1
            self._send(request, self)
        else:
            self.spared[request] = now_ms + AGAIN_MS
            self._count(False)

    def note_answered(self, is_admitted: bool, now_ms: int) -> None:
        """Note the outcome of a request that was sent."""
        self._under_way -= 1
        self._count(is_admitted)
        if not is_admitted:
            self._refused_ms = now_ms

    def _count(self, is_admitted: bool) -> None:
        self._admitted_share += (is_admitted - self._admitted_share) / MEMORY_CALLS

    def tick(self, now_ms: int) -> bool:
        """Offer again those that have waited for long enough. False if it has nothing left to remember."""
        for request, again_ms in reversed(self.spared.copy().items()):
            if again_ms <= now_ms or not self._under_way:
                del self.spared[request]
                self.offer(request, now_ms)
        return bool(self._under_way) or now_ms < self._refused_ms + FORGOTTEN_MS
