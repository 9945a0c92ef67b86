"""Decides when the requests of clients reach the store. For the core this is a delay in the network.

Requests pass at once if they are small, or if their client has the store to itself. The others wait here. Each round of
the event loop passes on a little work, of the client that has had the least, and of that client's connection that has
had the least. A client has only a little large work in the store at a time.

Invariants: every request is passed on or answered exactly once. The requests of a connection keep their order, except
that watches, and requests that end locks, go ahead. Those of one transaction keep their order.
See docs/design/load.md#fair-queue.
"""

import asyncio
import math
from collections.abc import Callable
from itertools import groupby
from operator import attrgetter
from typing import Any

from flaredb.model.commands import Get, Request, Write
from flaredb.model.errors import ServerIsBusy
from flaredb.model.limits import KIB, MIB
from flaredb.model.watch import Watch
from flaredb.server.fair_queue.accounts import IDLE_SECONDS, Account, Accounts, Flow, Running, Waiting
from flaredb.server.fair_queue.work import ends_locks, transaction_of, weight_of
from flaredb.store.costs import is_open_ended, read_work, work_of, write_work
from flaredb.store.footprints import footprint_of
from flaredb.store.messages import Input, RequestsReceived

GET_WORK = weight_of(read_work(1))
SMALL_WORK = 32 * KIB
ROUND_WORK = 256 * KIB
"""The work that one round passes on. Its last request may exceed it."""

RUNNING_WORK = MIB
RUNNING_SECONDS = 0.1
"""A client's next large request waits while the store has this much of its large work, unless that is older than this:
then it probably waits for a lock or for other stores. A read of unknown length counts as all of it."""

LIGHTER = 4
"""A connection queues beside another of the same client if it sends this many times the work at once."""

TIMER_SECONDS_MIN = 0.002
SAMPLE_SECONDS = 1.0

_FINISH_TAG = attrgetter("finish_tag")


