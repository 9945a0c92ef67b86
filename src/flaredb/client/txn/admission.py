"""A client's side of admission: runs the limiters of one driver, and tells them what is full (ADR 109)."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from functools import partial

from flaredb.client.core.retry import overloaded
from flaredb.client.core.steps import Admit
from flaredb.client.core.txn.admission.kinds import name_of
from flaredb.client.core.txn.admission.limiter import Limiter, LoopLimiter, StoreLimiter
from flaredb.client.core.txn.admission.line import Permit, Stage
from flaredb.client.core.txn.admission.rows import RowPermit, overloaded_row
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.runtime.plan_driver import CROWD, PlanDriver, PlanRun, closed_error
from flaredb.client.txn.first_requests import FirstRequest, note_sent
from flaredb.model.call_kinds import size_of, tag_of
from flaredb.model.load_control import FEW, LONG_MEMORY_MS, TICK_MS
from flaredb.model.observed_timeouts import ObservedTimeouts
from flaredb.model.outcomes import BEHIND_MS
from flaredb.rpc.kv import KvLinks
from flaredb.txn.commands import Prewrite

SEARCHED_PER_MS = 200
"""The search for cancelled calls looks at no more waiting calls than this, on average."""


class _Callers(list[Callable[[], bool]]):
    """Those of a transaction's overlapping calls."""

    def __call__(self) -> bool:
        """True if all have left."""
        return all(has_left() for has_left in self)


