"""Watches of one range that take turns, as the waiting workers of a queue do (docs/design/tables.md#recipes).

It is enough that one of them is up to date, and that is the newest. If it is woken and nobody takes its place, it may
be dead or frozen, so ever more of the others are woken.
"""

from typing import NamedTuple

from flaredb.model.commands import Request

PATIENCE_TICKS = 5
"""How long a woken watch has to come back, or to cause another change."""


class Turn(NamedTuple):
    """A request that waits."""

    request: Request
    stamp: int
    alarm_ms: int
    """When it wants to be woken, if it is the newest then."""

    due_ms: int
    """When it is answered in any case."""


class Turns:
    """The requests that wait for one feed. Methods return those that wait no longer."""

    __slots__ = ("_late_ticks", "waiting")

    def __init__(self) -> None:
        self.waiting: list[Turn] = []
        self._late_ticks = 0
        """For how long the newest has been out of date."""

    def add(self, turn: Turn) -> None:
        """Pre: it has the feed's stamp."""
        self.waiting.append(turn)
        self._late_ticks = 0

    def wake(self, count: int) -> list[Request]:
        """The newest ones."""
        return [self.waiting.pop().request for _ in range(min(count, len(self.waiting)))]

    def tick(self, stamp: int, now_ms: int) -> list[Request]:
        """Those whose turn has come by the clock. ``stamp`` is the feed's."""
        woken = [turn.request for turn in self.waiting if turn.due_ms <= now_ms]
        if woken:
            self.waiting = [turn for turn in self.waiting if turn.due_ms > now_ms]
        if not self.waiting or (self.waiting[-1].stamp == stamp and now_ms < self.waiting[-1].alarm_ms):
            return woken
        rounds, rest = divmod(self._late_ticks, PATIENCE_TICKS)
        self._late_ticks += 1
        is_early = not rounds and self.waiting[-1].stamp != stamp
        return woken if rest or is_early else woken + self.wake(1 << max(0, rounds - 1))
