"""Runs the plans of one synchronous client: on the caller's thread if it is alone, else on a background thread.

Whoever holds the *turn* may use the client's core, its driver and their event loop (ADR 54).

- A caller takes it for the first step of its plan. If no other call is under way, it keeps it, and does the I/O itself.
- The background thread takes it for calls of several threads, for tasks (connecting, asking PD), and between calls.

A signal handler may raise in a caller at any point. That is why a caller works for no other one: if it is interrupted
anywhere but in its wait, the loop and the driver are replaced, and no other call is lost with them.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from asyncio import _get_running_loop, _set_running_loop
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any, cast

from flaredb.client.core.errors import ClosedError, UndeterminedError, WrongLoopError
from flaredb.client.core.region_cache import RegionCache
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan
from flaredb.client.driver import Driver
from flaredb.client.forks import fork_error
from flaredb.client.plan_driver import closed_error
from flaredb.client.turn_loop import READ, Bell, Events, TurnLoop, new_poll, start_thread

if TYPE_CHECKING:
    from flaredb.client.core.txn.regions import TxnCore

PARK_MS = 5
"""While callers do the I/O, the background thread looks this often whether they have stopped."""

RAW_PARK_MS = 100
"""The same for a client without transactions, whose calls leave no work behind."""

FRESH_S = 0.001
"""If nobody has read the sockets for so long, a caller does before it sends: a server may have closed one."""

LOOK_S = 1.0
"""How often a thread that waits for the background thread checks that it still runs."""

SILENT_LOOKS_MAX = 15
"""A call fails after this many checks in a row during which the loop did nothing."""

CLOSE_DEADLINE_S = 10.0

_TURN = 0
_UNSTARTED: Any = object()


class Ticket:
    """One call: it receives the plan's result, and stands for its thread as the holder of the turn."""

    is_callers = True
    is_over = False
    has_left = False
    """The caller was interrupted, and waits no longer."""

    value: Any = None
    error: BaseException | None = None
    lock: Any = None
    """Released at the end, if the background thread works for this call."""

    runner: Runner
    thread = 0

    def done(self) -> bool:
        """True if the thread has stopped waiting."""
        return self.has_left

    def set_result(self, result: Any, /) -> None:
        """Take the plan's result."""
        self.value = result
        self.is_over = True
        if self.lock is not None:
            self.runner.served.discard(self)
            self.lock.release()

    def set_exception(self, error: BaseException, /) -> None:
        """Take the error that the plan raised."""
        self.error = error
        self.set_result(None)

    def result(self) -> Any:
        """Wait for the end; the result, or raise the error. Interrupted, as by Ctrl-C, the plan is given up."""
        if not self.is_over:
            try:
                self.runner.wait_for(self)
            except BaseException:
                self.has_left = True
                self.runner.served.discard(self)
                raise
        if self.error is not None:
            try:
                raise self.error
            finally:
                self.error = None
        return self.value