class Gate:
    """Stands before ``submit``, and is the sink of the large requests that have waited. Use it on the loop's thread.

    Pre: the ``client`` of each request is its Connection, or None. Its sink has ``is_given_up``.
    """

    def __init__(self, submit: Callable[[Input], None], accounts: Accounts, loop: asyncio.AbstractEventLoop) -> None:
        self._submit = submit
        self._accounts = accounts
        self._loop = loop
        self._waiting: dict[Account, None] = {}
        self._virtual_time = 0
        """Among the clients: the start tag of the one that was served last (accounts.py)."""
        self._latest: Flow | None = None
        self._latest_other: Flow | None = None
        """The last active connection of another client than that of ``_latest``."""
        self._lightest: Flow | None = None
        self._round: asyncio.Handle | None = None
        self._round_s = math.inf
        self._sampling: asyncio.Handle | None = None
        self._answered: dict[Any, None] = {}
        self._is_closed = False

    def close(self) -> None:
        """Pass on all that waits, and from now on everything at once."""
        self._is_closed = True
        for handle in (self._round, self._sampling):
            if handle is not None:
                handle.cancel()
        self._run_round()

    def waiting_reads(self) -> list[Request]:
        """The reads of ranges that wait here. Admission counts them as long reads under way."""
        waiting = (each.request for account in self._waiting for flow in account.waiting for each in flow.ordinary)
        return [request for request in waiting if is_open_ended(footprint_of(request))]

    # ------------------------------------------------------------ arrivals

    def submit(self, item: Input) -> None:
        """Give requests to the store, now or in their turn."""
        assert isinstance(item, RequestsReceived)
        requests = item.requests
        connection = requests[0].client
        work = size_bytes = 0
        for request in requests:
            if request.client is not connection:
                for _, group in groupby(requests, attrgetter("client")):
                    self.submit(RequestsReceived(list(group)))
                return
            command = request.command
            if type(command) is Get:  # the two most frequent commands take a shortcut
                work += GET_WORK
            elif type(command) is Write:
                work += weight_of(write_work(len(command.operations), command.size_bytes), command.size_bytes)
                size_bytes += command.size_bytes
            else:
                footprint = footprint_of(request)
                work += weight_of(work_of(footprint), footprint.size_bytes)
                size_bytes += footprint.size_bytes
        if connection is None or self._is_closed:
            self._submit(item)
            return
        now_s = self._loop.time()
        flow = self._accounts.flows.get(connection) or self._add(connection, now_s)
        flow.count_answers()
        guessed = 0 if size_bytes else len(requests) * flow.mean_answer_bytes
        self._note_active(flow, work + guessed, now_s)
        account = flow.account
        if flow in account.waiting or (work + guessed > SMALL_WORK and self._is_contended(flow, now_s)):
            self._queue(flow, requests)
        else:
            _count(flow, len(requests), work, size_bytes)
            self._submit(item)

    def _add(self, connection: Any, now_s: float) -> Flow:
        if self._sampling is None:
            self._sampling = self._loop.call_later(SAMPLE_SECONDS, self._sample)
        return self._accounts.add(connection, now_s)

    def _sample(self) -> None:
        if self._accounts.sample(self._loop.time()):
            self._sampling = self._loop.call_later(SAMPLE_SECONDS, self._sample)
        else:
            self._sampling = self._latest = self._latest_other = self._lightest = None

    def _note_active(self, flow: Flow, work: int, now_s: float) -> None:
        flow.active_s = now_s
        flow.mean_work += (work - flow.mean_work) / 8 if flow.mean_work else work
        latest, lightest = self._latest, self._lightest
        if latest is not flow:
            if latest is not None and latest.account is not flow.account:
                self._latest_other = latest
            self._latest = flow
        if lightest is not flow:
            if lightest is None or flow.mean_work < lightest.mean_work or not _is_active(lightest, now_s):
                self._lightest = flow

    def _is_contended(self, flow: Flow, now_s: float) -> bool:
        """True if another client uses the store, or a much lighter connection, which may be another program's."""
        for other in (self._latest, self._latest_other):
            if other is not None and other.account is not flow.account and _is_active(other, now_s):
                return True
        other = self._lightest
        return other is not None and other.mean_work * LIGHTER <= flow.mean_work and _is_active(other, now_s)

    def _queue(self, flow: Flow, requests: list[Request]) -> None:
        account = flow.account
        for request in requests:
            command = request.command
            if type(command) is Watch:
                self._submit(RequestsReceived([request]))
                continue
            footprint = footprint_of(request)
            size_bytes, start_ts = footprint.size_bytes, transaction_of(command)
            work, guessed = weight_of(work_of(footprint), size_bytes), 0 if size_bytes else flow.mean_answer_bytes
            waiting = Waiting(request, work + guessed, work, size_bytes, start_ts)
            if ends_locks(command):
                self._hasten(flow, start_ts)
                flow.urgent.append(waiting)
            else:
                flow.ordinary[waiting] = None
                if start_ts:
                    flow.by_transaction.setdefault(start_ts, []).append(waiting)
        if not flow.urgent and not flow.ordinary:
            return
        account.waiting[flow] = self._waiting[account] = None
        self._plan(0)

    def _hasten(self, flow: Flow, start_ts: int) -> None:
        """Make the waiting requests of a transaction urgent."""
        for waiting in flow.by_transaction.pop(start_ts, ()):
            del flow.ordinary[waiting]
            flow.urgent.append(waiting)

    # ------------------------------------------------------------ rounds

    def _plan(self, at_s: float) -> None:
        """Have a round at that time or earlier; 0: soon."""
        if self._waiting and at_s < self._round_s:
            if self._round is not None:
                self._round.cancel()
            self._round_s = at_s
            self._round = self._loop.call_at(at_s, self._run_round) if at_s else self._loop.call_soon(self._run_round)

    def _run_round(self) -> None:
        self._round, self._round_s = None, math.inf
        now_s = self._loop.time()
        passed: list[Request] = []
        left, next_s = math.inf if self._is_closed else ROUND_WORK, math.inf
        for account in sorted(self._waiting, key=_FINISH_TAG):
            for running in [each for each in account.running if each.until_s <= now_s]:
                _end(account, running)
            for flow in sorted(account.waiting, key=_FINISH_TAG):
                if left <= 0:
                    break
                work, goes_on_s = self._serve_flow(flow, left, passed, now_s)
                left -= work
                next_s = min(next_s, goes_on_s)
                if work:
                    self._virtual_time = max(self._virtual_time, account.finish_tag)
                    account.finish_tag = self._virtual_time + work
                    account.virtual_time = max(account.virtual_time, flow.finish_tag)
                    flow.finish_tag = account.virtual_time + work
                if not flow.urgent and not flow.ordinary:
                    del account.waiting[flow]
            if not account.waiting:
                del self._waiting[account]
        self._plan(0 if left <= 0 else max(next_s, now_s + TIMER_SECONDS_MIN))
        if passed:
            self._submit(RequestsReceived(passed))
        self.flush()

    def _serve_flow(self, flow: Flow, left: float, passed: list[Request], now_s: float) -> tuple[int, float]:
        """Add the requests that may go to ``passed``. Returns their work, and when the next one may go."""
        account, work = flow.account, 0
        is_shared = not self._is_closed and self._is_contended(flow, now_s)
        flow.count_answers()
        if flow.connection.is_closed:
            self._drop_ordinary(flow)
        while (flow.urgent or flow.ordinary) and (work < left or not is_shared):
            waiting = flow.urgent[0] if flow.urgent else next(iter(flow.ordinary))
            if _is_given_up(waiting.request) and not ends_locks(waiting.request.command):
                self._drop_first(flow, waiting)
                continue
            if is_shared and waiting.work > SMALL_WORK:
                if account.running_work >= RUNNING_WORK:
                    return work, next(iter(account.running)).until_s
                runs_alone = is_open_ended(footprint_of(waiting.request))
                running = Running(RUNNING_WORK if runs_alone else waiting.work, now_s + RUNNING_SECONDS)
                account.running[running] = None
                account.running_work += running.work
                waiting.request.token = (self, (waiting.request.token, account, running))
            if flow.urgent:
                flow.urgent.popleft()
            elif waiting.start_ts:
                self._hasten(flow, waiting.start_ts)
                flow.urgent.popleft()
            else:
                del flow.ordinary[waiting]
            _count(flow, 1, waiting.sure_work, waiting.size_bytes)
            passed.append(waiting.request)
            work += waiting.work
        return work, math.inf

    def _drop_first(self, flow: Flow, waiting: Waiting) -> None:
        """Its client no longer waits, and may have written a newer value since, on another connection."""
        if flow.urgent:
            flow.urgent.popleft()
        else:
            del flow.ordinary[waiting]
            if later := flow.by_transaction.pop(waiting.start_ts, [])[1:]:
                flow.by_transaction[waiting.start_ts] = later
        self._give(waiting.request.token, ServerIsBusy("the call was given up while the request waited", 0))

    def _drop_ordinary(self, flow: Flow) -> None:
        """The client may have repeated these on a new connection, and written newer values since.

        See docs/design/clients.md#failures.
        """
        flow.by_transaction.clear()
        for waiting in list(flow.ordinary):
            del flow.ordinary[waiting]
            self._give(waiting.request.token, ServerIsBusy("the connection was closed while the request waited", 0))

    # ------------------------------------------------------------ sink

    def answer(self, slot: tuple[Any, Account, Running], result: Any) -> None:
        """Pass on the result of a large request. One that was referred has a second result."""
        token, account, running = slot
        if running in account.running:
            _end(account, running)
            self._plan(0)
        self._give(token, result)

    def token_within(self, slot: tuple[Any, Account, Running]) -> Any:
        """The token that the request had before."""
        return slot[0]

    def is_given_up(self, slot: tuple[Any, Account, Running]) -> bool:
        """True if the client no longer waits."""
        sink, inner = slot[0]
        return bool(sink.is_given_up(inner))

    def flush(self) -> None:
        """Flush the sinks that have got results."""
        sinks, self._answered = self._answered, {}
        for sink in sinks:
            sink.flush()

    def _give(self, token: Any, result: Any) -> None:
        sink, slot = token
        self._answered[sink] = None
        sink.answer(slot, result)


def _is_given_up(request: Request) -> bool:
    sink, slot = request.token
    return bool(sink.is_given_up(slot))


def _count(flow: Flow, requests: int, work: int, size_bytes: int) -> None:
    account = flow.account
    flow.unmeasured += requests
    account.requests += requests
    account.work += work
    account.bytes_written += size_bytes


def _end(account: Account, running: Running) -> None:
    del account.running[running]
    account.running_work -= running.work


def _is_active(flow: Flow, now_s: float) -> bool:
    return now_s - flow.active_s < IDLE_SECONDS and not flow.connection.is_closed
