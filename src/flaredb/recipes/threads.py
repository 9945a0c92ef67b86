"""What the synchronous recipes have in place of aio/tasks.py."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import copy_context
from threading import Event as Event
from typing import Any, TypeVar

from flaredb.client.database.sync_database import Database
from flaredb.client.green_threads import is_in_hub
from flaredb.client.poll_loop import start_thread
from flaredb.client.sync_calls import SyncCalls

T = TypeVar("T")

Db = Database | SyncCalls

caller_id = threading.get_ident


def check_client(db: Any) -> Db:
    """Return what a recipe is given. Errors: TypeError for anything but a synchronous database or client of bytes."""
    if not isinstance(db, Db):
        raise TypeError(
            "a recipe needs a database of flaredb.open() or a client of flaredb.connect(): not one for asyncio "
            "(use flaredb.recipes.aio), nor one with a codec (pass its .raw)"
        )
    return db


def is_set_within(event: Event, timeout: float) -> bool:
    """Wait for an event. False after ``timeout`` seconds."""
    return event.wait(timeout)


def whole(work: Callable[..., T], *arguments: Any) -> T:
    """Run ``work`` to its end even if the caller is interrupted meanwhile, as by Ctrl-C; only then that is raised.

    A write whose caller is interrupted may still be applied, and later than what the caller does to undo it. A second
    interruption ends the wait.
    """
    unstarted, outcome, ended = [copy_context()], Future[T](), threading.Lock()
    ended.acquire()

    def run() -> None:
        try:
            context = unstarted.pop()
        except IndexError:
            return
        try:
            outcome.set_result(context.run(work, *arguments))
        except BaseException as error:
            outcome.set_exception(error)
        ended.release()

    try:
        if is_in_hub() or not start_thread(run):
            run()
        ended.acquire()
    except BaseException:
        run()  # if its thread has not begun to
        if not outcome.done():
            ended.acquire()
        raise
    return outcome.result()


class Background:
    """Runs a function beside its caller."""

    def __init__(self, work: Callable[[], None], name: str) -> None:
        self._thread = threading.Thread(target=work, name=name, daemon=True)
        self._thread.start()

    def join(self) -> None:
        """Wait until it has returned."""
        self._thread.join()


class Turns:
    """A mutex that threads get in the order of asking, which threading.Lock does not promise."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._line: deque[object] = deque()
        """The first has the turn."""

    def take(self, timeout: float | None) -> bool:
        """Wait for the turn. False after ``timeout`` seconds."""
        me, has_turn = object(), False
        with self._changed:
            self._line.append(me)
            try:
                has_turn = self._changed.wait_for(lambda: self._line[0] is me, timeout)
            finally:
                if not has_turn:
                    self._line.remove(me)
                    self._changed.notify_all()
        return has_turn

    def give(self) -> None:
        """End the turn. Pre: somebody has it."""
        with self._changed:
            self._line.popleft()
            self._changed.notify_all()


class Counted:
    """``len`` for what has ``count``."""

    def count(self) -> int:
        """The number of items."""
        raise NotImplementedError

    def __len__(self) -> int:
        """As count."""
        return self.count()
