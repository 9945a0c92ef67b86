"""Running plans, as the asyncio and the synchronous client wait for them."""

from __future__ import annotations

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
    """A running plan whose result goes to an asyncio future."""

    __slots__ = ("_future",)

    def __init__(self, future: asyncio.Future[Any]) -> None:
        self._future = future
        # An abandoned scan never asks for the page that was being fetched; asyncio would log that page's error.
        future.add_done_callback(_retrieve)

    @property
    def has_failed(self) -> bool:
        """True if it has ended without a result."""
        return self._future.done() and self._future.exception() is not None

    async def result(self) -> Any:
        """Wait for the plan's result. Errors: the plan's."""
        return await shielded(self._future)


def _retrieve(future: asyncio.Future[Any]) -> None:
    if not future.cancelled():
        future.exception()
