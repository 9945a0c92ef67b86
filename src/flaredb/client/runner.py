"""Runs the plans of one synchronous client: a caller hands its plan to an I/O thread, and waits (ADR 54).

Signal handlers never run on that thread, and a caller holds nothing that others need. So a caller may be interrupted
anywhere and for any time: that only gives up its own call, as a cancellation does with asyncio.

Finalizers do run there, whenever the garbage collector happens to, and may wait for anything. Calls then go to a second
thread. The collector works in one thread at a time, so two are enough.
"""

from __future__ import annotations

import os
import sys
import threading
from contextvars import Context
from typing import Any, Generic, TypeVar

from flaredb.client import green_threads, thread_context
from flaredb.client.clock import now_s
from flaredb.client.core.errors import ClosedError, TimeoutError, UndeterminedError, WrongLoopError
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan
from flaredb.client.forks import fork_error
from flaredb.client.io_thread import CLOSE_DEADLINE_S, Call, IoThread
from flaredb.client.plan_driver import closed_error
from flaredb.client.poll_loop import start_thread

T = TypeVar("T")

CHECK_S = 0.025
"""An I/O thread that has not reacted to a wake after this time has missed a check. Missed checks are counted, and not
the time, because a pause of the whole process says nothing about one thread."""

MISSED_MAX = 30
"""After so many in a row a call ends at its deadline, although its plan has not."""

WAIT_S = 1.0
"""Longest wait without a look at whether the process has forked, or the thread has ended."""

FIRST, SECOND = 0, 1

_BLOCKED = "the deadline passed while the client's I/O thread was blocked, probably by a __del__ method that runs there"
_ENDED = "the program has closed the client's descriptors, or an exception has ended its I/O thread"
_UNKNOWN = "the outcome of this call is unknown"


