"""The two rules of admission (docs/internals/admission.md).

A Throttle says how many calls may begin in a store. A WaitQueue says who is next, there and in a client.
All times are in milliseconds.
"""

import math
from bisect import bisect_left, insort
from itertools import islice, takewhile
from operator import attrgetter
from typing import NamedTuple

ROUND_MS_MIN, ROUND_MS_FLOOD, ROUND_MS_MAX = 40, 100, 200
"""Targets for a round of an event loop. Shorter ones batch too little, and longer ones would cause elections."""

GROWTH, SHRINKAGE = 0.1, 2
"""The places that each admitted call adds to a round, and that each lost one takes. One in twenty may be lost."""

BURST_MS, RELAPSE_MS = 5_000, 60_000
"""For the first time after a collapse, a limit leaves room for the usual load. It may be that of a mere burst, and a
lower limit would keep a program that fits failing. Within the second time, another collapse gets no such room."""

MEMORY_MS = 1_000
"""Costs are averages over this time."""

GAIN_MIN = 1 / 8
"""However long the rounds are, calls begin at this part of the rate at which they are served."""

SCANNED_ROWS_MAX = 256
"""A range counts as no more rows than this, because a scan's limit is often far above the rows that it finds."""

FEW_HURRIED, ALIKE = 7, 1.5
"""If so few waiters are more hurried than the rest, they fit, and the oldest of them counts as the newest. Otherwise
each would be passed by the next. Their times differ by less than the second factor."""

RESPONSE_MS = 50
"""The time that a waiter keeps for its response, or a tenth of its time if that is less."""


class Throttle:
    """Admits calls at a rate that keeps the rounds at a target, which is generous until calls are lost."""

    def __init__(self) -> None:
        self.target_ms: float = ROUND_MS_MAX
        """For how long a round of the event loop may run admitted calls."""
        self.is_at_rest = True
        """No loss counts any more."""
        self.least_ms: float = ROUND_MS_MIN
        """The target falls no further."""
        self.credit = math.inf
        """How many calls may begin now."""
        self._calls = self._busy_ms = 0.0
        """Within MEMORY_MS: the calls that have begun, and the time that the loop has spent on admitted calls."""

    def note_losses(self, calls: float, places: float) -> None:
        """Lower the target, at which a round has so many places, because the work of so many calls was in vain."""
        self._scale(-SHRINKAGE * calls / places)

    def note_calm(self, passed_ms: float) -> None:
        """Raise the target, because the loop has kept up for so long."""
        self._scale(passed_ms / MEMORY_MS)

    def note_admitted(self, admitted: int, refused: list[bool], places: float) -> None:
        """Raise the target again. Refusals stop that at ROUND_MS_FLOOD, or at once if their calls have no slack."""
        if not self.is_at_rest:
            admitted -= len(refused) if self.target_ms > ROUND_MS_FLOOD else sum(refused)
            self._scale(GROWTH * admitted / places)

    def _scale(self, exponent: float) -> None:
        self.target_ms = min(max(self.target_ms * math.exp(min(exponent, 10)), self.least_ms), ROUND_MS_MAX)
        self.is_at_rest = self.target_ms == ROUND_MS_MAX

    def earn(self, passed_ms: float, busy_ms: float, calls: int, fullness: float, places: float) -> None:
        """Add credit for some time in which so many calls have begun. ``fullness``: the last round ÷ its target.

        A call costs what the last ones have cost in all, because most of its work comes after its first request.
        """
        kept = math.exp(-passed_ms / MEMORY_MS)
        self._calls, self._busy_ms = kept * self._calls + calls, kept * self._busy_ms + busy_ms
        earned = passed_ms * max(2 - fullness, GAIN_MIN) * (self._calls + 1) / (self._busy_ms + 1)
        self.credit = min(self.credit + earned, places)


class Waiter[T](NamedTuple):
    """A call's first request in a queue."""

    gives_way_ms: float
    """After this moment, the rest of its call would probably not fit into its time."""
    number: int
    ends_ms: float
    left_ms: int
    age_rank: float
    """Lowest for the newest. Less time counts as newer, because it may be what is left of a longer job."""
    item: T


_AGE_RANK = attrgetter("age_rank", "number")


