"""The watch of a view. ``sync_watch.py`` is generated from this file: scripts/gen_sync_calls.py."""

from __future__ import annotations

from collections.abc import AsyncIterator
from types import TracebackType
from typing import Any, Self, TypeVar

from flaredb.client.core.errors import NotSupportedError
from flaredb.client.core.limits import Timeout
from flaredb.client.database.aio_watch import DatabaseWatch
from flaredb.client.views.coding import Coding
from flaredb.client.views.events import TypedCommitted, TypedEvent

K = TypeVar("K")
V = TypeVar("V")


class TypedWatch(AsyncIterator[TypedEvent[K, V]]):
    """Iterator over the changes of a view. After a CodecError it continues after the event that failed."""

    def __init__(self, raw: Any, coding: Coding[K, V]) -> None:
        self.raw = raw
        """The underlying watch, which works with bytes."""
        self._coding = coding

    @property
    def revision(self) -> str:
        """The position to resume from: ``watch(..., after=revision)`` returns what follows the last event."""
        revision: str = self.raw.revision
        return revision

    def close(self) -> None:
        """Release the old versions kept for this watch, as the end of ``with`` does. A raw watch keeps none."""
        if isinstance(self.raw, DatabaseWatch):
            self.raw.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        self.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> TypedEvent[K, V]:
        return TypedEvent(await self.raw.__anext__(), self._coding)

    async def next(self, timeout: Timeout = None) -> TypedEvent[K, V] | None:
        """The next event; None if there is none within ``timeout`` seconds."""
        event = await self.raw.next(timeout)
        return None if event is None else TypedEvent(event, self._coding)

    async def next_transaction(self, timeout: Timeout = None) -> TypedCommitted[K, V] | None:
        """All events of the next transaction; None after ``timeout`` seconds. Errors: NotSupportedError on raw data."""
        if not isinstance(self.raw, DatabaseWatch):
            raise NotSupportedError("raw data has no transactions to watch: use a database from flaredb.open()")
        found = await self.raw.next_transaction(timeout)
        return None if found is None else TypedCommitted(found, self._coding)

    async def transactions(self) -> AsyncIterator[TypedCommitted[K, V]]:
        """Iterate over whole transactions, as ``next_transaction`` returns them."""
        while (found := await self.next_transaction()) is not None:
            yield found
