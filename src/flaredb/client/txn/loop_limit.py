"""Holds a client's new calls back while its calls overload its own event loop (docs/internals/admission.md)."""

import asyncio
import math
from collections import Counter
from itertools import pairwise
from typing import Any, Protocol

from flaredb.client.core.retry import OWN_OVERLOAD
from flaredb.client.core.strain import FEW
from flaredb.client.core.tickets import Ticket
from flaredb.client.runtime.plan_driver import PlanDriver, PlanRun
from flaredb.client.txn.loop_history import LoopHistory, Sort, is_lost_later
from flaredb.model.outcomes import BEHIND_MS, Cause, Refusal
from flaredb.model.overload import BURST_MS, GROWTH, MEMORY_MS, RELAPSE_MS, ROUND_MS_MAX, SHRINKAGE, Waiter, WaitQueue
from flaredb.rpc.kv import KvLinks

_REFUSED = Refusal(Cause.SERVER_IS_BUSY, message=OWN_OVERLOAD)

TIMED_SINGLE = 128
"""Once the deadline of this single call of a tick has passed, further ones wait for the next tick. Otherwise each tick
of a flood could be several times as long as the last, and the collapse would be noticed only at its end."""

STEPS_PER_SINGLE, STEPS_PER_TRANSACTION = 4, 128
"""Whatever the window, a single call may begin for so many steps of transactions, and a transaction for so many steps
of single calls. Otherwise one would shut the other out."""


class Begun(Protocol):
    """A call's first request (first_requests.py)."""

    due_ms: int
    is_single: bool
    run: PlanRun
    ticket: Ticket


class Held(Begun, Protocol):
    """One that can wait."""

    def times_ms(self, now_ms: int) -> tuple[int, int]:
        """Its time, and its reserve."""

    def has_left(self) -> bool:
        """See KvCall."""

    def send(self) -> None:
        """Send it to its store."""

    def answered(self, outcome: Any) -> None:
        """See KvCall."""


def _has_begun(run: PlanRun, waiting: set[PlanRun]) -> bool:
    """False if its first request waits here, was refused, or was not sent before its caller left."""
    if (ticket := run.ticket) is None or ticket.is_admitted:
        return True
    return not (run in waiting or ticket.is_refused or (ticket.sent_ms is None and run.has_left()))


