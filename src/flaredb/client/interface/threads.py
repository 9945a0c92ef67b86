"""Waits of synchronous code that stay correct with signal handlers, forks and greenlets."""

import math
import os
import time
from collections.abc import Callable
from contextvars import ContextVar, copy_context
from threading import Event
from typing import Any

from flaredb.client.runtime.clock import now_s
from flaredb.client.runtime.forks import fork_error
from flaredb.client.runtime.green_threads import caller_id as caller_id
from flaredb.client.runtime.green_threads import is_in_hub, new_lock, would_block_greenlets
from flaredb.client.runtime.poll_loop import start_thread

HANDLER_CHECK_S = 0.1
"""How soon a caller goes on if its signal handler has taken the lock for which both have waited."""

GREEN_POLL_S = 0.005
"""How often a greenlet looks at an event of real threads."""

_finishing: ContextVar[Callable[[], None] | None] = ContextVar("flaredb_whole_work", default=None)
"""While this thread is in ``whole``: what waits for the end of that work."""


def is_set_within(event: Event, timeout: float | None) -> bool:
    """Wait for an event. False after ``timeout`` seconds."""
    if not would_block_greenlets():
        return event.wait(timeout)
    due_s = math.inf if timeout is None else now_s() + timeout
    while not event.is_set() and (left_s := due_s - now_s()) > 0:
        time.sleep(min(left_s, GREEN_POLL_S))  # noqa: TID251
    return event.is_set()


def whole[T](work: Callable[..., T], *arguments: Any) -> T:
    """Run ``work`` to its end even if the caller is interrupted meanwhile, as by Ctrl-C; only then that is raised.

    A write whose caller is interrupted may still be applied, and later than what the caller does to undo it. A second
    interruption ends the wait. A signal handler that comes here first waits for the work that it has interrupted.
    """
    results: list[T] = []
    errors: list[BaseException] = []
    is_over = False
    try:
        if (finish_outer := _finishing.get()) is not None and not is_in_hub():
            finish_outer()
        unstarted, ended, caller, pid = [copy_context()], new_lock(), caller_id(), os.getpid()
        unstarted[0].run(_finishing.set, None)
        ended.acquire()
    except BaseException:
        work(*arguments)
        raise

    def run() -> None:
        nonlocal is_over
        if caller_id() == caller:  # a handler could not wait for it
            _finishing.set(None)
        try:
            context = unstarted.pop()
        except IndexError:
            return
        try:
            results.append(context.run(work, *arguments))
        except BaseException as error:
            errors.append(error)
        is_over = True
        ended.release()

    def start() -> None:
        if is_in_hub() or not start_thread(run):
            run()

    def finish() -> None:
        if unstarted and os.getpid() == pid:
            start()
        while not is_over and os.getpid() == pid:  # a forked child lacks the thread
            ended.acquire(True, HANDLER_CHECK_S)

    try:
        _finishing.set(finish)
        finish()
    except BaseException:
        finish()
        raise
    finally:
        _finishing.set(None)
    if errors:
        raise errors.pop()
    if not results:
        raise fork_error()
    return results[0]
