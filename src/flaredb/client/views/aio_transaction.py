"""Views in transactions."""

from __future__ import annotations

from collections.abc import AsyncIterator
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar

from flaredb.client.interface import refuses_lone_bound
from flaredb.client.views.aio_calls import Ttl, TypedReads, TypedWrites
from flaredb.support.lazy_types import lazy_types

if TYPE_CHECKING:
    from flaredb.client.interface.aio_transactions import (
        AsyncCallOrder,
        Participation,
        Snapshot,
        Transaction,
        UncheckedReads,
    )
else:
    [Snapshot, Transaction, UncheckedReads] = lazy_types(
        "flaredb.client.interface.aio_transactions", "Snapshot", "Transaction", "UncheckedReads"
    )
    [AsyncCallOrder] = lazy_types("flaredb.client.interface.aio_transactions", "AsyncCallOrder")
    [Participation] = lazy_types("flaredb.client.interface.aio_transactions", "Participation")

K = TypeVar("K")
V = TypeVar("V")


class TypedSnapshot(TypedReads[K, V]):
    """A snapshot as a view sees it, from ``view.snapshot()`` or ``view.within(snapshot)``."""

    _calls: Snapshot

    @property
    def raw(self) -> Snapshot:
        """The underlying snapshot, which works with bytes."""
        return self._calls

    @property
    def ts(self) -> int:
        """As Snapshot's."""
        return self._calls.ts

    @refuses_lone_bound
    async def scan_with_expiry(
        self,
        start: K | None = None,
        end: K | None = None,
        *,
        prefix: K | None = None,
        reverse: bool = False,
        limit: int | None = None,
    ) -> AsyncIterator[tuple[K, V, float | None]]:
        """Like scan, but yields (key, value, expiry), where expiry is a Unix time in seconds, or None for never."""
        low, high = self._coding.range(start, end, prefix)
        async for name, data, expires_at in self._calls.scan_with_expiry(low, high, reverse=reverse, limit=limit):
            yield *self._coding.pair((name, data)), expires_at

    async def __aenter__(self) -> Self:
        await self._calls.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        await self._calls.__aexit__(kind, error, at)


class TypedUnchecked(TypedReads[K, V]):
    """The unchecked reads of a transaction as a view sees them. Other views and tables join them with ``within``."""

    _calls: UncheckedReads

    @property
    def raw(self) -> UncheckedReads:
        """The underlying reads, which work with bytes."""
        return self._calls


class TypedTransaction(TypedWrites[K, V]):
    """A transaction as a view sees it, from ``view.transaction()`` or ``view.within(txn)``.

    ``commit``, ``rollback`` and ``with`` end the whole transaction, with the writes of all views that have joined it.
    """

    _calls: Transaction

    @property
    def raw(self) -> Transaction:
        """The underlying transaction, which works with bytes."""
        return self._calls

    @property
    def start_ts(self) -> int:
        """As Transaction's."""
        return self._calls.start_ts

    @property
    def commit_ts(self) -> int:
        """As Transaction's."""
        return self._calls.commit_ts

    async def insert(self, key: K, value: V, *, ttl: Ttl | None = None) -> None:
        """Write a pair whose key must not have a value. Errors: KeyExistsError."""
        await self._calls.insert(*self._coding.row(key, value), ttl=ttl)

    @property
    def unchecked(self) -> TypedUnchecked[K, V]:
        """Reads that the commit does not check; see Transaction.unchecked."""
        return TypedUnchecked(self._calls.unchecked, self._coding)

    async def get_for_update(self, key: K) -> V | None:
        """Read a key, and make sure that no other transaction changes it before this one commits."""
        name = self._coding.name(key)
        return self._coding.value(name, await self._calls.get_for_update(name))

    async def lock(self, *keys: K) -> None:
        """Like get_for_update, for any number of keys whose values are not needed."""
        await self._calls.lock(*self._coding.names(keys))

    def join(self) -> Participation[AsyncCallOrder]:
        """Internal: what a recipe needs to take part in this transaction. Errors: ClosedError."""
        return self._calls.join()

    async def commit(self) -> None:
        """Apply all writes together. ``with`` does it at the end of its block."""
        await self._calls.commit()

    async def rollback(self) -> None:
        """Give all writes and locks up."""
        await self._calls.rollback()

    async def __aenter__(self) -> Self:
        await self._calls.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        await self._calls.__aexit__(kind, error, at)

    async def _read_to_change(self, name: bytes, options: dict[str, Any]) -> bytes | None:
        txn = self._calls
        return await txn._change(txn._operations.for_call(options.get("cf"), options["timeout"]).get_for_update(name))

    def _as_one_call(self) -> Any:
        return self.join().order.alone()
