"""A client's side of admission: runs the limiters of one driver, and tells them how loaded the stores are (ADR 109)."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable
from functools import partial

from flaredb.client.core.retry import overloaded
from flaredb.client.core.steps import Admit
from flaredb.client.core.txn.admission.limiter import ConcurrencyLimiter, Permit
from flaredb.client.core.txn.shared.overload import ADMITTING_MS
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.plan_driver import PlanDriver, PlanRun, closed_error
from flaredb.client.txn.first_requests import FirstRequest
from flaredb.model.outcomes import BEHIND_MS
from flaredb.rpc.kv import KvLinks
from flaredb.txn.commands import Prewrite

TICK_MS = 20
SEARCHED_PER_MS = 200
"""The search for cancelled calls looks at no more waiting calls than this, on average."""


class Admission:
    """The concurrency limiters of one driver. It finds each permit's limiter, and ticks them while they have calls.

    Use it on the driver's event loop.
    """

    def __init__(self, driver: PlanDriver, core: TxnCore, links: KvLinks) -> None:
        self._driver, self._core, self._links = driver, core, links
        self._loop = asyncio.get_running_loop()
        self._limiters: dict[Hashable, ConcurrencyLimiter] = {}
        self._first_requests: dict[Permit, FirstRequest] = {}
        self._is_ticking = self._is_woken = self._is_closed = False
        self._delay_ms = 0.0
        """How late the ticks are."""

        self._last_given_up = driver.core.last_given_up
        self._next_search_ms = self._behind_until_ms = 0
        core.local.backlog.follow(links.longest_delay_ms)
        links.on_delay = self._note_delay

    def _note_delay(self, delay_ms: int) -> None:
        if delay_ms >= BEHIND_MS:
            self._core.start_admitting()
            self._behind_until_ms = self._core.overload.admits_until_ms

    def admit(self, step: Admit, run: PlanRun) -> None:
        """Answer the step, at once if its permit is admitted already or there is room."""
        permit: Permit = step.permit
        limiter, driver = permit.limiter, self._driver
        if (
            limiter is not None and limiter.owner is not self
        ):  # a fallback must not touch the limiters of the blocked thread
            run.answered(False)
        elif limiter is not None and permit.is_admitted:
            limiter.notice_departure(permit)
            self._begin(permit, run)
        elif self._is_closed or not driver.admits(driver.queued - 1):
            run.answered(closed_error if self._is_closed else driver.busy_error)
        else:
            driver.queued += 1
            self._core.overload.note_queue(driver.queued)
            joined = limiter or self._limiter_for(permit, step.due_ms)
            permit.waiters.append(partial(self._end_wait, step, run, joined))
            if limiter is None:
                permit.is_given_up = run.answer.done
                joined.join(permit, step.due_ms)

    def _limiter_for(self, permit: Permit, due_ms: int) -> ConcurrencyLimiter:
        now_ms, limit_ms = self._core.now_ms(), due_ms - permit.arrived_ms
        route = None if permit.key is None else self._core.cache.find(permit.key, now_ms)
        name = permit.kind, route and route.store_id, limit_ms.bit_length()
        if (limiter := self._limiters.get(name)) is None:
            call_ms = self._core.options.timeout_ms if permit.has_reruns else limit_ms
            limiter = self._limiters[name] = ConcurrencyLimiter(self, limit_ms, call_ms, self._core.now_ms, self._wake)
        if not self._is_ticking:
            self._is_ticking = True
            self._loop.call_later(TICK_MS / 1000, self._tick, now_ms + TICK_MS)
        return limiter

    def _begin(self, permit: Permit, run: PlanRun) -> None:
        permit.begin_plan(self._core.now_ms())
        permit.is_given_up, run.permit = run.answer.done, permit
        run.answered(True)

    def _end_wait(self, step: Admit, run: PlanRun, limiter: ConcurrencyLimiter, is_admitted: bool) -> None:
        self._driver.queued -= 1
        self._core.overload.note_queue(self._driver.queued)
        if is_admitted:
            self._begin(step.permit, run)
        elif self._is_closed:
            run.answered(closed_error)
        elif (step.permit.has_left or step.due_ms > step.permit.due_ms) and not run.is_given_up():
            self._loop.call_soon(self.admit, step, run)  # it was about another call of its transaction
        else:
            self._links.count_refusal(limiter.slowest_store)
            run.answered(partial(overloaded, step.permit.key))

    def send(self, permit: Permit, run: PlanRun) -> None:
        """Send a request of an admitted call. Under overload, the store may let its first one wait."""
        store_id, limiter = run.step.route.store_id, permit.limiter
        assert limiter is not None
        limiter.stores.add(store_id)
        is_new, permit.requests = not permit.requests, permit.requests + 1
        if is_new and (limiter.is_strained or self._core.now_ms() < self._behind_until_ms) and not run.step.is_limited:
            command: object = run.step.command
            start_ts = command.start_ts if type(command) is Prewrite else 0
            first = FirstRequest(permit, limiter, run, self._links, partial(self._end_first_request, permit, start_ts))
            if self._links.delay_ms(store_id) >= BEHIND_MS:
                self._first_requests[permit] = first
                if start_ts:
                    self._core.local.backlog.begin_prewrite(start_ts)
            first.send()
        elif run.method.name == "KvPrewrite" and permit in self._first_requests:
            self._first_requests[permit].followers.append(run)
        else:
            self._links.send(store_id, run, run.step.is_limited)

    def _end_first_request(self, permit: Permit, start_ts: int) -> None:
        self._first_requests.pop(permit, None)
        self._core.local.backlog.end_prewrite(start_ts)

    def _wake(self) -> None:
        if not self._is_woken:
            self._is_woken = True
            self._loop.call_soon(self._advance)

    def _advance(self) -> None:
        self._is_woken = False
        for limiter in [limiter for limiter in self._limiters.values() if limiter.waiting]:
            limiter.advance()

    def _tick(self, due_ms: int) -> None:
        if self._driver.closed:
            self.close()
            return
        now_ms, driver, delay_of = self._core.now_ms(), self._driver, self._links.delay_ms
        busy = [limiter for limiter in self._limiters.values() if limiter.running or limiter.waiting]
        self._limiters = {
            name: limiter
            for name, limiter in self._limiters.items()
            if limiter.running or limiter.waiting or now_ms - limiter.used_ms < ADMITTING_MS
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
            for limiter in busy:
                limiter.drop_departed()
        for limiter in busy:
            limiter.slowest_store = max(limiter.stores, key=delay_of, default=0)
            limiter.tick(delay_of(limiter.slowest_store), self._delay_ms)
        self._advance()

    def close(self) -> None:
        """End the calls that wait, with ClosedError."""
        self._is_closed = True
        for limiter in list(self._limiters.values()):
            limiter.close()
