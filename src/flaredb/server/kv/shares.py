"""How much of a store each kind of call has used lately, and which of its new requests is next (ADR 109)."""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right, insort
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from operator import attrgetter

from flaredb.model.commands import Request
from flaredb.model.load_control import AVERAGED, FEW, LATE_SHARE, MEMORY_MS, STANDING_MS
from flaredb.model.queue_order import Claim, is_passed_over

MEMORY_SECONDS = MEMORY_MS / 1000

_UNTIL = attrgetter("until_s")


@dataclass(slots=True, eq=False)
class Waiter:
    """A request that begins new work, while it waits."""

    stream: object
    number: int
    request: Request
    since_s: float
    until_s: float


class Share:
    """The use and the waiting requests of one kind of call."""

    def __init__(self) -> None:
        self.queues: OrderedDict[object, list[Waiter]] = OrderedDict()
        """By stream, in the order of their turns; each by the end of the waits. None is empty."""
        self.waiting: list[Waiter] = []
        """Those of all streams, in the same order, so that a round's cost does not grow with their number."""
        self.calls = self.requests = self.work = 0.0
        """The calls that were admitted, all requests, and their work, within MEMORY_SECONDS."""
        self._doubt = FEW - 1.0
        """The first calls have not brought all of their work yet, so they count with so many times more. This fades."""
        self.used_s = 0.0
        """About when its last request came."""
        self.allowed_s = math.inf
        """For how long the most patient of its last requests may wait; inf until one has been queued."""
        self.long_read_s = -math.inf
        """When it last had a read that ran in slices."""

    def count(self, work: float, calls: int, now_s: float) -> None:
        """Count a request that goes to the core, and that begins so many calls."""
        self.work, self.calls, self.requests = self.work + work, self.calls + calls, self.requests + 1
        self.used_s = now_s

    def fade(self, kept: float) -> None:
        """Let a tick pass, after which this part of the use still counts."""
        self.work, self.calls, self.requests = self.work * kept, self.calls * kept, self.requests * kept
        self._doubt -= self._doubt / AVERAGED if self.calls else 0

    def cost(self, mean: float) -> float:
        """The work that a call brings in all. One call of the ``mean`` cost makes up for a rare kind's few samples."""
        return (self.work + mean) / (self.calls + 1) * (1 + self._doubt)

    @property
    def allowed_per_request_s(self) -> float:
        """The time that its calls have to spare for each of their requests."""
        return self.allowed_s * min(max(self.calls, 1) / max(self.requests, 1), 1)

    def add(self, waiter: Waiter) -> None:
        """Queue a request."""
        insort(self.queues.setdefault(waiter.stream, []), waiter, key=_UNTIL)
        insort(self.waiting, waiter, key=_UNTIL)
        known_s = 0 if self.allowed_s == math.inf else self.allowed_s
        self.allowed_s = max(waiter.until_s - waiter.since_s, known_s - known_s / AVERAGED)

    def is_standing(self, now_s: float) -> bool:
        """True if one of its requests has waited for long."""
        firsts = ((now_s - queue[0].since_s, queue[0].until_s - queue[0].since_s) for queue in self.queues.values())
        return any(waited_s > min(STANDING_MS / 1000, LATE_SHARE * allowed_s) for waited_s, allowed_s in firsts)

    def claim(self) -> Claim:
        """See model/queue_order.py. Pre: a request waits."""
        first = self.waiting[0]
        return Claim(self.work, first.until_s - first.since_s, first.until_s)

    def take_next(self, now_s: float, drain_s: float) -> Request:
        """The request with the least time left, if the whole queue drains in time. Otherwise the streams take turns."""
        waiter = self.waiting[0]
        if drain_s > waiter.until_s - waiter.since_s:
            drain_s = len(self.waiting) * MEMORY_SECONDS / max(self.calls, 1)

            def is_in_time(each: Waiter) -> bool:
                return not is_passed_over(now_s - each.since_s, each.until_s - each.since_s, drain_s)

            queue = next((each for each in self.queues.values() if is_in_time(each[-1])), None)
            queue = queue or self.queues[self.waiting[-1].stream]
            waiter = queue[min(bisect_left(queue, True, key=is_in_time), len(queue) - 1)]
        self.queues.move_to_end(waiter.stream)
        return self._take(waiter)

    def take_overdue(self, now_s: float) -> list[Request]:
        """Remove the requests that can wait no longer."""
        return [self._take(each) for each in self.waiting[: bisect_right(self.waiting, now_s, key=_UNTIL)]]

    def take_all(self, stream: object, is_taken: Callable[[Waiter], bool]) -> list[Request]:
        """Remove some requests of a stream."""
        return [self._take(each) for each in list(self.queues.get(stream, ())) if is_taken(each)]

    def _take(self, waiter: Waiter) -> Request:
        for queue in self.waiting, self.queues[waiter.stream]:
            del queue[queue.index(waiter, bisect_left(queue, waiter.until_s, key=_UNTIL))]
        if not self.queues[waiter.stream]:
            del self.queues[waiter.stream]
        return waiter.request
