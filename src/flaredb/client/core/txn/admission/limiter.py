"""The adaptive concurrency limit of one kind of call in one client (ADR 109).

While a store is full for the kind, or the client's own event loop is, as many calls may run as end within their target
time. Otherwise the limit stays ahead of the calls. So slow links, slow functions, locks and failed stores alone hold
nothing back. docs/internals/admission.md has the formula, and the reasons for the constants.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable
from itertools import islice

from flaredb.client.core.txn.admission.line import Line, Permit
from flaredb.model.queue_order import STRAGGLERS

FIRST_LIMIT = 128
GROWTH, SLOW_GROWTH = 1.5, 1.05
"""While nothing is full, the limit is at least so many times the running calls; the latter for FULL_MS at first."""

TIME_SHARE = 0.4
"""Queues may take this part of the time that the fastest call has had to spare."""

SLOWDOWN = 1.6
"""The fastest call counts only if so many times its time exceeds that part of the whole limit. Clients that began
under overload have seen no fast call, and would else take more than the others."""

QUEUED_MS_MIN, QUEUED_MS_MAX = 25, 1_250
"""Bounds of that time. The upper one is for every four calls of a transaction."""

DELAY_MS_MAX = 64
"""A longer delay of a store or of the client harms its other users, however patient these calls are."""

DELAYS_PER_CALL = 32
"""The client's own loop counts as full if so many of its delays make up that time."""

FLOOR = 16
"""The lowest limit if only the client's own loop is full, or if the calls begin in the queue of the full store."""

STORE_CALLS_MAX, CAPPED_MS = 512, 4_000
"""The highest limit until so long after a store was full. More calls could fill the connection that all kinds share."""

REST_WEIGHT = 0.25
"""The last call's weight in ``rest_ms``. A small client gets few calls through, and must learn from those."""

LATE_CALLS = 16
"""The share of late calls is an average over so many."""

FULL_MS = 1_000
"""For so long after a store was full, the calls that use it count against the limit."""


