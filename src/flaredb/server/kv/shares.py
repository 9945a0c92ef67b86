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

    number: int
    request: Request
    since_s: float
    until_s: float


class Share:
    """The use and the waiting requests of one kind of call."""

    def __init__(self) -> None:
        self.queues: OrderedDict[object, list[Waiter]] = OrderedDict()
        """By stream, in the order of their turns; each by the end of the waits. None is empty."""
        self.waiting = 0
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

    def add(self, stream: object, waiter: Waiter) -> None:
        """Queue a request."""
        insort(self.queues.setdefault(stream, []), waiter, key=_UNTIL)
        self.waiting += 1
        known_s = 0 if self.allowed_s == math.inf else self.allowed_s
        self.allowed_s = max(waiter.until_s - waiter.since_s, known_s - known_s / AVERAGED)

    def is_standing(self, now_s: float) -> bool:
        """True if one of its requests has waited for long."""
        firsts = ((now_s - queue[0].since_s, queue[0].until_s - queue[0].since_s) for queue in self.queues.values())
        return any(waited_s > min(STANDING_MS / 1000, LATE_SHARE * allowed_s) for waited_s, allowed_s in firsts)

    def _first_stream(self) -> object:
        return min(self.queues, key=lambda each: self.queues[each][0].until_s)

    def claim(self) -> Claim:
        """See model/queue_order.py. Pre: a request waits."""
        first = self.queues[self._first_stream()][0]
        return Claim(self.work, first.until_s - first.since_s, first.until_s)

    def take_next(self, now_s: float, drain_s: float) -> Request:
        """The request with the least time left, if the whole queue drains in time. Otherwise the streams take turns."""
        stream, at = self._first_stream(), 0
        if drain_s > (first := self.queues[stream][0]).until_s - first.since_s:
            drain_s = self.waiting * MEMORY_SECONDS / max(self.calls, 1)

            def is_in_time(each: Waiter) -> bool:
                return not is_passed_over(now_s - each.since_s, each.until_s - each.since_s, drain_s)

            stream = next((each for each, queue in self.queues.items() if is_in_time(queue[-1])), None)
            stream = stream or max(self.queues, key=lambda each: self.queues[each][-1].until_s)
            at = min(bisect_left(self.queues[stream], True, key=is_in_time), len(self.queues[stream]) - 1)
        queue = self.queues.pop(stream)
        waiter = queue.pop(at)
        if queue:
            self.queues[stream] = queue
        self.waiting -= 1
        return waiter.request

    def take_overdue(self, now_s: float) -> list[Request]:
        """Remove the requests that can wait no longer."""
        taken: list[Waiter] = []
        for stream, queue in list(self.queues.items()):
            count = bisect_right(queue, now_s, key=_UNTIL)
            taken += queue[:count]
            del queue[:count]
            if not queue:
                del self.queues[stream]
        self.waiting -= len(taken)
        return [each.request for each in taken]

    def take_all(self, stream: object, is_taken: Callable[[Waiter], bool]) -> list[Request]:
        """Remove some requests of a stream."""
        queue = self.queues.get(stream, [])
        if taken := [each for each in queue if is_taken(each)]:
            queue[:] = [each for each in queue if not is_taken(each)]
            self.waiting -= len(taken)
            if not queue:
                del self.queues[stream]
        return [each.request for each in taken]
