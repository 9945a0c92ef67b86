"""How the recipes wait and run things side by side. Their synchronous twins have ../threads.py in its place."""

from __future__ import annotations

import asyncio
import contextlib
from asyncio import Event as Event
from collections.abc import Callable, Coroutine
from typing import Any

from flaredb.aio import Database
from flaredb.client.interface.aio_clients import AsyncCalls

Db = Database | AsyncCalls

caller_id = asyncio.current_task


def check_client(db: Any) -> Db:
    """Return what a recipe is given. Errors: TypeError for anything but an asyncio database or client."""
    if not isinstance(db, Db):
        raise TypeError(
            "this recipe needs a database of flaredb.aio.open(), a client of flaredb.aio.connect() or a view of one: "
            "not a synchronous one (use flaredb.recipes), nor a transaction (pass it as txn=)"
        )
    return db


async def is_set_within(event: Event, timeout: float | None) -> bool:
    """Wait for an event. False after ``timeout`` seconds."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout):
            await event.wait()
    return event.is_set()


async def whole[T](work: Coroutine[Any, Any, T]) -> T:
    """Run ``work`` to its end even if the caller is cancelled meanwhile; only then the cancellation is raised.

    A write whose caller is cancelled may still be applied, and later than what the caller does to undo it.
    """
    task = asyncio.ensure_future(work)
    cancelled = None
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is None:
        return task.result()
    raise cancelled from (None if task.cancelled() else task.exception())


class Background:
    """Runs a function beside its caller."""

    def __init__(self, work: Callable[[], Coroutine[Any, Any, None]], name: str) -> None:
        self._task = asyncio.create_task(work(), name=name)

    async def join(self) -> None:
        """Wait until it has returned."""
        await asyncio.wait([self._task])


class Counted:
    """With asyncio there is no ``len``: counting needs ``await``."""
