"""What the synchronous recipes have in place of aio/tasks.py."""

from __future__ import annotations

import threading
from collections.abc import Callable
from threading import Event as Event
from typing import Any

from flaredb import Database
from flaredb._sync.interface.clients import SyncCalls
from flaredb.client.interface.threads import caller_id as caller_id
from flaredb.client.interface.threads import is_set_within as is_set_within
from flaredb.client.interface.threads import whole as whole

Db = Database | SyncCalls


def check_client(db: Any) -> Db:
    """Return what a recipe is given. Errors: TypeError for anything but a synchronous database or client."""
    if not isinstance(db, Db):
        raise TypeError(
            "a recipe needs a database of flaredb.open(), a client of flaredb.connect() or a view of one: not one for "
            "asyncio (use flaredb.recipes.aio), nor a transaction (pass it as txn=)"
        )
    return db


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
