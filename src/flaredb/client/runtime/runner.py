"""Runs the plans of one synchronous client: a caller hands its plan to the I/O thread, and waits.

Signal handlers never run on that thread, and a caller holds nothing that others need. So a caller may be interrupted
anywhere and for any time: that only gives up its own call, as a cancellation does with asyncio.

Finalizers can run there, and may wait for anything. New calls then go to a fallback: another event loop, with
connections of its own, which ends when it is no longer needed. See docs/design/clients.md#threads.
"""

import os
import sys
import threading
from collections.abc import Callable
from contextvars import Context, ContextVar
from typing import Any

from flaredb.client.core.errors import ClosedError, TimeoutError, WrongLoopError
from flaredb.client.core.limits import Timeout, in_seconds
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan
from flaredb.client.runtime import green_threads, thread_context
from flaredb.client.runtime.clock import now_s
from flaredb.client.runtime.collector import collecting
from flaredb.client.runtime.forks import fork_error
from flaredb.client.runtime.io_thread import CLOSE_DEADLINE_S, IoThread, SubmittedPlan, unknown_outcome
from flaredb.client.runtime.plan_driver import closed_error
from flaredb.client.runtime.poll_loop import start_thread

CHECK_S = 0.025
"""An I/O thread that has not reacted to a wake after this time has missed a check. Missed checks are counted, and not
the time, because a pause of the whole process says nothing about one thread."""

CHECKING_CALLERS, CHECKS_AT_ONCE_MAX = 4, 15
"""More callers than this make fewer checks, each as long as several. Otherwise they would starve the I/O thread."""

MISSED_MAX = 30
"""After so many in a row a call ends at its deadline, although its plan has not."""

MISSED_FOR_FALLBACK = 100
"""After so many a call that has not begun leaves the thread: a finalizer that reference counting runs gives no sign."""

WAIT_S = 1.0
"""Longest wait without a check of whether the process has forked, or the thread has ended."""

_BLOCKED = "the deadline passed while the client's I/O thread was blocked, probably by a __del__ method that runs there"
_ENDED = "the program has closed the client's descriptors, or a MemoryError or the like has ended its I/O thread"


