"""What tables need of a database. ``sync_source.py`` is generated from this file: scripts/gen_sync_calls.py."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Protocol, TypeVar

from flaredb.client.database.aio_watch import DatabaseWatch
from flaredb.client.database.isolation import Isolation
from flaredb.client.txn.aio_transaction import Snapshot, Transaction

T = TypeVar("T")


class Source(Protocol):
    """These calls of Database, which imports the tables."""

    async def get(self, key: bytes, *, timeout: float | None = ...) -> bytes | None:
        """As Database.get."""

    async def get_many(self, keys: Iterable[bytes], *, timeout: float | None = ...) -> list[bytes | None]:
        """As Database.get_many."""

    async def ttl(self, key: bytes, *, timeout: float | None = ...) -> float | None:
        """As Database.ttl."""

    async def count(self, start: bytes, end: bytes, *, timeout: float | None = ...) -> int:
        """As Database.count."""

    async def delete_range(
        self, start: bytes, end: bytes, *, in_batches: bool = ..., timeout: float | None = ...
    ) -> None:
        """As Database.delete_range."""

    async def run_transaction(
        self,
        work: Callable[[Transaction], Awaitable[T]],
        *,
        isolation: Isolation | None = ...,
        timeout: float | None = ...,
    ) -> T:
        """As Database.run_transaction."""

    def snapshot(self, *, timeout: float | None = ...) -> Snapshot:
        """As Database.snapshot."""

    async def watch(
        self,
        start: bytes,
        end: bytes,
        *,
        after: str | int | Snapshot | None,
        old_values: bool,
        timeout: float | None = ...,
    ) -> DatabaseWatch:
        """As Database.watch."""
