"""How much of a store each kind of call has used lately, and which of its new requests is next (ADR 109)."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass

from flaredb.model.call_kinds import MEMORY_MS
from flaredb.model.commands import Request
from flaredb.model.queue_order import STRAGGLERS, is_passed_over

MEMORY_SECONDS = MEMORY_MS / 1000
"""The cost of a call is an average over four times as long."""

REQUESTS_MAX = 32
"""A call costs at most so many of its first requests. Further work probably comes from calls that began elsewhere."""

LONG_REQUESTS = 10
"""A transfer has fewer requests than this, and a call with more counts as long."""

OVERDUE_SECONDS = 0.2
"""A busy store may need so long to notice that a wait has ended."""


@dataclass(slots=True, eq=False)
class Waiter:
    """A request that begins new work, while it waits."""

    number: int
    request: Request
    since_s: float
    until_s: float

    def is_overdue(self, now_s: float) -> bool:
        """True if it has waited too long even for a straggler, as after a stall. Its ttl might have run out."""
        return now_s - self.until_s > min(self.until_s - self.since_s, OVERDUE_SECONDS)


class Share:
    """The use and the waiting requests of one kind of call. Its streams take turns, so a quiet client is served too."""

    def __init__(self) -> None:
        self.queues: OrderedDict[object, list[Waiter]] = OrderedDict()
        """By stream, oldest first. None is empty."""
        self.waiting = 0
        self.calls = self._work = 0.0
        """The calls that were admitted, and the work of all requests, within MEMORY_SECONDS."""
        self.dropped = 0.0
        """The requests that have left the queue before their turn in that time."""
        self._allowed_s = 0.0
        """For how long its last requests may wait, on average."""
        self._slow_calls = self._slow_requests = self._slow_work = self._slow_work_max = 0.0
        self._doubt = 3.0
        """The first calls have not brought all of their work yet, so they count with so many times more. This fades."""

    @property
    def cost(self) -> float:
        """The work that a call brings to this store in all."""
        return max(self._slow_work / max(self._slow_calls, 1), 1) * (1 + self._doubt)

    @property
    def is_flooded(self) -> bool:
        """True if twice as many of its requests leave the queue unserved as a load that fits can explain."""
        return self.dropped > 2 * STRAGGLERS * self.calls

    @property
    def is_long(self) -> bool:
        """True if its calls make many requests, so that their time depends most on the length of the rounds."""
        return self._slow_requests > LONG_REQUESTS * max(self._slow_calls, 1)

    @property
    def use(self) -> float:
        """Its recent work. A call counts in full once it is admitted, or many long ones would begin together."""
        return max(self._work, self.calls * self.cost)

    def count(self, work: float, calls: int = 0) -> None:
        """Count requests that go to the core, of which so many begin a call."""
        self._work += work
        self._slow_work_max += REQUESTS_MAX * work * calls
        self._slow_work = min(self._slow_work + work, self._slow_work_max)
        self.calls += calls
        self._slow_calls += calls
        self._slow_requests += 1

    def fade(self, kept: float) -> None:
        """Let time pass, after which this part of the use still counts."""
        self._work *= kept
        self.calls *= kept
        self.dropped *= kept
        self._doubt *= kept
        self._slow_work *= kept**0.25
        self._slow_work_max *= kept**0.25
        self._slow_calls *= kept**0.25
        self._slow_requests *= kept**0.25

    @property
    def is_idle(self) -> bool:
        """True if nothing is lost by forgetting it."""
        return not self.waiting and self._work < 0.01

    def add(self, stream: object, waiter: Waiter) -> None:
        """Queue a request."""
        self.queues.setdefault(stream, []).append(waiter)
        self.waiting += 1
        self._allowed_s += (waiter.until_s - waiter.since_s - self._allowed_s) / self.waiting

    def first(self) -> Waiter:
        """The oldest request of the stream whose turn it is. Pre: one waits."""
        return next(iter(self.queues.values()))[0]

    def take_next(self, now_s: float) -> Request:
        """The next request, in the order of model/queue_order.py. Pre: one waits."""
        drain_s = self.waiting * MEMORY_SECONDS / max(self.calls, 1)
        in_turn = (
            (stream, at)
            for stream, queue in self.queues.items()
            for at, each in enumerate(queue)
            if not is_passed_over(now_s - each.since_s, each.until_s - each.since_s, drain_s)
        )
        stream, at = min(self.queues, key=lambda each: self._due_s(self.queues[each][0])), 0
        urgent = self.queues[stream][0]
        fits = drain_s <= max(urgent.until_s - urgent.since_s, self._allowed_s) and not self.is_flooded
        if not (fits and self._due_s(urgent) - now_s <= drain_s):  # or turns could make it late
            stream, at = next(in_turn, None) or (max(self.queues, key=lambda each: self.queues[each][-1].until_s), -1)
        queue = self.queues.pop(stream)
        waiter = queue.pop(at)
        if queue:
            self.queues[stream] = queue
        self.waiting -= 1
        return waiter.request

    def _due_s(self, waiter: Waiter) -> float:
        """One that may wait longer than the others probably comes from a client that has not learned the time yet."""
        return min(waiter.until_s, waiter.since_s + self._allowed_s)

    def take_everywhere(self, is_taken: Callable[[Waiter], bool]) -> list[Request]:
        """Remove some requests of all streams."""
        return [request for stream in list(self.queues) for request in self.take_all(stream, is_taken)]

    def take_all(self, stream: object, is_taken: Callable[[Waiter], bool]) -> list[Request]:
        """Remove some requests of a stream."""
        queue = self.queues.get(stream, [])
        if taken := [each for each in queue if is_taken(each)]:
            queue[:] = [each for each in queue if not is_taken(each)]
            self.waiting -= len(taken)
            self.dropped += len(taken)
            if not queue:
                del self.queues[stream]
        return [each.request for each in taken]