class ConcurrencyLimiter(Line):
    """A line whose limit follows the time that its calls take. The owner calls ``tick`` before it advances it."""

    def __init__(
        self, owner: object, tag: int, limit_ms: int, now_ms: Callable[[], int], on_room: Callable[[], None]
    ) -> None:
        """``limit_ms``: the time limit of its calls."""
        super().__init__(owner, FIRST_LIMIT, now_ms, on_room)
        self.tag, self._limit_ms = tag, limit_ms
        self.stores: defaultdict[int, set[int]] = defaultdict(set)
        """Those to which its calls have sent requests, by the store of a call's first key."""
        self.full_store = 0
        """The store that was last full for it; 0: the client's own loop was."""
        self.requests = 0.0
        """How many its calls have sent lately. The owner counts them, and lets them fade."""
        self._rest_ms = 0.0
        """The average time that a call needs, within its deadline, after a store that is behind has accepted it."""
        self._full_until_ms: dict[int, int] = {}
        """By store; 0 stands for the client's own loop."""
        self._queued = 1.0
        """The share of its calls whose first request has gone to a store that is behind."""
        self._floor = 0.0
        """The limit falls no lower. That depends on what is full; 0: nothing is, and the limit does not fall."""
        self._queued_ms_max = math.inf
        """A bound on the time in queues, for the sake of other kinds that share a full event loop."""
        self._delay_ms = 0.0
        """The longest delay of what is full for it."""
        self._late = 0.0
        """The share of its last calls that could wait no longer, or have run out of time."""
        self._fastest_ms = math.inf
        self._lateness = 0.0
        """The average of a call's busy time divided by its target. So 1 is on target."""

    def queued_ms(self, now_ms: int, fastest_ms: float = 0, plans: int = 1) -> float:
        """How much time a call should spend in queues behind the client."""
        limit_ms = min(self._limit_ms, self.cancellations.limits_ms(now_ms)[0] or self._limit_ms)
        return min(max((limit_ms - fastest_ms) * TIME_SHARE, QUEUED_MS_MIN), QUEUED_MS_MAX * max(plans / 4, 1))

    def rest_ms(self, now_ms: int) -> int:
        """The time that a call will need after its wait at a store. Until one has ended, the oldest one shows it."""
        ages_ms = (now_ms - each.accepted_ms for each in islice(self.running, FLOOR) if each.accepted_ms)
        return int(self._rest_ms) or next(ages_ms, 0)

    def tick(self, delay_for_ms: Callable[[int, int], int], loop_delay_ms: float, queued_ms_max: float) -> None:
        """``delay_for_ms``: see KvLinks. The others count if the client's own loop is full for it, and are else 0."""
        now_ms, self._queued_ms_max = self.now_ms(), queued_ms_max or math.inf
        delays_ms: dict[int, float] = {at: delay_for_ms(at, self.tag) for ids in self.stores.values() for at in ids}
        longest_ms = max(delays_ms.values(), default=0)
        store_floor = max(FLOOR * self._queued, 1) if longest_ms <= DELAY_MS_MAX else 1
        self._floor = store_floor if longest_ms else FLOOR if loop_delay_ms else 0
        delays_ms[0] = loop_delay_ms
        self._delay_ms = max(delays_ms.values())
        if self._floor:
            self.full_store = max(delays_ms, key=delays_ms.__getitem__)
            self._full_until_ms.update({at: now_ms + FULL_MS for at, delay_ms in delays_ms.items() if delay_ms})
        else:
            growth = SLOW_GROWTH if now_ms < max(self._full_until_ms.values(), default=0) else GROWTH
            self.limit = max(self.limit, growth * len(self.running) + 1)
        if any(at and now_ms < until_ms + CAPPED_MS for at, until_ms in self._full_until_ms.items()):
            self.limit = min(self.limit, STORE_CALLS_MAX)
        stale_ms = now_ms - 8 * self.queued_ms(now_ms)
        while self.running and (oldest := next(iter(self.running))).admitted_ms < stale_ms:
            del self.running[oldest]  # it may be waiting for one of those behind it, or may never be ended

    def _is_elsewhere(self, permit: Permit, now_ms: int, /) -> bool:
        """True if only stores are full which calls that begin like this one have not used."""
        full = {store_id for store_id, until_ms in self._full_until_ms.items() if now_ms < until_ms}
        needed = {0, permit.first_store, *self.stores.get(permit.first_store, ())}
        return bool(permit.first_store and full and now_ms < permit.due_ms) and full.isdisjoint(needed)

    def _is_straggler(self, permit: Permit, now_ms: int, /) -> bool:
        self._late += (1 - self._late) / LATE_CALLS
        left_ms = permit.arrived_ms + self.limit_ms(permit, now_ms) - now_ms
        return self._late <= STRAGGLERS and left_ms > self._needed_ms > 0

    def _learn(self, permit: Permit, busy_ms: int, weight: float, now_ms: int) -> None:
        super()._learn(permit, busy_ms, weight, now_ms)
        self._queued += (bool(permit.accepted_ms or permit.is_refused) - self._queued) * weight
        is_late, rest_ms = permit.is_late, now_ms - permit.accepted_ms
        self._late += (is_late - self._late) / LATE_CALLS
        if permit.requests and not (permit.is_refused or is_late):
            self._fastest_ms = min(self._fastest_ms, busy_ms)
        if permit.has_reruns and permit.accepted_ms and (rest_ms > self._rest_ms or not is_late):
            self._rest_ms += (rest_ms - self._rest_ms) * (REST_WEIGHT if self._rest_ms else 1)
        fastest_ms = min(self._fastest_ms, self.limit_ms(permit, permit.arrived_ms) * (1 - TIME_SHARE))
        target_ms = fastest_ms + min(self.queued_ms(now_ms, fastest_ms, permit.plans), self._queued_ms_max)
        target_ms = min(target_ms, max(self.queued_ms(now_ms, 0, permit.plans), SLOWDOWN * fastest_ms))
        lateness = max(busy_ms / target_ms, self._delay_ms / DELAY_MS_MAX, 2 * permit.is_refused)
        self._lateness += (lateness - self._lateness) * weight
        fitting = self._peers / self._lateness + 1
        if self._floor:
            self.limit = min(max(fitting, self._floor), max(2 * self._peers, FIRST_LIMIT), STORE_CALLS_MAX)
        elif now_ms >= max(self._full_until_ms.values(), default=0):
            self.limit = max(self.limit, min(fitting, FIRST_LIMIT))