class Runner:
    """The connections of one synchronous client in one process."""

    def __init__(self, core: Core) -> None:
        """Errors: ConfigError; ClosedError if the interpreter has begun to free its modules."""
        if sys.is_finalizing():
            raise ClosedError("the interpreter is shutting down: a client's first call must come earlier")
        self.pid = os.getpid()
        self.is_inherited = False
        """This is a forked child, in which greenlets of the parent may still be inside."""

        self.served: set[Ticket] = set()
        """The calls that the background thread works for."""

        self._core = core
        self._bell = Bell()
        """Wakes the background thread."""
        self._callers_bell = Bell()
        """Wakes a caller that should leave the I/O to it."""
        self._loop = self._new_loop()
        self._driver = Driver(core, self._loop)
        self._turn: dict[int, Ticket] = {}
        """Has the holder. Unlike with a lock, an interrupted thread can always tell whether it got it."""

        self._work: deque[Callable[[], None]] = deque()
        self._has_rung = False
        self._is_damaged = False
        """Set while a caller works on the loop; it stays set if the caller is interrupted."""

        self._is_watching = False
        """The background thread waits for the sockets and timers that it saw last, without the turn."""

        self._is_turn_wanted = False
        self._calls = 0
        self._turns = 0
        self._polled_s = 0.0
        self._is_closing = False
        self._closing: asyncio.Task[None] | None = None
        self._closers: set[Ticket] = set()
        self._is_closed = False
        self._server = Ticket()
        """Stands for the background thread."""

        self._has_thread = True
        try:
            self._has_thread = start_thread(self._serve)
        except BaseException:
            self.begin_close()
            raise

    # ------------------------------------------------------------ callers

    def run(self, plan: Plan[object]) -> Any:
        """Run a plan, and return its result. Errors: the plan's."""
        ticket, turn = Ticket(), self._turn
        ticket.thread = threading.get_ident()
        try:
            holder = turn.setdefault(_TURN, ticket)
            if holder is ticket:
                self._take_turn(plan, ticket)
                del turn[_TURN]
                if self._is_turn_wanted or (self._work and not self._has_rung):
                    self._ring()
            elif holder.thread == ticket.thread and not holder.has_left and not sys.is_finalizing():
                return self._run_nested(plan, holder)
            else:
                self._hand_over(plan, _UNSTARTED, ticket)
                if not self._has_rung:
                    self._ring()
            if not ticket.is_over:
                self.wait_for(ticket)
        except BaseException:
            ticket.has_left = True  # the background thread takes the turn back
            self.served.discard(ticket)
            self._ring()
            raise
        return ticket.value if ticket.error is None else ticket.result()

    def begin(self, plan: Plan[object]) -> Ticket:
        """Start a plan that goes on while its caller does something else."""
        ticket = Ticket()
        if self._is_held_here():
            ticket.set_result(self.run(plan))
            return ticket
        try:
            self._hand_over(plan, _UNSTARTED, ticket)
            self._ring()
        except BaseException:
            ticket.has_left = True
            self.served.discard(ticket)
            raise
        return ticket

    def close(self) -> None:
        """Close the connections, and wait for that if this thread can."""
        ticket = Ticket()
        self._enlist(ticket)
        self._closers.add(ticket)
        self.begin_close()
        if not self._is_held_here():
            with suppress(ClosedError):
                ticket.result()

    def begin_close(self) -> None:
        """Start to close. Safe in a finalizer."""
        self._work.append(self._close)
        self._ring()

    def wait_for(self, ticket: Ticket) -> None:
        """Wait until the background thread has ended the call. Errors: UndeterminedError if it is stuck; ForkError."""
        seen, silent = self._turns, 0
        while not ticket.is_over:
            if self.is_inherited or self.pid != os.getpid():
                raise fork_error()
            if self._is_closed and not ticket.is_over:
                raise closed_error()
            if sys.is_finalizing() or not self._has_thread:
                self._serve(ticket)
            elif not ticket.lock.acquire(timeout=LOOK_S):
                self._ring()
                seen, silent = self._turns, silent + 1 if self._turns == seen else 0
                if silent >= SILENT_LOOKS_MAX:
                    raise UndeterminedError(
                        f"the thread that serves the client's connections has been blocked for {silent * LOOK_S:g} s, "
                        "and the outcome of this call is unknown: a __del__ method or a logging handler that runs "
                        "there may wait for a lock that this thread holds"
                    )

    def _take_turn(self, plan: Plan[object], ticket: Ticket) -> None:
        """Take the plan's first step, and go on for as long as no other call and no task needs the loop."""
        loop, driver, work = self._loop, self._driver, self._work
        if not driver.admits(len(work)):
            self._hand_over(plan, _UNSTARTED, ticket)
            return
        try:
            step = plan.send(None)
        except StopIteration as stop:
            ticket.value, ticket.is_over = stop.value, True
            return
        except Exception as error:
            error.__suppress_context__ = True
            ticket.set_exception(error)
            return
        if self.served or work or loop.ready or self._is_closing or (self._is_watching and not loop.is_shareable):
            self._hand_over(plan, step, ticket)
            return
        self._calls += 1
        outer, poll, bell = _get_running_loop(), loop.poll.poll, self._callers_bell.fd
        events = poll(0) if monotonic() - self._polled_s > FRESH_S else None
        try:
            self._is_damaged = loop.is_strict = True
            _set_running_loop(loop)
            if events:
                loop.dispatch(events)
            driver.adopt(plan, step, ticket)
            while loop.gathered:
                loop.gathered.popleft()()
            while not (ticket.is_over or work or loop.ready):
                timeout_ms = loop.timeout_ms()
                _set_running_loop(outer)
                self._is_damaged = False
                if self._is_watching:
                    self._is_watching = False
                    self._ring()
                events = poll(timeout_ms)
                if self.is_inherited:
                    raise fork_error()
                self._polled_s = monotonic()
                self._is_damaged = True
                _set_running_loop(loop)
                if (bell, READ) in events:
                    self._callers_bell.reset()
                loop.dispatch(events)
        finally:
            _set_running_loop(outer)
        self._is_damaged = loop.is_strict = False
        if not ticket.is_over:
            self._enlist(ticket)
        if work or loop.ready or self._is_watching:
            self._is_watching, self._is_turn_wanted = False, True

    def _hand_over(self, plan: Plan[object], step: Any, ticket: Ticket) -> None:
        self._enlist(ticket)
        self._work.append(partial(self._start, plan, step, ticket))

    def _enlist(self, ticket: Ticket) -> None:
        lock = threading.Lock()
        lock.acquire()
        ticket.runner = self
        ticket.lock = lock
        self.served.add(ticket)

    def _is_held_here(self) -> bool:
        holder = self._turn.get(_TURN)
        is_held = holder is not None and holder.thread == threading.get_ident() and not holder.has_left
        return is_held and not sys.is_finalizing()

    def _run_nested(self, plan: Plan[object], holder: Ticket) -> Any:
        """Run a plan for a signal handler or finalizer that has interrupted a call, on connections of its own."""
        if holder is self._server:
            raise WrongLoopError(
                "this call would wait for itself: Python ran a __del__ method, a weakref callback or a logging handler "
                "on the thread that serves the client's connections; make the call in another thread"
            )
        on_drop_store, was_keeping = self._core.on_drop_store, getattr(self._core.txn, "is_keeping", False)
        spare = Runner(self._core)
        try:
            return spare.run(plan)
        finally:
            spare.close()
            self._core.on_drop_store = on_drop_store
            if not was_keeping:
                self._work.append(self._keep_transactions)
                self._ring()

    def _ring(self) -> None:
        self._is_turn_wanted = False
        self._has_rung = True
        self._bell.ring()

    # ------------------------------------------------------------ the background thread

    def _serve(self, awaited: Ticket | None = None) -> None:
        """Run the loop whenever callers do not. ``awaited``: do it in place of the thread, until that call ends."""
        server = self._server if awaited is None else Ticket()
        server.thread = threading.get_ident()
        bell = self._bell.fd
        parked, watching = new_poll({bell: READ}), new_poll({bell: READ})
        watched: dict[int, int] = {}
        poll, timeout_ms, calls = parked, 0, self._calls
        while not (self._is_closed or (awaited is not None and awaited.is_over)):
            events = poll.poll(timeout_ms if awaited is None else min(timeout_ms, PARK_MS))
            if self.is_inherited:
                return
            self._is_watching = False
            if (bell, READ) in events:
                self._bell.reset()
                self._has_rung = False
            is_in_use, calls = calls != self._calls, self._calls
            poll, timeout_ms = parked, PARK_MS
            if is_in_use and not (self._work or self.served or self._loop.ready or self._is_closing):
                timeout_ms = RAW_PARK_MS if self._core.txn is None else PARK_MS
                continue
            if not self._get_turn(server):
                self._is_turn_wanted = True
                timeout_ms = 1_000 if self._turn else 0
                continue
            try:
                had_calls = bool(self.served)
                self._work_once([] if calls != self._calls or is_in_use else events)
                calls, loop = self._calls, self._loop
                if self.served or self._is_closing or loop.ready or not had_calls:
                    if watched != loop.masks:
                        watched = dict(loop.masks)
                        watching = new_poll({**watched, bell: READ})
                    poll, timeout_ms = watching, 0 if loop.ready or loop.gathered else loop.timeout_ms()
                    self._is_watching = True
            except BaseException:
                server.has_left = self._is_damaged = True
                raise
            del self._turn[_TURN]

    def _get_turn(self, server: Ticket) -> bool:
        holder = self._turn.setdefault(_TURN, server)
        if holder is server:
            return True
        if not (holder.has_left or sys.is_finalizing()):
            if self._work or self._loop.ready:
                self._callers_bell.ring()
            return False
        self._turn[_TURN] = server
        self._loop.is_strict = False
        if self._is_damaged or not holder.has_left:  # the end of the process has stopped the holder
            self._renew()
        return True

    def _work_once(self, events: Events) -> None:
        self._turns += 1
        if events and events[0][0] != self._bell.fd:
            self._polled_s = monotonic()
        elif self._work and monotonic() - self._polled_s > FRESH_S:
            events, self._polled_s = self._loop.poll.poll(0), monotonic()
        self._loop.turn(events, self._work)
        if self._closing is not None and self._closing.done():
            if self.served <= self._closers and not self._work:  # other calls learn of it with their next step
                self._loop.close()
                self._bell.close()
                self._callers_bell.close()
                self._is_closed = True
            while self._closers:
                self._closers.pop().set_result(None)

    def _start(self, plan: Plan[object], step: Any, ticket: Ticket) -> None:
        if step is _UNSTARTED:
            self._driver.start(plan, ticket)
        elif not ticket.has_left:
            self._driver.adopt(plan, step, ticket)

    def _close(self) -> None:
        if self._closing is None:
            self._is_closing = True
            self._closing = self._loop.create_task(asyncio.wait_for(self._driver.close(), CLOSE_DEADLINE_S))

    def _renew(self) -> None:
        """Replace all that an interrupted caller may have left half changed."""
        former, core = self._driver, self._core
        former.closed = True
        self._loop.close()
        for one in filter(None, (core, core.txn)):
            one.cache = RegionCache()
        if core.txn is not None:
            cast("TxnCore", core.txn).abandon_commits()
        self._loop = self._new_loop()
        self._driver = Driver(core, self._loop)
        self._driver.take_over_from(former)
        self._is_damaged = False
        self._work.append(self._keep_transactions)

    def _keep_transactions(self) -> None:
        if self._core.txn is not None:
            self._driver.transactional().resume_keeping()

    def _new_loop(self) -> TurnLoop:
        loop = TurnLoop(self._ring)  # type: ignore[abstract]
        loop.poll.register(self._callers_bell.fd, READ)
        return loop
