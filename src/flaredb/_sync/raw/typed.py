"""Generated from client/raw/aio_typed.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

from typing import TYPE_CHECKING, Self, TypeVar

from flaredb._sync.raw.calls import SyncCalls
from flaredb._sync.views.view import View
from flaredb.client.views.coding import Coding
from flaredb.codecs import Codec
from flaredb.support.lazy_types import lazy_types

if TYPE_CHECKING:
    from flaredb._sync.database.database import Database
else:
    [Database] = lazy_types("flaredb._sync.database.database", "Database")

K = TypeVar("K")
V = TypeVar("V")


class TypedClient(View[K, V]):
    """What ``connect(codec=...)`` returns: a View of all raw data, with keys of type K and values of type V."""

    raw: SyncCalls
    """The underlying client, which works with bytes."""

    def __init__(self, raw: SyncCalls, codec: Codec[K, V]) -> None:
        super().__init__(raw, Coding(codec))

    def close(self) -> None:
        """Close the underlying client."""
        self.raw.close()


class TypedDatabase(View[K, V]):
    """What ``open(codec=...)`` returns: a View of the whole database, with keys of type K and values of type V."""

    raw: Database
    """The underlying database, which works with bytes."""

    def __init__(self, raw: Database, codec: Codec[K, V]) -> None:
        super().__init__(raw, Coding(codec))

    def __enter__(self) -> Self:
        self.raw.__enter__()
        return self

    def close(self) -> None:
        """Close the underlying database."""
        self.raw.close()
