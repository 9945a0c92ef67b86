"""The adaptive concurrency limit and the queue of one kind of call in one client (ADR 109).

While something that the calls use is saturated, as many may run as end within TIME_SHARE of their time limit. Otherwise
the limit grows whenever calls wait. So slow links, slow functions and failed stores alone hold nothing back.
"""

from __future__ import annotations

from bisect import insort
from collections import deque
from collections.abc import Callable, Hashable
from operator import attrgetter

from flaredb.model.observed_timeouts import ObservedTimeouts

FIRST_LIMIT = 128
GROWTH = 1.5
"""By this factor the limit grows in each tick without saturation."""

TIME_SHARE = 0.4
TARGET_MS_MIN, TARGET_MS_MAX = 25, 1_250
"""Bounds of the time that a call should take. The upper one is for every four calls of a transaction."""

DELAYS_PER_CALL = 32
"""A process counts as saturated if so many of its delays make up that time."""

QUEUED_MIN = 4
QUEUED_MS = 2_000
"""Locks count as saturated for so long after so many commits in a row have had to queue for one."""

CANCELLATIONS_MS = 10_000

PAUSE_MS_MAX = 2_000
"""A limiter that is down to one call pauses if stores keep refusing it, because refusals cost them time too."""

_DUE = attrgetter("due_ms")


class Permit:
    """The claim of one call or transaction to a place at its limiter, from its arrival to its end."""

    limiter: ConcurrencyLimiter | None = None
    """Where it waits or runs. None before it has joined one, and after that has refused it."""

    key: bytes | None = None
    """Of a single call on a key. It shares its limiter only with calls to the same store."""

    due_ms = admitted_ms = 0
    """Its deadline, and when it was admitted."""

    waited_ms = 0
    """See take_wait_ms."""

    is_admitted = is_over = False
    """Whether it has got a place; and whether it has given that back."""

    requests = 0
    """How many it has sent, without first ones that had no effect."""

    has_queued: bool | None = None
    """Once it has committed: whether another transaction committed while it waited for a lock."""

    is_given_up: Callable[[], bool] = bool
    """Whether the caller of its running plan has left."""

    has_reruns = may_rerun = False
    """Whether it belongs to run_transaction; and whether its attempt has lost a conflict, so that another follows."""

    is_deferred = False
    """A store has refused the first call of its attempt, whose own timeout is shorter than that of all attempts."""

    has_left = False
    """The limiter has noticed that its caller has left."""

    is_refused = False
    """A store has refused its first request because of overload."""

    peers = 0
    """How many permits ran once it was admitted, itself included."""

    plans = running_plans = 0
    """How many plans it has begun, and how many of them run. A transaction has one for each of its calls."""

    busy_ms = 0
    """For how long any of its plans has run. While one runs, the present time must be added to this."""

    def __init__(self, kind: Hashable, arrived_ms: int) -> None:
        self.kind, self.arrived_ms = kind, arrived_ms
        self.waiters: list[Callable[[bool], None]] = []
        """Each is told whether it is admitted."""

    def take_wait_ms(self) -> int:
        """How long the plan that begins now has waited. That counts towards its timeout, and no other plan's."""
        waited_ms, self.waited_ms = self.waited_ms, 0
        return waited_ms

    def begin_plan(self, now_ms: int) -> None:
        """Note that a plan begins. Pre: it is admitted."""
        self.busy_ms -= 0 if self.running_plans else now_ms
        self.running_plans += 1
        self.plans += 1
        self.has_left = False

    def end_plan(self, is_last: bool) -> None:
        """Note that a plan has ended."""
        if (limiter := self.limiter) is None or not self.running_plans:
            return
        limiter.notice_departure(self)
        self.running_plans -= 1
        self.is_given_up = bool
        if not self.running_plans:
            self.busy_ms += limiter.now_ms()
        if is_last and not self.is_over:
            self.is_over = True
            limiter.release(self)


