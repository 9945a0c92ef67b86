"""A client's side of admission: runs the lines of one driver, and tells them what is full (ADR 109)."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Hashable
from functools import partial

from flaredb.client.core.retry import overloaded
from flaredb.client.core.steps import Admit
from flaredb.client.core.txn.admission.limiter import DELAYS_PER_CALL, ConcurrencyLimiter
from flaredb.client.core.txn.admission.line import Line, Permit
from flaredb.client.core.txn.admission.permits import name_of
from flaredb.client.core.txn.admission.rows import ROW_WAITERS, RowLine, RowPermit, overloaded_row
from flaredb.client.core.txn.shared.overload import ADMITTING_MS
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.plan_driver import CROWD, PlanDriver, PlanRun, closed_error
from flaredb.client.txn.first_requests import FirstRequest
from flaredb.model.call_kinds import HEAVY, MEMORY_MS, tag_of
from flaredb.model.outcomes import BEHIND_MS
from flaredb.rpc.kv import KvLinks
from flaredb.txn.commands import Prewrite

TICK_MS = 20
SEARCHED_PER_MS = 200
"""The search for cancelled calls looks at no more waiting calls than this, on average."""


class Admission:
    """The lines of one driver: a concurrency limiter for each kind of call, and a line for each overloaded row.

    It finds each permit's line, and ticks the lines while they have calls. Use it on the driver's event loop.
    """

    def __init__(self, driver: PlanDriver, core: TxnCore, links: KvLinks) -> None:
        self._driver, self._core, self._links = driver, core, links
        self._loop = asyncio.get_running_loop()
        self._lines: dict[Hashable, Line] = {}
        self._prewrites: dict[Permit, list[PlanRun]] = {}
        """Those that wait until a store has accepted the first one of their commit."""
        self._paused: dict[FirstRequest, Callable[[], None]] = {}
        """What ends each first request that waits to be sent again."""
        self._is_ticking = self._is_woken = self._is_closed = False
        self._delay_ms = 0.0
        """How late the ticks are."""

        self._last_given_up = driver.core.last_given_up
        self._next_search_ms = self._behind_until_ms = self._queued_at_tick = 0
        core.local.backlog.follow(links.longest_delay_ms)
        links.on_delay = self._note_delay

    def _note_delay(self, delay_ms: int) -> None:
        if delay_ms >= BEHIND_MS:
            self._core.start_admitting()
            self._behind_until_ms = self._core.overload.admits_until_ms

    def admit(self, step: Admit, run: PlanRun) -> None:
        """Answer the step, at once if its permit is admitted already or there is room."""
        permit: Permit = step.permit
        line, driver = permit.line, self._driver
        if permit.is_exempt or (line is not None and line.owner is not self):  # or a fallback runs it
            run.tag = permit.tag
            run.answered(False)
        elif line is not None and permit.is_admitted:
            line.notice_departure(permit)
            self._begin(permit, run)
        elif self._is_closed or not (type(permit) is RowPermit or driver.admits(driver.queued - 1)):
            run.answered(closed_error if self._is_closed else driver.busy_error)
        else:
            driver.queued += 1
            joined = line or self._line_for(permit, step.due_ms)
            permit.waiters.append(partial(self._end_wait, step, run, joined))
            if line is None:
                if type(permit) is RowPermit and run.permit is not None:  # a caller's limit counts from that arrival
                    permit.arrived_ms = run.permit.arrived_ms
                    joined.cancellations = (run.permit.line or joined).cancellations  # also those of a lock's holders
                permit.is_given_up = _given_up(permit, run)
                joined.join(permit, step.due_ms)
            if driver.queued > self._queued_at_tick + CROWD:  # such a burst keeps the loop from its next tick
                self._core.overload.note_queue(True)

    def _line_for(self, permit: Permit, due_ms: int) -> Line:
        now_ms, limit_ms = self._core.now_ms(), due_ms - permit.arrived_ms
        route = None if permit.key is None else self._core.cache.find(permit.key, now_ms)
        permit.first_store = 0 if route is None else route.store_id
        name = permit.kind, permit.is_single and permit.first_store, limit_ms.bit_length()
        if (line := self._lines.get(name)) is None:
            if type(permit) is RowPermit:
                line = RowLine(self, ROW_WAITERS, self._core.now_ms, self._wake)
            else:
                tag = tag_of(name_of(permit.kind), limit_ms)
                line = ConcurrencyLimiter(self, tag, limit_ms, self._core.now_ms, self._wake)
            self._lines[name] = line
        if type(line) is ConcurrencyLimiter:
            permit.tag = line.tag
        if not self._is_ticking:
            self._is_ticking = True
            self._loop.call_later(TICK_MS / 1000, self._tick, now_ms + TICK_MS)
        return line

    def _begin(self, permit: Permit, run: PlanRun) -> None:
        permit.begin_plan(self._core.now_ms())
        permit.is_given_up = _given_up(permit, run)
        if type(permit) is not RowPermit:
            run.permit, run.tag = permit, permit.tag
        run.answered(True)

    def _end_wait(self, step: Admit, run: PlanRun, line: Line, is_admitted: bool) -> None:
        permit = step.permit
        self._driver.queued -= 1
        if is_admitted:
            self._begin(permit, run)
        elif self._is_closed:
            run.answered(closed_error)
        elif type(line) is not ConcurrencyLimiter:
            self._links.count_refusal(permit.first_store)
            run.answered(partial(overloaded_row, permit.key or b""))
        elif (permit.has_left or step.due_ms > permit.due_ms) and not run.is_given_up():
            self._loop.call_soon(self.admit, step, run)  # it was about another call of its transaction
        else:
            self._links.count_refusal(line.full_store or min(set().union(*line.stores.values()), default=0))
            run.answered(partial(overloaded, permit.key if permit.is_single else None, line.full_store))

    def send(self, permit: Permit, run: PlanRun) -> None:
        """Send a request of an admitted call. Under overload, the store may let its first one wait."""
        store_id, limiter = run.step.route.store_id, permit.line
        assert type(limiter) is ConcurrencyLimiter
        limiter.stores[permit.first_store].add(store_id)
        limiter.requests += 1
        is_new, permit.requests = not permit.requests, permit.requests + 1
        is_prewrite = run.method.name == "KvPrewrite"
        if is_new and self._core.now_ms() < self._behind_until_ms and not run.step.is_limited:
            command: object = run.step.command
            if type(command) is Prewrite and any((link.delay_ms or 0) >= BEHIND_MS for link in self._links.all()):
                self._prewrites[permit] = [run]
                self._core.local.backlog.begin_prewrite(command.start_ts)
                self._loop.call_soon(self._send_prewrites, permit, limiter, command.start_ts)
            else:
                FirstRequest(permit, limiter, run, self._links, self._paused).send()
        elif is_prewrite and permit in self._prewrites:
            self._prewrites[permit].append(run)
        else:
            self._links.send(store_id, run, run.step.is_limited)

    def _send_prewrites(self, permit: Permit, limiter: ConcurrencyLimiter, start_ts: int) -> None:
        """Let the store that is furthest behind admit a commit that has read nothing."""

        def end() -> None:
            del self._prewrites[permit]
            self._core.local.backlog.end_prewrite(start_ts)

        runs = self._prewrites[permit]
        candidates = (run for run in runs if not run.step.is_limited)
        runs.remove(run := max(candidates, key=lambda each: self._links.last_delay_ms(each.step.route.store_id)))
        FirstRequest(permit, limiter, run, self._links, self._paused, runs, end).send()

    def _wake(self) -> None:
        if not self._is_woken:
            self._is_woken = True
            self._loop.call_soon(self._advance)

    def _advance(self) -> None:
        self._is_woken = False
        for line in [line for line in self._lines.values() if line.waiting]:
            line.advance()

    def _tick(self, due_ms: int) -> None:
        if self._driver.closed:
            self.close()
            return
        now_ms, driver, links = self._core.now_ms(), self._driver, self._links
        busy = [line for line in self._lines.values() if line.running or line.waiting]
        self._lines = {
            name: line
            for name, line in self._lines.items()
            if line.running or line.waiting or now_ms - line.used_ms < ADMITTING_MS
        }
        self._is_ticking = bool(busy)
        if busy:
            self._loop.call_later(TICK_MS / 1000, self._tick, now_ms + TICK_MS)
        self._delay_ms += (now_ms - due_ms - self._delay_ms) / 4
        if driver.queued:
            self._core.start_admitting()
        if self._last_given_up is not driver.core.last_given_up and now_ms >= self._next_search_ms:
            self._last_given_up = driver.core.last_given_up
            self._next_search_ms = now_ms + driver.queued // SEARCHED_PER_MS
            for line in busy:
                line.drop_departed()
        is_loop_full = self._tick_limiters(now_ms, math.exp((due_ms - TICK_MS - now_ms) / MEMORY_MS))
        is_all_full = is_loop_full or all(links.delay_ms(link.store_id) >= BEHIND_MS for link in links.all())
        self._core.overload.note_queue(driver.queued > 0 and is_all_full)
        self._advance()
        self._queued_at_tick = driver.queued

    def _tick_limiters(self, now_ms: int, kept: float) -> bool:
        """True if the client's own loop is full. It then is for the heavy kinds, as a store would be."""
        limiters = [line for line in self._lines.values() if type(line) is ConcurrencyLimiter]
        shortest_ms = min((limiter.queued_ms(now_ms) for limiter in limiters), default=math.inf)
        is_full = self._delay_ms * DELAYS_PER_CALL >= shortest_ms
        heavy = HEAVY * max((limiter.requests for limiter in limiters), default=0)
        for limiter in limiters:
            if limiter.running or limiter.waiting:
                counts = is_full and limiter.requests >= heavy
                limiter.tick(self._links.delay_for_ms, *((self._delay_ms, shortest_ms) if counts else (0, 0)))
            limiter.requests *= kept
        return is_full

    def close(self) -> None:
        """End the calls that wait, with ClosedError."""
        self._is_closed = True
        while self._paused:
            self._paused.popitem()[1]()
        for line in list(self._lines.values()):
            line.close()


def _given_up(permit: Permit, run: PlanRun) -> Callable[[], bool]:
    """A commit's plan goes on without its caller, and only the permit of its transaction knows that that has left."""
    if type(permit) is RowPermit and (outer := run.permit) is not None:
        return lambda: run.answer.done() or outer.has_left or outer.is_given_up()
    return run.answer.done
