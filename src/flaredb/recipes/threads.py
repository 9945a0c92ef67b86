"""What the synchronous recipes have in place of aio/tasks.py."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from threading import Event as Event
from typing import Any

from flaredb.client.database.sync_database import Database
from flaredb.client.sync_calls import SyncCalls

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