class Runner:
    """The I/O threads of one synchronous client in one process. The second one starts when it is first needed."""

    def __init__(self, core: Core) -> None:
        """Errors: ClosedError if the interpreter has begun to free its modules."""
        if sys.is_finalizing():
            raise ClosedError("the interpreter is shutting down: a client's first call must come earlier")
        thread_context.keep_handlers_off_io_threads()
        self.pid = os.getpid()
        self._core = core
        self._new_lock = threading.Lock  # of the same kind as the thread, even if gevent patches both later
        self._is_green = bool(green_threads.library())
        self._threads: dict[int | IoThread, IoThread] = {}
        """By FIRST or SECOND, or by the ended thread that each replaces. Callers agree by ``setdefault``."""

        self._first: IoThread | None = None
        self._is_closed = False

    def run(self, plan: Plan[T], timeout: float | None, is_pinned: bool = False) -> T:
        """Run a plan, and return its result. Errors: the plan's.

        The plan keeps its own deadline. ``timeout`` is the same in seconds, for the case that its thread is blocked;
        None: the client's. ``is_pinned``: it goes on with plans that earlier calls have left on the first thread.
        """
        call = Call(plan, self._new_lock())
        try:
            self._offer(call, is_pinned)
            if not call.lock.acquire(True, CHECK_S):
                self.wait(call, timeout, is_pinned)
        except BaseException:
            call.is_given_up = True
            raise
        if call.error is not None:
            try:
                raise call.error
            finally:
                call.error = None  # its traceback refers to the call
        value: T = call.value
        return value

    def begin(self, plan: Plan[T], timeout: float | None) -> Pending[T]:
        """Start a plan that goes on while its caller does something else, even if that is interrupted."""
        call = Call(plan, self._new_lock())
        self._offer(call, False)
        return Pending(self, call, timeout)

    def close(self) -> None:
        """Close the connections, and wait for that unless a thread is this one or is blocked."""
        self.begin_close()
        for thread in list(self._threads.values()):
            due_s, missed = now_s() + CLOSE_DEADLINE_S, 0
            if thread is thread_context.current.get() or self._is_alone():
                continue
            while not thread.has_ended and missed < MISSED_MAX and now_s() < due_s:
                missed = 0 if _reacts(thread, thread.on_end) else missed + 1

    def begin_close(self) -> None:
        """Start to close."""
        self._is_closed = True
        for thread in list(self._threads.values()):
            thread.close()

    def wait(self, call: Call, timeout: float | None, is_pinned: bool = False) -> None:
        """Wait until the call is over. Errors: ClientError if its thread has ended, or is blocked past the deadline."""
        due_s = now_s() + (self._core.options.timeout_ms / 1000 if timeout is None else timeout)
        missed = 0
        while not call.is_over:
            thread = call.taken_by or call.offered_to
            if self.pid != os.getpid():
                raise fork_error()
            if thread.has_ended and call.unstarted:
                self._offer(call, is_pinned)
                call.lock.acquire(True, CHECK_S)
            elif thread.has_ended and thread is call.taken_by:
                if not call.is_over:
                    call.set_exception(
                        UndeterminedError(f"{closed_error() if self._is_closed else _ENDED}; {_UNKNOWN}")
                    )
            elif not call.unstarted and (spare_s := due_s - MISSED_MAX * CHECK_S - now_s()) > 0:
                call.lock.acquire(True, min(spare_s, WAIT_S))
            elif _reacts(thread, call.lock):
                missed = 0
            else:
                missed += 1
                if missed >= MISSED_MAX and now_s() >= due_s and not call.is_over:
                    if call.take() is None:
                        raise UndeterminedError(f"{_BLOCKED}; {_UNKNOWN}")
                    call.set_exception(TimeoutError(_BLOCKED))
                elif call.unstarted and not is_pinned:
                    thread.blocked_at = thread.wakes
                    self._offer(call, False)

    def _offer(self, call: Call, is_pinned: bool) -> None:
        thread, here = self._first, thread_context.current.get()
        if thread is None or thread.has_ended or self._is_alone():
            thread = self._first = self._thread(FIRST)
        if is_pinned and (thread is None or thread is here):
            raise WrongLoopError(
                "the thread that serves the client's watches cannot run while this call waits: a watch cannot be used "
                "in a __del__ method on that thread, in the hub of gevent or eventlet, or at the end of the process"
            )
        if thread is not None and not is_pinned and (thread is here or thread.blocked_at == thread.wakes):
            second = self._thread(SECOND)
            if thread is here or (second is not None and second is not here and second.blocked_at != second.wakes):
                thread = second
        if thread is None:
            self._run_without_thread(call)
        else:
            thread.offer(call)

    def _is_alone(self) -> bool:
        """True where no other thread runs while this one waits: at the end of the process, and in a hub."""
        return sys.is_finalizing() or (self._is_green and green_threads.is_in_hub())

    def _thread(self, place: int) -> IoThread | None:
        """The thread in that place, which is started if need be. None if there are none to be had."""
        if self._is_closed:
            raise closed_error()
        if self._is_alone():
            return None
        key: int | IoThread = place
        while (thread := self._threads.get(key)) is not None and thread.has_ended:
            key = thread
        if thread is not None:
            return thread
        sibling = key if isinstance(key, IoThread) else self._threads.get(FIRST)
        made = IoThread(self._core, key != FIRST, sibling, self._new_lock())
        try:
            if start_thread(made.serve):
                thread = self._threads.setdefault(key, made)
        finally:
            if self._threads.get(key) is not made or self._is_closed:
                made.close()
        return thread

    def _run_without_thread(self, call: Call) -> None:
        """Let a call do its own I/O, on connections that end with it."""
        thread = IoThread(self._core, True, self._threads.get(FIRST), self._new_lock(), green_threads.is_in_hub())
        thread.offer(call)
        Context().run(thread.serve, call)


class Pending(Generic[T]):
    """A plan that has been started."""

    def __init__(self, runner: Runner, call: Call, timeout: float | None) -> None:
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


def _reacts(thread: IoThread, lock: Any) -> bool:
    """Check that the thread is not blocked. That takes CHECK_S, unless ``lock`` is released earlier."""
    wakes = thread.wakes
    thread.wake()
    return bool(lock.acquire(True, CHECK_S) or thread.wakes != wakes)
