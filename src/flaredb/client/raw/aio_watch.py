"""The asyncio watch."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TYPE_CHECKING

from flaredb.client.core.limits import Timeout, in_seconds
from flaredb.client.core.steps import Plan
from flaredb.support.lazy_types import lazy_types

if TYPE_CHECKING:
    from flaredb.client.core.watching import Event, Watching  # clients that do not watch start without it
else:
    [Event, Watching] = lazy_types("flaredb.client.core.watching", "Event", "Watching")


class AsyncWatch(AsyncIterator["Event"]):
    """An endless iterator over the changes of a range. Only one thread or task may use it at a time.

    It needs no closing: when nobody asks for the next event, it stops asking the servers.
    """

    def __init__(self, fetch_events: Callable[[Plan[None], Timeout], Awaitable[None]], watching: Watching) -> None:
        self._fetch_events = fetch_events
        self._watching = watching

    @property
    def revision(self) -> str:
        """The position to resume from: ``watch(..., after=revision)`` returns what follows the last event."""
        return self._watching.revision

    def __aiter__(self) -> AsyncWatch:
        return self

    async def __anext__(self) -> Event:
        while (event := self._watching.pop()) is None:
            await self._fetch_events(self._watching.fetch(None), None)
        return event

    async def next(self, timeout: Timeout = None) -> Event | None:
        """The next event; None if there is none within ``timeout`` seconds. Errors: the same as when iterating."""
        if timeout is None:
            return await self.__anext__()
        due_ms = self._watching.now_ms() + int(in_seconds(timeout) * 1000)
        while (event := self._watching.pop()) is None:
            if self._watching.now_ms() >= due_ms:
                return None
            await self._fetch_events(self._watching.fetch(due_ms), timeout)
        return event