class WaitQueue[T]:
    """Waiters go by their deadlines. That serves a load which fits, but it would serve a flood just too late.

    So for each call that ends in vain, one of the newest goes first: in turn the one with the least time, and the one
    with the most. A flood therefore shuts out neither callers who are more hurried, nor those who are more patient.
    With more than one, the others would wait longer after each failure, and workers that fit could fail for ever.
    """

    def __init__(self) -> None:
        self._by_deadline: list[Waiter[T]] = []
        self._by_age: list[Waiter[T]] = []
        self._joined = self._newest_taken = self._owed_to_newest = 0
        self._chosen = 0
        """The calls that have left a standing queue, and whose loss has not been noted."""
        self._refused: list[bool] = []

    def __len__(self) -> int:
        return len(self._by_deadline)

    def join(self, item: T, now_ms: float, left_ms: int, reserve_ms: int) -> Waiter[T]:
        """Add a waiter that has ``left_ms``. The rest of its call needs ``reserve_ms`` of that."""
        self._joined += 1
        ends_ms = now_ms + left_ms - min(left_ms / 10, RESPONSE_MS)
        waiter = Waiter(ends_ms - reserve_ms, self._joined, ends_ms, left_ms, left_ms - now_ms, item)
        insort(self._by_deadline, waiter)
        insort(self._by_age, waiter, key=_AGE_RANK)
        return waiter

    def take_next(self, served_ms: float) -> Waiter[T]:
        """Remove the waiter that is to be served by that moment. Pre: there is one."""
        self._chosen = self._chosen + 1 if len(self) > 1 else 0
        if self._owed_to_newest:
            self._owed_to_newest -= 1
            self._newest_taken += 1
            return self.remove(self._newest(served_ms) if self._newest_taken % 2 else self._by_deadline[-1])
        return self.remove(self._by_deadline[min(self._given_way(served_ms), len(self) - 1)])

    def _newest(self, served_ms: float) -> Waiter[T]:
        """Those that have given way go last here too, such as a flood's calls that are offered a second time."""
        if self._by_deadline[-1].gives_way_ms < served_ms:
            return self._by_age[0]
        first, *others = islice((each for each in self._by_age if each.gives_way_ms >= served_ms), FEW_HURRIED + 1)
        hurried = list(takewhile(lambda each: each.left_ms < ALIKE * first.left_ms, others))
        return hurried[-1] if 0 < len(hurried) < len(others) else first

    def overdue(self, now_ms: float, takes_ms: float) -> list[Waiter[T]]:
        """The waiters whose deadline cannot be met if a response takes so long, or a quarter of their time."""
        late = self._by_deadline[: self._given_way(now_ms + takes_ms)]
        return [each for each in late if each.ends_ms < now_ms + min(takes_ms, each.left_ms / 4)]

    def drop(self, waiter: Waiter[T], now_ms: float, has_left: bool) -> None:
        """Remove one that has waited in vain. If its caller ``has_left``, it had less time than it has stated."""
        self._owed_to_newest += 1
        if (reserve_ms := waiter.ends_ms - waiter.gives_way_ms) or has_left:
            self._refused.append(reserve_ms > 0.75 * (waiter.left_ms - max(waiter.ends_ms - now_ms, 0) * has_left))
        self.remove(waiter)

    def take_refused(self) -> list[bool]:
        """For each that was dropped since the last call, except blocks: whether its call needs most of its time."""
        refused, self._refused = self._refused, []
        return refused

    def note_losses(self, calls: int) -> None:
        """Note that so many admitted calls were lost. Only those that have waited speak against the order."""
        calls = min(calls, self._chosen)
        self._chosen -= calls
        self.note_spared(calls)

    def note_spared(self, calls: int) -> None:
        """Note that so many calls have ended in vain without being sent."""
        self._owed_to_newest = min(self._owed_to_newest + calls, len(self))

    def _given_way(self, at_ms: float) -> int:
        return bisect_left(self._by_deadline, (at_ms,))

    def remove(self, waiter: Waiter[T]) -> Waiter[T]:
        """Remove and return a waiter that is to be served."""
        del self._by_deadline[bisect_left(self._by_deadline, waiter[:2])]
        del self._by_age[bisect_left(self._by_age, _AGE_RANK(waiter), key=_AGE_RANK)]
        self._owed_to_newest = min(self._owed_to_newest, len(self))
        return waiter