class ConcurrencyLimiter:
    """Lets up to ``limit`` calls of one kind and with similar time limits run at once, and queues the others.

    A call joins with its permit, and is released at its end. The owner calls ``tick`` regularly, and ``advance`` after
    that and whenever ``on_room`` asks for it. All of this happens on one event loop.
    """

    def __init__(
        self, owner: object, limit_ms: int, call_ms: int, now_ms: Callable[[], int], on_room: Callable[[], None]
    ) -> None:
        """``limit_ms``: the time limit of its calls. ``call_ms``: that of each call in a transaction."""
        self._target_ms_max = min(max(2 * call_ms * TIME_SHARE, TARGET_MS_MIN), TARGET_MS_MAX)
        """The upper bound of the time that a call should take, for every four calls of a transaction."""
        self.now_ms, self._limit_ms, self._on_room = now_ms, limit_ms, on_room
        self.owner = owner
        """The Admission of the event loop that may use it."""
        self.used_ms = now_ms()
        """When a call last joined or ended. The owner drops a limiter that has been idle for long."""
        self.is_closed = False
        self.on_close: dict[object, Callable[[], None]] = {}
        """What ends each first request that waits to be sent again (client/txn/first_requests.py)."""

        # The queue.
        self.running: dict[Permit, None] = {}
        """The permits that count against the limit, in the order of their admission."""
        self._waiting: deque[Permit] = deque()
        self._passed: deque[Permit] = deque()
        """Those whose callers are probably about to cancel them. Both queues are in the order of the deadlines."""
        self.timeouts = ObservedTimeouts()
        """After how long calls have lately been cancelled, or have run out of time."""
        self.cancellations = ObservedTimeouts(CANCELLATIONS_MS)
        """Only the former. Kept for longer, or a client with few calls would let stores serve many of them too late."""

        # The signs of saturation, which ``tick`` combines.
        self.stores: set[int] = set()
        """Those to which its calls have sent requests."""
        self.slowest_store = 0
        """The one of them with the longest delay at the last tick."""
        self._queued = self._queued_ms = 0
        """How many commits in a row have had to queue for a lock, and when the last commit ended."""
        self._is_saturated = False
        """A store, a lock or the client's own event loop was saturated at the last tick. Only then the limit falls."""

        # The limit, and what ``release`` computes it from.
        self.limit = float(FIRST_LIMIT)
        """How many calls may run at once."""
        self._floor = 1
        """The limit falls no lower. That depends on what is saturated."""
        self._samples = 0
        """How many calls have ended. The moving averages below give the first ones more weight."""
        self._peers = 0.0
        """The average concurrency: how many calls ran when one was admitted."""
        self._lateness = 0.0
        """The average of a call's busy time divided by the time that it should take. So 1 is on target."""
        self._duration_ms = 0.0
        """The average time from a call's admission to its end. It tells which waiting calls can still finish."""
        self._refusals = 0
        """How many calls in a row stores have refused although each ran alone."""
        self._paused_until_ms = 0
        """Because of these, nothing is admitted before this time."""

    @property
    def waiting(self) -> int:
        """How many calls wait."""
        return len(self._waiting) + len(self._passed)

    @property
    def is_strained(self) -> bool:
        """True if calls come close to taking too long."""
        return self._lateness > 0.5 or self.timeouts.limits_ms(self.now_ms())[0] > 0

    def _target_ms(self, now_ms: int, plans: int = 1) -> float:
        limit_ms = min(self._limit_ms, self.timeouts.limits_ms(now_ms)[0] or self._limit_ms)
        return min(max(limit_ms * TIME_SHARE, TARGET_MS_MIN), self._target_ms_max * max(plans / 4, 1))

    # ------------------------------------------------------------ the queue

    def join(self, permit: Permit, due_ms: int) -> None:
        """Admit a call, or queue it."""
        self.used_ms = now_ms = self.now_ms()
        permit.limiter, permit.due_ms, permit.has_left = self, due_ms, False
        if len(self.running) + 1 <= self.limit and not self.waiting and self._paused_until_ms <= now_ms < due_ms:
            self._admit(permit, now_ms)
        else:
            _insert(self._waiting, permit)

    def advance(self) -> None:
        """Refuse the calls that cannot finish any more, and admit others while there is room."""
        now_ms, waiting, passed = self.now_ms(), self._waiting, self._passed
        shortest_ms, patient_ms = self.timeouts.limits_ms(now_ms)
        if shortest_ms:
            needed_ms = min(2 * self._duration_ms, shortest_ms * 0.8)
        else:  # it may be a burst that just fits
            needed_ms = min(self._duration_ms, self._target_ms(now_ms)) / 2
        for queue in waiting, passed:
            while queue and queue[0].due_ms - now_ms <= needed_ms:
                permit = queue.popleft()
                self.note_refusal(permit)
                _tell(permit, False)
        while (waiting or passed) and len(self.running) + 1 <= self.limit and now_ms >= self._paused_until_ms:
            if passed and now_ms - passed[0].arrived_ms >= patient_ms:
                self._admit(passed.popleft(), now_ms)
            elif not waiting:
                self._admit(passed.pop(), now_ms)
            elif shortest_ms - needed_ms < now_ms - waiting[0].arrived_ms < patient_ms:
                _insert(passed, waiting.popleft())
            else:
                self._admit(waiting.popleft(), now_ms)

    def _admit(self, permit: Permit, now_ms: int) -> None:
        if not self.notice_departure(permit):
            self.running[permit] = None
            permit.is_admitted, permit.admitted_ms, permit.peers = True, now_ms, len(self.running)
        _tell(permit, permit.is_admitted)

    def note_refusal(self, permit: Permit) -> None:
        """Learn from a call whose time is too short."""
        if not self.notice_departure(permit):
            self.timeouts.note_limit(permit.due_ms - permit.arrived_ms, self.now_ms())

    def notice_departure(self, permit: Permit) -> bool:
        """True if a call's caller has left. The first time, its age counts as a time limit."""
        if not permit.has_left and permit.is_given_up():
            permit.has_left, now_ms = True, self.now_ms()
            self.timeouts.note_limit(now_ms - permit.arrived_ms, now_ms)
            self.cancellations.note_limit(now_ms - permit.arrived_ms, now_ms)
        return permit.has_left

    def drop_departed(self) -> None:
        """Look for callers that have left."""
        for permit in list(self.running):
            self.notice_departure(permit)
        for queue in self._waiting, self._passed:
            if gone := [each for each in queue if each.is_given_up() and self.notice_departure(each)]:
                kept = [each for each in queue if not each.has_left]
                queue.clear()
                queue.extend(kept)
                for permit in gone:
                    _tell(permit, False)

    def close(self) -> None:
        """Refuse all calls that wait."""
        self.is_closed = True
        while self.on_close:
            self.on_close.popitem()[1]()
        while queue := self._waiting or self._passed:
            _tell(queue.popleft(), False)

    # ------------------------------------------------------------ the limit

    def tick(self, store_delay_ms: float, own_delay_ms: float) -> None:
        """Take the present delays of the slowest of its stores, and of the client's event loop."""
        now_ms = self.now_ms()
        target_ms = self._target_ms(now_ms)
        is_queued = self._queued >= QUEUED_MIN and now_ms - self._queued_ms < QUEUED_MS
        is_store_full = store_delay_ms * DELAYS_PER_CALL >= min(target_ms, 1_000)
        self._is_saturated = is_queued or is_store_full or own_delay_ms * DELAYS_PER_CALL >= target_ms
        self._floor = (
            2 if is_queued else 1 if is_store_full else FIRST_LIMIT // 4
        )  # the program's own code may cause its delay
        if self.waiting and not self._is_saturated:
            self.limit = max(self.limit, GROWTH * len(self.running) + 1)
        while self.running and now_ms - (oldest := next(iter(self.running))).admitted_ms > 8 * target_ms:
            del self.running[oldest]  # it may be waiting for one of those behind it, or may never be ended

    def release(self, permit: Permit) -> None:
        """Learn from a call that has ended, and free its place."""
        self.used_ms = now_ms = self.now_ms()
        self.running.pop(permit, None)
        if permit.has_queued is not None:
            self._queued, self._queued_ms = self._queued + 1 if permit.has_queued else 0, now_ms
        busy_ms = max(permit.busy_ms + (now_ms if permit.running_plans else 0), 1)
        if self._is_saturated and busy_ms >= permit.due_ms - permit.admitted_ms and permit.has_queued is None:
            self.note_refusal(permit)
        lateness = busy_ms / self._target_ms(now_ms, permit.plans)
        self._samples += 1
        weight = 1 / min(self._samples, max(self._peers, 4))
        self._lateness += (max(lateness, 2 * permit.is_refused) - self._lateness) * weight
        self._duration_ms += (now_ms - permit.admitted_ms - self._duration_ms) * weight
        self._peers += (permit.peers - self._peers) * weight
        fitting = max(self._peers / self._lateness + 1, self._floor)
        if self._is_saturated:
            self.limit = min(fitting, max(2 * self._peers, FIRST_LIMIT))
        else:
            self.limit = max(self.limit, min(fitting, FIRST_LIMIT))
        self._refusals = self._refusals + 1 if permit.is_refused and permit.peers <= 1 + permit.has_left else 0
        self._paused_until_ms = now_ms + min(int(2 * self._refusals * self._target_ms(now_ms)), PAUSE_MS_MAX)
        if self.waiting:
            self._on_room()


def _insert(queue: deque[Permit], permit: Permit) -> None:
    if queue and queue[-1].due_ms > permit.due_ms:
        insort(queue, permit, key=_DUE)
    else:
        queue.append(permit)


def _tell(permit: Permit, is_admitted: bool) -> None:
    waiters, permit.waiters = permit.waiters, []
    if not is_admitted:  # the next call of its transaction may ask again
        permit.limiter, permit.is_given_up = None, bool
    for waiter in waiters:
        waiter(is_admitted)
