"""What the synchronous recipes have in place of aio/tasks.py."""

from __future__ import annotations

import threading
from collections.abc import Callable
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
    """Return what a recipe is given. Errors: TypeError for anything but a synchronous database or client."""
    if not isinstance(db, Db):
        raise TypeError(
            "a recipe needs a database of flaredb.open(), a client of flaredb.connect() or a view of one: not one for "
            "asyncio (use flaredb.recipes.aio), nor a transaction (pass it as txn=)"
        )
    return db


def is_set_within(event: Event, timeout: float | None) -> bool:
    """Wait for an event. False after ``timeout`` seconds."""
    return event.wait(timeout)


def whole(work: Callable[..., T], *arguments: Any) -> T:
    """Run ``work`` to its end even if the caller is interrupted meanwhile, as by Ctrl-C; only then that is raised.

    A write whose caller is interrupted may still be applied, and later than what the caller does to undo it. A second
    interruption ends the wait.
    """
    results: list[T] = []
    errors: list[BaseException] = []
    try:
        unstarted, ended = [copy_context()], threading.Lock()
        ended.acquire()
    except BaseException:
        work(*arguments)
        raise

    def run() -> None:
        try:
            context = unstarted.pop()
        except IndexError:
            return
        try:
            results.append(context.run(work, *arguments))
        except BaseException as error:
            errors.append(error)
        ended.release()

    def start() -> None:
        if is_in_hub() or not start_thread(run):
            run()

    try:
        start()
        ended.acquire()
    except BaseException:
        if unstarted:
            start()
        if not (results or errors):
            ended.acquire()
        raise
    if errors:
        raise errors.pop()
    return results[0]


class Background:
    """Runs a function beside its caller."""

    def __init__(self, work: Callable[[], None], name: str) -> None:
        self._thread = threading.Thread(target=work, name=name, daemon=True)
        self._thread.start()

    def join(self) -> None:
        """Wait until it has returned."""
        self._thread.join()


class Counted:
    """``len`` for what has ``count``."""

    def count(self) -> int:
        """The number of items."""
        raise NotImplementedError

    def __len__(self) -> int:
        """As count."""
        return self.count()
