"""The official Python client, tikv-client, which the extra "demo" installs on Linux."""

from __future__ import annotations

import asyncio
import contextlib
import importlib.util
from collections.abc import Iterator
from typing import Any, Protocol

SCAN_LIMIT = 10_240
"""Maximum number of rows that the client accepts for one scan."""


class RawClient(Protocol):
    """The methods that we use of tikv_client.RawClient, which has no type hints."""

    def get(self, key: bytes) -> bytes | None:
        """The value of a key; None if it has none."""

    def put(self, key: bytes, value: bytes) -> None:
        """Write one pair."""

    def batch_put(self, pairs: dict[bytes, bytes]) -> None:
        """Write many pairs, not atomically."""

    def batch_get(self, keys: list[bytes]) -> list[tuple[bytes, bytes]]:
        """The pairs of those keys that exist."""

    def scan(self, start: bytes, end: bytes | None, limit: int) -> list[tuple[bytes, bytes]]:
        """Pairs of [start, end) in key order."""

    def delete(self, key: bytes) -> None:
        """Remove one key."""


def why_missing() -> str:
    """Why the client cannot be imported here, as part of a sentence; "" if it can."""
    if importlib.util.find_spec("tikv_client") is not None:
        return ""
    return "the official one is not installed (pip install tikv-client)"


@contextlib.contextmanager
def connected(pd_address: str, kind: str = "RawClient") -> Iterator[Any]:
    """Connect a synchronous tikv_client.RawClient, or a TransactionClient. ``pd_address`` may name several members,
    separated by commas.

    The client runs on the thread's current event loop, so a new loop is set while it is in use.
    """
    import tikv_client

    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    try:
        yield getattr(tikv_client, kind).connect(pd_address.split(","))
    finally:
        asyncio.set_event_loop(None)
        loop.close()


def scan_all(client: RawClient, start: bytes, end: bytes | None) -> Iterator[list[tuple[bytes, bytes]]]:
    """Scan [start, end) in key order. Yields non-empty pages, each as long as the client allows."""
    while page := client.scan(start, end, SCAN_LIMIT):
        yield page
        if len(page) < SCAN_LIMIT:
            return
        start = page[-1][0] + b"\x00"
