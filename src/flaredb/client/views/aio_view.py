"""Views of clients and databases."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Sequence
from datetime import datetime
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, Self, TypeVar, overload

from flaredb import RangeChecksum, RangeSize
from flaredb.client.interface import Buffer, Timeout, client_of, refuses_lone_bound
from flaredb.client.views.aio_calls import TypedReads, TypedWrites
from flaredb.client.views.aio_transaction import TypedSnapshot, TypedTransaction, TypedUnchecked
from flaredb.client.views.aio_watch import TypedWatch
from flaredb.client.views.coding import Coding
from flaredb.client.views.joining import joined
from flaredb.codecs import Codec, Name
from flaredb.support.lazy_types import lazy_types

if TYPE_CHECKING:
    from flaredb.client.interface import Isolation
    from flaredb.client.interface.aio_transactions import Snapshot, Transaction, UncheckedReads
    from flaredb.client.tables.aio_table import Table
    from flaredb.client.tables.declaration import Indexes
    from flaredb.client.tables.versions import Upgrades
else:
    [Isolation] = lazy_types("flaredb.client.interface", "Isolation")
    [Table] = lazy_types("flaredb.client.tables.aio_table", "Table")
    [Indexes] = lazy_types("flaredb.client.tables.declaration", "Indexes")
    [Upgrades] = lazy_types("flaredb.client.tables.versions", "Upgrades")
    [Snapshot, Transaction, UncheckedReads] = lazy_types(
        "flaredb.client.interface.aio_transactions", "Snapshot", "Transaction", "UncheckedReads"
    )

K = TypeVar("K")
V = TypeVar("V")


class View(TypedWrites[K, V]):
    """What ``db.view(prefix, codec)`` returns: the keys under a prefix as type K, and their values as type V.

    It has all calls of ``db``, with their guarantees and errors; reads also raise CodecError for what the codec does
    not understand.
    """

    raw: Any
    """The underlying database or client, which works with bytes."""

    def __init__(self, raw: Any, coding: Coding[K, V]) -> None:
        """See Database.view."""
        super().__init__(raw, coding)
        self.raw = raw

    async def close(self) -> None:
        """Does nothing: the connections belong to ``raw``, which other views share."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.prefix!r} of {self.raw!r}>"

    async def ping(self, *, timeout: Timeout = None) -> float:
        """Read a key that need not exist, the view's prefix, and return how many seconds that took."""
        if not self.prefix:
            return float(await self.raw.ping(timeout=timeout))
        began = time.perf_counter()
        await self.raw.get(self.prefix, timeout=timeout)
        return time.perf_counter() - began

    @overload
    def view(self, prefix: Buffer | str, codec: None = None) -> View[K, V]: ...
    @overload
    def view(self, prefix: Buffer | str, codec: Literal["utf-8"]) -> View[str, str]: ...
    @overload
    def view(self, prefix: Buffer | str, codec: Literal["json", "msgpack"]) -> View[str, Any]: ...
    @overload
    def view[InnerK, InnerV](self, prefix: Buffer | str, codec: Codec[InnerK, InnerV]) -> View[InnerK, InnerV]: ...
    def view(self, prefix: Buffer | str, codec: Name | Codec[Any, Any] | None = None) -> View[Any, Any]:
        """A nested view, whose ``prefix`` is appended to this view's. Without ``codec``, it uses this view's."""
        return View(self.raw, self._coding.below(prefix, codec))

    @refuses_lone_bound
    async def checksum(
        self, start: K | None = None, end: K | None = None, *, prefix: K | None = None, timeout: Timeout = None
    ) -> RangeChecksum:
        """Checksum, number and size of the stored rows in [start, end) or with a prefix, by default of the view."""
        result: RangeChecksum = await self.raw.checksum(*self._coding.range(start, end, prefix), timeout=timeout)
        return result

    @refuses_lone_bound
    async def estimate_size(
        self, start: K | None = None, end: K | None = None, *, prefix: K | None = None, timeout: Timeout = None
    ) -> RangeSize:
        """Estimate the rows and bytes in [start, end) or with a prefix, by default in the view. Not on raw data."""
        if not hasattr(self.raw, "estimate_size"):
            raise TypeError("raw data has no estimate of its size: use checksum, or a database from flaredb.open")
        size: RangeSize = await self.raw.estimate_size(*self._coding.range(start, end, prefix), timeout=timeout)
        return size

    @refuses_lone_bound
    async def watch(
        self,
        start: K | None = None,
        end: K | None = None,
        *,
        prefix: K | None = None,
        after: str | int | Snapshot | TypedSnapshot[Any, Any] | None = None,
        old_values: bool = False,
        timeout: Timeout = None,
    ) -> TypedWatch[K, V]:
        """Begin to watch the keys of [start, end) or with a prefix, by default the view. Its events are decoded."""
        low, high = self._coding.range(start, end, prefix)
        after = after.raw if isinstance(after, TypedSnapshot) else after
        watch = await self._calls.watch(low, high, after=after, old_values=old_values, timeout=timeout)
        return TypedWatch(watch, self._coding, after)

    def table[R](
        self,
        name: str,
        record: type[R],
        *,
        key: str | Sequence[str],
        indexes: Indexes | None = None,
        version: int = 1,
        upgrades: Upgrades | None = None,
    ) -> Table[R]:
        """As Database.table, below this view's prefix. The view's codec does not apply to it."""
        from flaredb.client.tables.aio_table import Table
        from flaredb.client.tables.declaration import Declaration

        return Table(
            self.raw, Declaration(self.prefix, name, record, key, {} if indexes is None else indexes, version, upgrades)
        )

    async def tables(self, *, timeout: Timeout = None) -> list[str]:
        """As Database.tables, for the tables that ``table`` puts below this view's prefix."""
        from flaredb.client.tables.aio_names import table_names

        return await table_names(self._database("tables"), self.prefix, timeout)

    def _database(self, wanted: str) -> Any:
        """Errors: TypeError, which names what is ``wanted``, for a view of raw data."""
        if client_of(self.raw) is self.raw:
            raise TypeError(f"raw data has no {wanted}: use a database from flaredb.open()")
        return self.raw

    # ------------------------------------------------------------ transactions

    def transaction(
        self, *, pessimistic: bool = False, isolation: Isolation | None = None, timeout: Timeout = None
    ) -> TypedTransaction[K, V]:
        """A transaction for a ``with`` block, seen through this view. Other views can join it with ``within``."""
        txn = self._database("transactions").transaction(pessimistic=pessimistic, isolation=isolation, timeout=timeout)
        return TypedTransaction(txn, self._coding)

    async def run_transaction[T](
        self,
        work: Callable[[TypedTransaction[K, V]], Awaitable[T]],
        *,
        pessimistic: bool = False,
        isolation: Isolation | None = None,
        timeout: Timeout = None,
    ) -> T:
        """Call ``work`` with a transaction, commit it, and return the result of ``work``. Retries after a conflict."""
        db, options = self._database("transactions"), {"pessimistic": pessimistic, "isolation": isolation}
        result: T = await db.run_transaction(
            lambda txn: work(TypedTransaction(txn, self._coding)), timeout=timeout, **options
        )
        return result

    def snapshot(self, at: datetime | int | None = None, *, timeout: Timeout = None) -> TypedSnapshot[K, V]:
        """A snapshot for a ``with`` block, of the present or of ``at``. Other views can use it with ``within``."""
        return TypedSnapshot(self._database("snapshots").snapshot(at, timeout=timeout), self._coding)

    @overload
    def within(self, txn: Transaction | TypedTransaction[Any, Any]) -> TypedTransaction[K, V]: ...
    @overload
    def within(self, txn: Snapshot | TypedSnapshot[Any, Any]) -> TypedSnapshot[K, V]: ...
    @overload
    def within(self, txn: UncheckedReads | TypedUnchecked[Any, Any]) -> TypedUnchecked[K, V]: ...
    def within(self, txn: Any) -> TypedReads[K, V]:
        """This view as a part of a transaction or snapshot, or its reads in ``txn.unchecked``.

        Errors: ValueError if that belongs to another database.
        """
        from flaredb.client.interface.aio_transactions import Snapshot, Transaction, UncheckedReads

        found = joined(self._database("transactions"), txn, (Transaction, Snapshot, UncheckedReads))
        if isinstance(found, UncheckedReads):
            return TypedUnchecked(found, self._coding)
        if isinstance(found, Transaction):
            return TypedTransaction(found, self._coding)
        return TypedSnapshot(found, self._coding)
