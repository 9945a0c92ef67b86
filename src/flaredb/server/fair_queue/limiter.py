"""Delays the requests of limited clients, and the answers to their reads, whose size is known only then.

Invariants: every request is passed on or refused exactly once. Nothing waits until its caller's deadline: it is refused
before, so that the caller knows that it was not applied. What ends locks never waits.
See docs/design/load.md#fair-queue.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Mapping
from typing import Any

from flaredb.model.client_limits import ClientLimit
from flaredb.model.commands import Request
from flaredb.model.errors import RegionError
from flaredb.model.limits import MIB
from flaredb.model.outcomes import reserve_s
from flaredb.server.fair_queue.budgets import BURST_SECONDS, SMALL, Budget, Budgets, Lane
from flaredb.server.fair_queue.work import (
    answer_bytes,
    ends_locks,
    is_read,
    reads_for,
    rolls_back,
    transaction_of,
)
from flaredb.server.kv.watches import is_watch
from flaredb.store.footprints import footprint_of
from flaredb.store.messages import Input, RequestsReceived
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.txn.doubts import InDoubt
from flaredb.wire.link_metadata import LINK_KEY

UNTIMED_SECONDS = 10.0
"""The longest wait of a request without a deadline. client-go waits for 20 s or more."""

LANE_MAX = 2048
DELAYED_MAX = 6144
DELAYED_BYTES_MAX = 128 * MIB
"""More is refused. These are below the limits of unary calls, which all clients share."""

POLL_SECONDS = 1.0


@dataclass(slots=True, eq=False)
class Metered:
    """A request of a limited client, and later its answer."""

    request: Request
    token: Any
    budget: Budget
    lane: Lane
    size_bytes: int
    due_s: float
    """From then on it cannot wait."""

    result: Any = None
    expiry: asyncio.Handle | None = None


class Limiter:
    """Stands before ``submit``, and is the sink of the requests of limited clients. Use it on the loop's thread.

    Pre: the ``client`` of each request is its Connection, or None. Its sink has ``is_given_up``.
    """

    def __init__(self, submit: Callable[[Input], None], budgets: Budgets, loop: asyncio.AbstractEventLoop) -> None:
        self._submit = submit
        self._budgets = budgets
        self._loop = loop
        self._timers: dict[Budget, asyncio.Handle] = {}
        self._delayed = self._delayed_bytes = 0
        self._passed: list[Request] = []
        self._answered: dict[Any, None] = {}

    def set_limits(self, limits: Mapping[str, ClientLimit]) -> None:
        """Go by these limits from now on, also for what waits."""
        waiting = self._take_all()
        self._budgets.set_limits(limits)
        for each in waiting:
            budget = self._budgets.of(_connection(each.request).caller)
            if self.is_given_up(each):
                self._refuse(each)
            elif budget is None:
                self._pass(each)
            else:
                each.budget, each.lane = budget, each.lane._replace(size=budget.size_class(each.size_bytes))
                self._admit(each)
        self.flush()

    def refuse_waiting(self) -> None:
        """Let the clients send again what waits, because the rights that allowed it have changed."""
        for each in self._take_all():
            self._refuse(each)
        self.flush()

    def close(self) -> None:
        """Pass on all that waits, and from now on everything at once."""
        self.set_limits({})

    def submit(self, item: Input) -> None:
        """Give requests to the store, now or when their limit allows."""
        if not self._budgets.by_name:
            self._submit(item)
            return
        assert isinstance(item, RequestsReceived)
        client: Any = None
        budget = None
        for request in item.requests:
            if request.client is not client:
                client = request.client
                budget = None if client is None else self._budgets.of(client.caller)
            if budget is None:
                self._passed.append(request)
            else:
                self._meter(request, budget)
        self.flush()

    def _meter(self, request: Request, budget: Budget) -> None:
        command, now_s = request.command, self._loop.time()
        start_ts = transaction_of(command)
        if ends_locks(command):
            if rolls_back(command):  # or it would overtake the requests whose locks it is to remove
                for each in _waiting(budget):
                    if transaction_of(each.request.command) == start_ts:
                        self._remove(each)
                        self._refuse(each)
            budget.charge(1, 0, now_s)
            self._passed.append(request)
            return
        size_bytes = footprint_of(request).size_bytes
        has_locks = start_ts in budget.locking or reads_for(command, budget.locking)
        lane = Lane(budget.size_class(size_bytes), True, has_locks)
        each = Metered(request, request.token, budget, lane, size_bytes, now_s + _patience_s(request))
        request.token = (self, each)
        if is_watch(command):
            self._passed.append(request)
        else:
            self._admit(each)

    # ------------------------------------------------------------ waiting

    def _admit(self, each: Metered) -> None:
        budget, lane, now_s = each.budget, each.lane, self._loop.time()
        self._serve(budget)
        if lane not in budget.lanes and budget.allowed_s(lane) <= now_s:
            self._pass(each)
        elif each.due_s <= now_s or self._is_full(each):
            self._refuse(each)
        else:
            budget.lanes.setdefault(lane, OrderedDict())[each] = None
            each.expiry = self._loop.call_at(each.due_s, lambda: self._expire(each))
            self._count(each, 1)
        self._plan(budget)

    def _is_full(self, each: Metered) -> bool:
        if self._delayed >= DELAYED_MAX or len(each.budget.lanes.get(each.lane, ())) >= LANE_MAX:
            return True
        bytes_max = DELAYED_BYTES_MAX if each.lane.size in (None, SMALL) else DELAYED_BYTES_MAX * 3 // 4
        return self._delayed_bytes + each.size_bytes > bytes_max

    def _serve(self, budget: Budget) -> None:
        """Pass on what the limit allows by now, one from each lane in turn."""
        lanes, now_s = budget.lanes, self._loop.time()
        while True:
            for lane, queue in lanes.items():
                if self.is_given_up(first := next(iter(queue))) or budget.allowed_s(lane) <= now_s:
                    break
            else:
                return
            lanes[lane] = lanes.pop(lane)
            self._remove(first)
            is_late = first.due_s < now_s or self.is_given_up(first)  # after a pause, before its timer has run
            (self._refuse if is_late else self._pass)(first)

    def _plan(self, budget: Budget) -> None:
        if (timer := self._timers.pop(budget, None)) is not None:
            timer.cancel()
        if budget.lanes:  # a little late, so that several go together
            at_s = min(min(map(budget.allowed_s, budget.lanes)) + BURST_SECONDS / 10, self._loop.time() + POLL_SECONDS)
            self._timers[budget] = self._loop.call_at(at_s, lambda: self._wake(budget))

    def _wake(self, budget: Budget) -> None:
        del self._timers[budget]
        self._serve(budget)
        self._plan(budget)
        self.flush()

    def _expire(self, each: Metered) -> None:
        each.expiry = None
        self._remove(each)
        self._refuse(each)
        self.flush()

    def _take_all(self) -> list[Metered]:
        waiting = [each for budget in self._timers for each in _waiting(budget)]
        for each in waiting:
            self._remove(each)
        while self._timers:
            self._timers.popitem()[1].cancel()
        return waiting

    def _remove(self, each: Metered) -> None:
        lanes = each.budget.lanes
        del lanes[each.lane][each]
        if not lanes[each.lane]:
            del lanes[each.lane]
        if each.expiry is not None:
            each.expiry.cancel()
        self._count(each, -1)

    def _count(self, each: Metered, sign: int) -> None:
        self._delayed += sign
        self._delayed_bytes += sign * each.size_bytes
        count, size_bytes = self._budgets.delayed.pop(each.request.client, (0, 0))
        if count + sign:
            self._budgets.delayed[each.request.client] = count + sign, size_bytes + sign * each.size_bytes

    def _pass(self, each: Metered) -> None:
        each.budget.charge(each.lane.is_request, each.size_bytes, self._loop.time(), each.lane.size)
        if not each.lane.is_request:
            self._give(each, each.result)
            return
        if start_ts := transaction_of(each.request.command):
            each.budget.note_locking(start_ts)
        self._passed.append(each.request)

    def _refuse(self, each: Metered) -> None:
        if not each.lane.is_request:
            each.budget.charge(-1, 0, self._loop.time())
        self._give(each, each.budget.refusal(each.lane, self._loop.time()))

    # ------------------------------------------------------------ sink

    def answer(self, each: Metered, result: Any) -> None:
        """Count a result of the store, and pass it on. That of a write never waits, because the write is applied."""
        budget = self._budgets.of(_connection(each.request).caller)
        if budget is None or type(result) is InDoubt:
            pass
        elif isinstance(result, RegionError):  # the client will send it again
            each.budget.charge(0, -each.size_bytes, self._loop.time())
        elif budget.limit.bytes_per_s and (size_bytes := answer_bytes(result)):
            if is_read(each.request.command):
                each.budget, each.result, each.size_bytes = budget, result, size_bytes
                each.lane = Lane(budget.size_class(size_bytes), False, each.lane.has_locks)
                self._admit(each)
                return
            budget.charge(0, size_bytes, self._loop.time(), each.lane.size)
        self._give(each, result)

    def token_within(self, each: Metered) -> Any:
        """The token that the request had before."""
        return each.token

    def is_given_up(self, each: Metered) -> bool:
        """True if the client no longer waits."""
        sink, slot = each.token
        return bool(sink.is_given_up(slot) or _connection(each.request).is_closed)

    def flush(self) -> None:
        """Submit the requests that have passed, and flush the sinks that have got results."""
        passed, self._passed = self._passed, []
        if passed:
            self._submit(RequestsReceived(passed))
        sinks, self._answered = self._answered, {}
        for sink in sinks:
            sink.flush()

    def _give(self, each: Metered, result: Any) -> None:
        sink, slot = each.request.token = each.token  # or the two would keep each other, and large values, alive
        self._answered[sink] = None
        sink.answer(slot, result)


def _connection(request: Request) -> Any:
    return request.client


def _waiting(budget: Budget) -> list[Metered]:
    return [each for queue in budget.lanes.values() for each in queue]


def _patience_s(request: Request) -> float:
    """How long a request may wait. Frames have no deadlines, so FlareDB's client repeats theirs as unary calls."""
    if request.call is None:
        streams = _connection(request).streams.values()
        return 0 if any(LINK_KEY in dict(stream.head.metadata) for stream in streams) else UNTIMED_SECONDS
    left_s = request.call.remaining_s
    return UNTIMED_SECONDS if left_s is None else float(left_s - reserve_s(left_s))
