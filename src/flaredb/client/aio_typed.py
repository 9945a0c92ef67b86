"""Clients of objects. ``sync_typed.py`` is generated from this file: scripts/gen_sync_calls.py."""

from __future__ import annotations

from typing import TYPE_CHECKING, Self, TypeVar

from flaredb.client.aio_calls import AsyncCalls
from flaredb.client.views.aio_view import View
from flaredb.client.views.coding import Coding
from flaredb.codecs import Codec

if TYPE_CHECKING:
    from flaredb.client.database.aio_database import Database

K = TypeVar("K")
V = TypeVar("V")


class AsyncTypedClient(View[K, V]):
    """A client whose keys are K and whose values are V, by ``connect(codec=...)``: a View of all keys."""

    raw: AsyncCalls
    """The client of bytes below it."""

    def __init__(self, raw: AsyncCalls, codec: Codec[K, V]) -> None:
        super().__init__(raw, Coding(codec))

    async def close(self) -> None:
        """Close the client below."""
        await self.raw.close()


class TypedDatabase(View[K, V]):
    """A database whose keys are K and whose values are V, by ``open(codec=...)``: a View of all keys."""

    raw: Database
    """The database of bytes below it."""

    def __init__(self, raw: Database, codec: Codec[K, V]) -> None:
        super().__init__(raw, Coding(codec))

    async def __aenter__(self) -> Self:
        await self.raw.__aenter__()
        return self

    async def close(self) -> None:
        """Close the database below."""
        await self.raw.close()