class Runner:
    """Hands the plans of a synchronous client to its I/O thread, and lets the caller wait for their results.

    It starts that thread, and a fallback while the thread cannot take calls. It belongs to one process.
    See docs/design/clients.md#threads.
    """

    def __init__(self, core: Core) -> None:
        """Errors: ClosedError if the interpreter has begun to free its modules."""
        if sys.is_finalizing():
            raise ClosedError("the interpreter is shutting down: a client's first call must come earlier")
        thread_context.keep_handlers_off_io_threads()
        self.pid = os.getpid()
        self._core = core
        # Of the same kind as the thread, even if gevent patches both later.
        self._new_lock = green_threads.new_lock if green_threads.has_real_threads() else threading.Lock
        self._is_green = bool(green_threads.library())
        self._threads: dict[IoThread | None, IoThread] = {}
        """By the ended thread that each replaces. Callers agree by ``setdefault``."""

        self._thread: IoThread | None = None
        self._fallbacks: dict[IoThread, Callable[[], bool]] = {}
        """Those that have not ended, each with a function that tells whether it takes new calls."""

        self.in_flight: dict[SubmittedPlan, None] = {}
        """The writes that their callers are sending. Any of the threads takes one over that is given up."""

        self.current: ContextVar[SubmittedPlan | None] = ContextVar("flaredb_call", default=None)
        """The call that a thread is in. A thread that works for a recipe has its caller's."""

        self._waiting: set[SubmittedPlan] = set()
        self._checks_at_once = 1
        self._is_closed = False

    def run[T](self, plan: Plan[T], timeout: Timeout, is_pinned: bool = False) -> T:
        """Run a plan, and return its result. Errors: the plan's.

        The plan keeps its own deadline. ``timeout`` is the same in seconds, for the case that its thread is blocked;
        None: the client's. ``is_pinned``: it goes on with plans that earlier calls have left on the I/O thread.
        """
        call, token = self.new_call(plan), None
        try:
            token = self.current.set(call)
            self._offer(call, is_pinned)
            call.lock.acquire(True, CHECK_S * self._checks_at_once)
            if not call.is_over:
                self.wait(call, timeout, is_pinned)
        except BaseException:
            call.is_given_up = True
            self._core.last_given_up = call.lock  # any new object; making one would let a second signal in
            raise
        finally:
            if token is not None:
                self.current.reset(token)
        value: T = call.result()
        return value

    def only_thread(self) -> IoThread | None:
        """The I/O thread, unless a fallback is running too, or the caller is one of them."""
        return None if self._fallbacks or thread_context.current.get() is not None else self._thread

    def new_call(self, plan: Plan[Any]) -> SubmittedPlan:
        """A call that is offered to no thread yet."""
        return SubmittedPlan(plan, self._new_lock(), self.outer_call())

    def outer_call(self) -> SubmittedPlan | None:
        """The call that this thread has interrupted, if it is in a signal handler or a finalizer."""
        call = self.current.get()
        while call is not None and (call.is_over or call.is_given_up):  # an exception may have left it in ``current``
            call = call.outer
        return call

    def finish(self, call: SubmittedPlan, timeout: Timeout) -> None:
        """Have an I/O thread settle a call that is in flight, and wait for that. Errors: UndeterminedError."""
        try:
            if call.unstarted:
                self._offer(call, False)
            self.wait(call, timeout)
        except ClosedError as error:
            raise unknown_outcome(error) from None

    def is_open(self) -> bool:
        """False once closing has begun."""
        return not self._is_closed

    def begin[T](self, plan: Plan[T], timeout: Timeout) -> Pending[T]:
        """Start a plan that goes on while its caller does something else, even if that is interrupted."""
        call = SubmittedPlan(plan, self._new_lock())
        self._offer(call, False)
        return Pending(self, call, timeout)

    def close(self) -> None:
        """Close the connections, and wait for that unless a thread is this one or is blocked."""
        self.begin_close()
        for thread in (*self._threads.copy().values(), *self._fallbacks.copy()):
            due_s, missed = now_s() + CLOSE_DEADLINE_S, 0
            if thread is thread_context.current.get() or self._is_alone():
                continue
            while not thread.has_ended and missed < MISSED_MAX and now_s() < due_s:
                missed = 0 if _reacts(thread, thread.on_end) else missed + 1

    def begin_close(self) -> None:
        """Start to close."""
        self._is_closed = True
        for thread in (*self._threads.copy().values(), *self._fallbacks.copy()):
            thread.close()

    def wait(self, call: SubmittedPlan, timeout: Timeout, is_pinned: bool = False) -> None:
        """Wait until the call is over. Errors: ClientError if its thread has ended, or is blocked past the deadline."""
        try:
            self._waiting.add(call)
            self._wait(call, timeout, is_pinned)
        finally:
            self._waiting.discard(call)
            self._adapt_checks()

    def _adapt_checks(self) -> int:
        self._checks_at_once = checks = min(max(len(self._waiting) // CHECKING_CALLERS, 1), CHECKS_AT_ONCE_MAX)
        return checks

    def _wait(self, call: SubmittedPlan, timeout: Timeout, is_pinned: bool) -> None:
        due_s = now_s() + (self._core.options.timeout_ms / 1000 if timeout is None else in_seconds(timeout))
        missed = 0
        while not call.is_over:
            thread, call.later_writes = call.taken_by or call.offered_to, None
            if self.pid != os.getpid():
                raise fork_error()
            if thread.has_ended and call.unstarted:
                self._offer(call, is_pinned)
                call.lock.acquire(True, CHECK_S)
            elif thread.has_ended and thread is call.taken_by:
                if not call.is_over:
                    call.set_exception(unknown_outcome(closed_error() if self._is_closed else _ENDED))
            elif call.unstarted and not is_pinned and (thread is collecting[0] or missed >= MISSED_FOR_FALLBACK):
                self._offer(call, False, thread)
                missed = 0
            elif not call.unstarted and (spare_s := due_s - MISSED_MAX * CHECK_S - now_s()) > 0:
                call.lock.acquire(True, min(spare_s, WAIT_S))
            elif _reacts(thread, call.lock, checks := self._adapt_checks()):
                missed = 0
            else:
                missed += checks
                if missed >= MISSED_MAX and now_s() >= due_s and not call.is_over:
                    if call.is_in_flight or call.take() is None:
                        (self._core.txn or self._core).has_overdue_calls = True
                        raise unknown_outcome(_BLOCKED)
                    call.set_exception(TimeoutError(_BLOCKED))

    def _offer(self, call: SubmittedPlan, is_pinned: bool, blocked: IoThread | None = None) -> None:
        thread, here = self._thread, thread_context.current.get()
        if thread is None or thread.has_ended or self._is_alone():
            thread = self._running_thread()
        if is_pinned and (thread is None or thread is here):
            raise WrongLoopError(
                "the thread that serves the client's watches cannot run while this call waits: a watch cannot be used "
                "in a __del__ method on that thread, in the hub of gevent or eventlet, or at the end of the process"
            )
        is_blocked = thread is here or thread is blocked
        if self._fallbacks and thread is not None and not is_pinned:
            for fallback, is_needed in self._fallbacks.copy().items():
                if is_needed():
                    if fallback not in (here, blocked):
                        fallback.offer(call)
                        return
                    is_blocked = True  # and so is its fallback
        if thread is None or is_blocked:
            self._fall_back(call, thread)
        else:
            thread.offer(call)

    def _is_alone(self) -> bool:
        """True where no other thread runs while this one waits: at the end of the process, and in a hub."""
        return sys.is_finalizing() or (self._is_green and green_threads.is_in_hub())

    def _running_thread(self) -> IoThread | None:
        """The I/O thread, which is started if need be. None if there are no threads to be had."""
        if self._is_closed:
            raise closed_error()
        if self._is_alone():
            return None
        ended = None
        while (thread := self._threads.get(ended)) is not None and thread.has_ended:
            ended = thread
        if thread is None:
            made = IoThread(self._core, ended, self._new_lock(), self.in_flight, is_first=ended is None)
            try:
                if start_thread(made.serve):
                    thread = self._threads.setdefault(ended, made)
            finally:
                if self._threads.get(ended) is not made or self._is_closed:
                    made.close()
        self._thread = thread
        return thread

    def _fall_back(self, call: SubmittedPlan, blocked: IoThread | None) -> None:
        """Run a call on a new fallback. Later calls share it until the blocked thread reads its queue again."""
        if self._is_closed:
            raise closed_error()
        fallback = IoThread(self._core, self._thread, self._new_lock(), self.in_flight)
        wakes = blocked and blocked.wakes

        def is_needed() -> bool:
            return blocked is not None and blocked.wakes == wakes and not (blocked.has_ended or self._is_closed)

        def serve_all() -> None:
            self._fallbacks[fallback] = is_needed
            serve(lambda: self._is_closed or (not is_needed() and fallback.is_idle()))

        def serve(is_done: Callable[[], bool]) -> None:
            try:
                Context().run(fallback.serve, is_done)
            finally:
                self._fallbacks.pop(fallback, None)
                if self._thread is not None:
                    self._thread.keep_transactions()

        fallback.offer(call)
        if blocked is not None and start_thread(serve_all):  # a caller could be interrupted in the middle of a commit
            blocked.wake()
        else:
            serve(lambda: call.is_over or call.taken_by is not fallback)


class Pending[T]:
    """A plan that has been started."""

    def __init__(self, runner: Runner, call: SubmittedPlan, timeout: Timeout) -> None:
        self._runner = runner
        self._call = call
        self._timeout = timeout

    @property
    def has_failed(self) -> bool:
        """True if the plan has ended with an error."""
        return self._call.error is not None

    def result(self) -> T:
        """Wait for the plan's result. Errors: the plan's."""
        call = self._call
        self._runner.wait(call, self._timeout)
        if call.error is not None:
            raise call.error
        value: T = call.value
        return value


def _reacts(thread: IoThread, lock: Any, checks: int = 1) -> bool:
    """Check that the thread is not blocked. That takes CHECK_S for each check, unless ``lock`` is released earlier."""
    wakes = thread.wakes
    thread.wake()
    return bool(lock.acquire(True, CHECK_S * checks) or thread.wakes != wakes)