class Admission:
    """The limiters of one driver: one for its loop, and one for each kind of call at each store and overloaded row.

    It finds each permit's limiter, and ticks them while they have calls. Use it on the driver's event loop.
    """

    def __init__(self, driver: PlanDriver, core: TxnCore, links: KvLinks) -> None:
        self._driver, self._core, self._links = driver, core, links
        self._loop = asyncio.get_running_loop()
        self._calls = LoopLimiter(CROWD, core.now_ms, self._wake)
        self._stores: dict[tuple[int, int], StoreLimiter] = {}
        self._rows: dict[tuple[bytes, int], Limiter] = {}
        """By store or key, and by tag."""
        self._cancellations: dict[int, ObservedTimeouts] = {}
        """By tag, and by the negative size of a time limit."""
        self._held: dict[Permit, dict[PlanRun, list[PlanRun]]] = {}
        """The requests that wait together, by the one that the others follow. A transaction can have several groups."""
        self._paused: dict[FirstRequest, Callable[[], None]] = {}
        """What ends each first request that waits to be sent again."""
        self._woken: dict[Limiter, None] = {}
        self._is_ticking = self._is_closed = False
        self._last_given_up = driver.core.last_given_up
        self._next_search_ms = self._behind_until_ms = self._last_store_id = 0
        core.local.backlog.follow(links.longest_delay_ms)
        links.on_delay, driver.on_pause = self._note_delay, self._calls.charge

    def _note_delay(self, delay_ms: int) -> None:
        if delay_ms >= BEHIND_MS:
            self._core.start_admitting()
            self._behind_until_ms = self._core.overload.admits_until_ms

    # ------------------------------------------------ calls and rows

    def admit(self, step: Admit, run: PlanRun) -> None:
        """Answer the step, at once if its permit is admitted already or there is room."""
        permit: Permit = step.permit
        line, driver = permit.line, self._driver
        if permit.is_exempt or (line is not None and line.limiter is not self._calls):  # or a fallback runs it
            self._calls.charge(permit.call or permit)
            run.tag = permit.tag
            run.answered(False)
        elif permit.stage in (Stage.RUNNING, Stage.OVER):
            self._calls.charge(permit)
            permit.notice_departure(self._core.now_ms())
            self._begin(permit, run)
        elif self._is_closed or not (type(permit) is RowPermit or driver.admits(driver.queued - 1)):
            run.answered(closed_error if self._is_closed else driver.busy_error)
        else:
            driver.queued += 1
            permit.waiters.append(partial(self._end_wait, step, run))
            if permit.stage is Stage.NEW:
                permit.due_ms, permit.is_given_up = step.due_ms, run.answer.done
                self._limiter_for(permit, run).join(permit)
                self._core.overload.note_queue(self._calls.waiting > 0)
                self._keep_ticking()

    def _limiter_for(self, permit: Permit, run: PlanRun) -> Limiter:
        if type(permit) is RowPermit:
            if (call := run.permit) is not None:  # a caller's limit counts from the arrival of its call
                permit.call, permit.arrived_ms, permit.cancellations = call, call.arrived_ms, call.cancellations
            else:
                permit.cancellations = ObservedTimeouts()
            if (name := (permit.key, permit.tag)) not in self._rows:
                self._rows[name] = Limiter(FEW, self._core.now_ms, self._wake)
            return self._rows[name]
        limit_ms, known = permit.due_ms - permit.arrived_ms, self._cancellations
        permit.tag = tag_of(name_of(permit.kind), limit_ms)
        if permit.tag not in known:
            alike = known.setdefault(-size_of(limit_ms), ObservedTimeouts(LONG_MEMORY_MS))
            known[permit.tag] = ObservedTimeouts(LONG_MEMORY_MS, alike)
        permit.cancellations = known[permit.tag]
        return self._calls

    def _begin(self, permit: Permit, run: PlanRun) -> None:
        others = permit.is_given_up
        callers = others if type(others) is _Callers and not others() else _Callers()
        callers.append(run.answer.done)
        permit.plans, permit.has_left, permit.is_given_up = permit.plans + 1, False, callers
        if type(permit) is not RowPermit:
            run.permit = permit
        run.answered(True)

    def _end_wait(self, step: Admit, run: PlanRun, is_admitted: bool) -> None:
        permit = step.permit
        self._driver.queued -= 1
        if is_admitted:
            self._begin(permit, run)
        elif self._is_closed:
            run.answered(closed_error)
        elif type(permit) is RowPermit:
            route = self._core.cache.find(permit.key, self._core.now_ms())
            self._links.count_refusal(0 if route is None else route.store_id)
            run.answered(partial(overloaded_row, permit.key))
        elif (permit.has_left or step.due_ms > permit.due_ms) and not run.is_given_up():
            self._loop.call_soon(self.admit, step, run)  # it was about another call of its transaction
        else:
            self._links.count_refusal(self._last_store_id)
            run.answered(partial(overloaded, permit.key, 0))

    # ------------------------------------------------ requests

    def send(self, permit: Permit, run: PlanRun) -> None:
        """Send a request of an admitted call, or let it wait for a store that is behind."""
        self._calls.charge(permit)
        self._last_store_id = run.step.route.store_id
        for first, runs in self._held.get(permit, {}).items():
            if _share_their_fate(first, run, self._links):
                runs.append(run)
                return
        if self._may_wait(permit, run):
            self._held.setdefault(permit, {})[run] = [run]
            command: object = run.step.command
            if type(command) is Prewrite:
                self._core.local.backlog.begin_prewrite(command.start_ts)
            if self._links.longest_delay_ms():  # its plan may be about to make more requests
                self._loop.call_soon(self._send_first, permit, run)
            else:
                self._send_first(permit, run)
        else:
            self._pass(permit, run)

    def _may_wait(self, permit: Permit, run: PlanRun) -> bool:
        """True for a call's first request, and for one to a store that is far more behind than all that it has used."""
        store_id = run.step.route.store_id
        if run.step.is_limited or permit.has_written or store_id in permit.stores:
            return False
        if not self._links.is_connected(store_id):  # it may be behind
            return True
        if permit.stores:
            return self._links.last_delay_ms(store_id) >= max(FEW * max(permit.stores.values()), BEHIND_MS)
        return self._core.now_ms() < self._behind_until_ms

    def _pass(self, permit: Permit, run: PlanRun) -> None:
        self._core.overload.note_response()
        note_sent(permit, run, self._links)
        self._links.send(run.step.route.store_id, run, run.step.is_limited)

    def _send_first(self, permit: Permit, first: PlanRun) -> None:
        """Of the requests that a call has made together, the one to the store that is furthest behind waits."""
        runs = (held := self._held[permit])[first]
        command: object = first.step.command

        def end() -> None:
            del held[run]
            if not held:
                del self._held[permit]
            self._core.overload.note_response()
            if type(command) is Prewrite:
                self._core.local.backlog.end_prewrite(command.start_ts)

        candidates = (run for run in runs if not run.step.is_limited)
        runs.remove(run := max(candidates, key=lambda each: self._links.last_delay_ms(each.step.route.store_id)))
        held[run] = held.pop(first)
        if (name := (run.step.route.store_id, permit.tag)) not in self._stores:
            self._stores[name] = StoreLimiter(self._core.now_ms, self._wake)
        resend = partial(self.send, permit)
        FirstRequest(permit, self._stores[name], run, self._links, self._paused, runs, end, resend).ask()
        if self._is_closed:
            self._stores[name].close()
        self._keep_ticking()

    def _free_followers(self) -> None:
        """Let no request wait for one at another store whose caller has left. That store may never respond."""
        groups = [(permit, *group) for permit, held in self._held.items() for group in held.items()]
        for permit, first, runs in groups:
            for run in list(runs) if first.is_given_up() else ():
                if not (run.is_given_up() or _share_their_fate(first, run, self._links)):
                    runs.remove(run)
                    self.send(permit, run)

    # ------------------------------------------------ ticks

    def _wake(self, limiter: Limiter) -> None:
        if not self._woken:
            self._loop.call_soon(self._advance)
        self._woken[limiter] = None

    def _advance(self) -> None:
        woken, self._woken = self._woken, {}
        for limiter in woken:
            limiter.advance()

    def _limiters(self) -> list[Limiter]:
        return [self._calls, *self._stores.values(), *self._rows.values()]

    def _keep_ticking(self) -> None:
        if not self._is_ticking:
            self._is_ticking = True
            self._loop.call_later(TICK_MS / 1000, self._tick, self._core.now_ms() + TICK_MS)

    def _tick(self, due_ms: int) -> None:
        self._is_ticking = False
        if self._driver.closed:
            self.close()
            return
        now_ms, driver, links = self._core.now_ms(), self._driver, self._links
        self._forget(now_ms)
        busy = [limiter for limiter in self._limiters() if limiter.running or limiter.waiting]
        if busy or self._paused:
            self._keep_ticking()
        if waiting := sum(limiter.waiting for limiter in busy):
            self._core.start_admitting()
        if self._last_given_up is not driver.core.last_given_up and now_ms >= self._next_search_ms:
            self._last_given_up = driver.core.last_given_up
            self._next_search_ms = now_ms + (waiting + len(self._held)) // SEARCHED_PER_MS
            for limiter in busy:
                limiter.drop_departed()
            for request in [each for each in self._paused if each.is_unwanted()]:  # later writes may wait for it
                self._paused.pop(request)()
            self._free_followers()
        self._calls.tick(now_ms - due_ms)
        kinds = Counter(store_id for (store_id, _), limiter in self._stores.items() if limiter.running)
        for (store_id, tag), limiter in self._stores.items():  # half of a connection is kept for work that has begun
            most = links.settings.unanswered_max / 2 / (kinds[store_id] or 1)
            limiter.tick(links.is_full_for(store_id, tag), most)
        for limiter in busy:
            limiter.advance()
        self._core.overload.note_queue(self._calls.waiting > 0)

    def _forget(self, now_ms: int) -> None:
        for limiter in self._limiters():
            limiter.forget(now_ms)
        self._stores = {name: each for name, each in self._stores.items() if each.lines or each.running}
        self._rows = {name: each for name, each in self._rows.items() if each.lines or each.running}

    def close(self) -> None:
        """End the calls that wait, with ClosedError."""
        self._is_closed = True
        while self._paused:
            self._paused.popitem()[1]()
        for limiter in self._limiters():
            limiter.close()


def _share_their_fate(first: PlanRun, run: PlanRun, links: KvLinks) -> bool:
    """True for requests of one plan or commit, and for those that would both wait, and until the same time."""
    if first.answer.done == run.answer.done or first.method.name == run.method.name == "KvPrewrite":
        return True
    store_id = run.step.route.store_id
    if store_id != first.step.route.store_id and (first.is_given_up() or links.last_delay_ms(store_id) < BEHIND_MS):
        return False
    return abs(first.due_ms - run.due_ms) <= TICK_MS
