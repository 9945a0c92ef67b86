"""Waits for work that goes on if its caller is cancelled."""

import asyncio
from typing import Any


async def shielded[T](future: asyncio.Future[T]) -> T:
    """Like ``asyncio.shield``, but an error that comes after the caller has left is dropped instead of logged."""
    if not future.done():
        future.remove_done_callback(_retrieve)  # of an earlier caller
        future.add_done_callback(_retrieve)
        await asyncio.wait([future])
    return future.result()


def _retrieve(future: asyncio.Future[Any]) -> None:
    if not future.cancelled():
        future.exception()
