"""Clients of objects."""

from __future__ import annotations

from typing import TYPE_CHECKING, Self, TypeVar

from flaredb.client.raw.aio_calls import AsyncCalls
from flaredb.client.views.aio_view import View
from flaredb.client.views.coding import Coding
from flaredb.codecs import Codec
from flaredb.support.lazy_types import lazy_types

if TYPE_CHECKING:
    from flaredb.client.database.aio_database import Database
else:
    [Database] = lazy_types("flaredb.client.database.aio_database", "Database")

K = TypeVar("K")
V = TypeVar("V")


class AsyncTypedClient(View[K, V]):
    """What ``connect(codec=...)`` returns: a View of all raw data, with keys of type K and values of type V."""

    raw: AsyncCalls
    """The underlying client, which works with bytes."""

    def __init__(self, raw: AsyncCalls, codec: Codec[K, V]) -> None:
        super().__init__(raw, Coding(codec))

    async def close(self) -> None:
        """Close the underlying client."""
        await self.raw.close()


class TypedDatabase(View[K, V]):
    """What ``open(codec=...)`` returns: a View of the whole database, with keys of type K and values of type V."""

    raw: Database
    """The underlying database, which works with bytes."""

    def __init__(self, raw: Database, codec: Codec[K, V]) -> None:
        super().__init__(raw, Coding(codec))

    async def __aenter__(self) -> Self:
        await self.raw.__aenter__()
        return self

    async def close(self) -> None:
        """Close the underlying database."""
        await self.raw.close()
