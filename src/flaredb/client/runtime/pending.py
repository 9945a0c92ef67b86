"""Running plans, as the asyncio and the synchronous client wait for them."""

import asyncio
from typing import Any, Protocol

from flaredb.rpc.shielding import shielded


class AsyncPending[T](Protocol):
    """A running plan that a coroutine can wait for. It goes on if the wait is cancelled."""

    @property
    def has_failed(self) -> bool:
        """True if it has ended without a result."""

    async def result(self) -> T:
        """Wait for the plan's result. Errors: the plan's."""


class SyncPending[T](Protocol):
    """A running plan that a thread can wait for. It goes on if the wait is interrupted."""

    @property
    def has_failed(self) -> bool:
        """True if it has ended without a result."""

    def result(self) -> T:
        """Wait for the plan's result. Errors: the plan's."""


class FuturePending:
    """The Answer of a running plan that a coroutine can wait for."""

    __slots__ = ("_future", "is_left")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._future = loop.create_future()
        # An abandoned scan never asks for the page that was being fetched; asyncio would log that page's error.
        self._future.add_done_callback(_retrieve)
        self.is_left = False
        """The last wait for it was cancelled, so its work is probably in vain."""

    def done(self) -> bool:
        """See Answer."""
        return self._future.done()

    def set_result(self, result: Any, /) -> None:
        """See Answer."""
        self._future.set_result(result)

    def set_exception(self, error: Exception, /) -> None:
        """See Answer."""
        self._future.set_exception(error)

    @property
    def has_failed(self) -> bool:
        """True if it has ended without a result."""
        return self._future.done() and self._future.exception() is not None

    async def result(self) -> Any:
        """Wait for the plan's result. Errors: the plan's."""
        self.is_left = False
        try:
            return await shielded(self._future)
        finally:
            self.is_left = True


def _retrieve(future: asyncio.Future[Any]) -> None:
    if not future.cancelled():
        future.exception()