class LoopLimit:
    """The first requests that wait in one driver. Each is sent or answered exactly once.

    A window limits the requests in progress, as TCP's limits packets. It shrinks only while the client's own calls
    make the loop late, and grows quickly while they do not. So the loop is never idle for long while calls wait.
    """

    def __init__(self, driver: PlanDriver, links: KvLinks) -> None:
        self._driver, self._links, self._now_ms = driver, links, driver.core.now_ms
        self._window = math.inf
        """Transactions begin while fewer requests are in progress. As many single calls may begin in each tick."""
        self._singles: WaitQueue[Held] = WaitQueue()
        self._transactions: WaitQueue[Held] = WaitQueue()
        self._waiters: dict[Held, tuple[WaitQueue[Held], Waiter[Held]]] = {}
        self._held: set[Sort] | None = set()
        """The sorts of transactions that wait for the window. None: all calls do."""
        self._admitted = self._singles_admitted = self._passed = 0
        """The calls that have begun since the last tick, those of one request, and others that did not have to wait."""
        self._opened = Counter[Sort]()
        """The program's transactions among them."""
        self._singles_min = self._transactions_min = 0.0
        """So many may begin in this tick."""
        self._ticked_ms = self._timed_due_ms = self._needed_ms = 0
        """When the last tick was, when its TIMED_SINGLE is due, and when the window was last needed."""
        self._history = LoopHistory()
        self._collapsed_ms = -math.inf
        self._least, self._least_until_ms = 0.0, 0
        """Until then, losses leave the window so large."""
        self._idle = 0
        """The unanswered requests that were not in progress at the last tick. At rest, nobody counts them."""
        self._lag_ms = 0.0
        """How late the client's own calls have lately made the loop."""

    @property
    def is_at_rest(self) -> bool:
        """True if nothing is held back."""
        return self._window == math.inf

    def send(self, request: Held) -> None:
        """Send a request once the window has room for it."""
        queue = self._singles if request.is_single else self._transactions
        if not self._holds(request) or (not queue and self._room(queue) >= 1):
            self._admit(request)
        else:
            now_ms = self._now_ms()
            self._waiters[request] = queue, queue.join(request, now_ms, *request.times_ms(now_ms))
            self._links.keep_sweeping()

    def _holds(self, request: Begun) -> bool:
        return self._held is None or request.ticket.need in self._held

    def tick(self, lag_ms: int) -> None:
        """Follow the loop, whose timer is so late. Call it with each sweep of the links.

        The time from a step of an admitted call to the next step is that call's, except for the FEW longest such times,
        which may be other code's. Holding calls back would shorten neither those, nor the work of refusing calls.
        """
        driver, now_ms = self._driver, self._now_ms()
        steps, lost, driver.lost = driver.steps or [], driver.lost, []
        passed_ms, self._ticked_ms = now_ms - self._ticked_ms, now_ms
        waiting = {each.run for each in self._waiters}
        own = [(end - start, run) for (start, run), (end, _) in pairwise(steps) if _has_begun(run, waiting)]
        own_ms = sum(sorted(took_ms for took_ms, _ in own)[:-FEW])
        of_singles = sum(bool(run.ticket and run.ticket.is_single) for _, run in own)
        self._singles_min = (len(own) - of_singles) / STEPS_PER_SINGLE
        self._transactions_min = of_singles / STEPS_PER_TRANSACTION
        self._lag_ms += (lag_ms * (2 * own_ms >= passed_ms) - self._lag_ms) / FEW
        singles = self._singles_admitted - len(self._singles.take_refused())
        transactions = self._admitted - self._singles_admitted - self._passed - len(self._transactions.take_refused())
        has_collapsed = self._note_collapse(lost, own, passed_ms, lag_ms >= BEHIND_MS)
        self._idle = self._count_idle() if has_collapsed or not self.is_at_rest else 0
        load = None if driver.steps is None else max(self._in_progress(), self._singles_admitted)
        self._history.note_load(load, now_ms)
        if self._lag_ms >= BEHIND_MS:
            if lost:
                self._note_losses(lost, len(steps), has_collapsed)
            limited = singles if len(self._singles) > len(self._transactions) else transactions
            self._window = max(self._window + max(GROWTH * limited, -self._window / 8), FEW)
        elif self._waiters:
            self._window += 1 + self._window * (1 - self._lag_ms / BEHIND_MS) * min(passed_ms / ROUND_MS_MAX, 1)
        if self._waiters:
            self._needed_ms = now_ms
            asyncio.get_running_loop().call_soon(self._fill, passed_ms)
            self._links.keep_sweeping()
        elif now_ms >= self._needed_ms + MEMORY_MS:
            self._window, self._held = math.inf, set()
        driver.steps = [] if lag_ms >= BEHIND_MS or self._lag_ms >= 1 or not self.is_at_rest else None
        self._admitted = self._singles_admitted = self._passed = 0
        self._opened.clear()

    def _note_collapse(
        self, lost: list[Ticket | None], own: list[tuple[int, PlanRun]], passed_ms: int, is_late: bool
    ) -> bool:
        """True if calls have collapsed. The window then holds the sorts that are lost, or all if other calls are."""
        spent_ms = Counter[Sort]()
        for took_ms, run in own:
            if run.ticket is not None and not run.ticket.is_single:
                spent_ms[run.ticket.need] += took_ms
        sorts = self._history.collapsed_sorts(lost, self._opened, spent_ms, passed_ms)
        have_all = self._history.has_collapsed(lost, self._admitted, self._opened.total(), passed_ms)
        if lost and self._lag_ms >= BEHIND_MS and self._held is not None:
            losers = [each.need for each in lost if each and not each.is_single] if have_all else sorts
            self._held = None if have_all and len(losers) < len(lost) else self._held.union(losers)
        passing_ms = sum(took_ms for took_ms, _ in own) - sum(spent_ms[sort] for sort in self._held or ())
        if self._history.is_crowded(passing_ms * bool(is_late and self._held), passed_ms) and self._held:
            self._held = None
        return have_all or bool(sorts)

    def _note_losses(self, lost: list[Ticket | None], steps: int, has_collapsed: bool) -> None:
        """Shrink the window, at most by half. A call that is lost at its first request counts as its part of a call."""
        now_ms = self._now_ms()
        if has_collapsed:
            if now_ms >= self._collapsed_ms + RELAPSE_MS:
                self._least, self._least_until_ms = math.inf, now_ms + BURST_MS
            is_spared = now_ms < self._least_until_ms
            self._least = min(self._least, self._history.bearable(lost, now_ms)) if is_spared else 0
            self._window = min(self._window, self._least)
            self._collapsed_ms = self._needed_ms = now_ms
        first = len(lost) - (later := sum(map(is_lost_later, lost)))
        calls = later + first * min(FEW * (self._admitted + 1) / (steps + 1), 1)
        least = min(self._least, self._window) if now_ms < self._least_until_ms else 0
        self._window = max(self._window - SHRINKAGE * calls, self._window / 2, least)
        self._singles.note_losses(first)
        self._transactions.note_losses(later)

    def _fill(self, takes_ms: int) -> None:
        """It runs just after a tick, when the tasks that have got a response have begun their next calls."""
        now_ms = self._now_ms()
        self._refuse([each for each in self._waiters if each.has_left()], have_left=True)
        for queue in self._transactions, self._singles:
            while queue and self._room(queue) >= 1:
                del self._waiters[request := queue.take_next(now_ms + 2 * self._lag_ms).item]
                self._admit(request)
            self._refuse([each.item for each in queue.overdue(now_ms, takes_ms)], have_left=False)

    def _in_progress(self) -> int:
        return max(sum(link.unanswered for link in self._links.all()) - self._idle, 0)

    def _count_idle(self) -> int:
        """The requests that only wait for a change take none of the loop's time."""
        return sum(call.method.waits for link in self._links.all() for call in (*link.sent(), *link.unsent()))

    def _room(self, queue: WaitQueue[Held]) -> float:
        if queue is self._singles:
            return max(self._window, self._singles_min) - self._singles_admitted
        return max(self._window - self._in_progress(), self._transactions_min - self._admitted + self._singles_admitted)

    def count(self, request: Begun) -> None:
        """Note a first request that is sent. A call can have several, in parallel or as further attempts."""
        if (ticket := request.ticket).sent_ms is None:
            ticket.sent_ms, ticket.is_tracked = self._now_ms(), self._driver.steps is not None
            self._admitted += 1
            self._singles_admitted += request.is_single
            self._passed += not (request.is_single or self._holds(request))
            if not ticket.is_single:
                self._opened[ticket.need] += 1
            if request.is_single and self._singles_admitted == TIMED_SINGLE:
                self._timed_due_ms = request.due_ms
            elif self._singles_admitted > TIMED_SINGLE and ticket.sent_ms >= self._timed_due_ms:
                self._window, self._held = min(self._window, self._singles_admitted), None
        if self._driver.steps is not None:
            self._driver.steps.append((self._now_ms(), request.run))

    def _admit(self, request: Held) -> None:
        self.count(request)
        request.send()

    def _refuse(self, requests: list[Held], have_left: bool) -> None:
        for queue, waiter in map(self._waiters.pop, requests):
            queue.drop(waiter, self._now_ms(), have_left)
        for request in requests:
            self._links.count_refusal(request.run.step.route.store_id)
            request.answered(_REFUSED)

    def waiting(self) -> list[Held]:
        """The requests that wait."""
        return list(self._waiters)

    def close(self) -> None:
        """Refuse all that wait. Those that come later need not."""
        self._window, self._held = math.inf, set()
        self._refuse(self.waiting(), have_left=True)
