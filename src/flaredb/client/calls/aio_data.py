"""The reads and writes of bytes."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Iterable, Mapping
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Literal, overload

from flaredb.client.calls.aio_scan import AsyncScan, Pending
from flaredb.client.calls.usage import refuses_lone_bound
from flaredb.client.core.limits import Buffer, Timeout, scan_bounds
from flaredb.client.core.results import Row, SwapResult
from flaredb.client.core.scan_spec import ScanSpec, check_scan
from flaredb.client.core.steps import Plan
from flaredb.model.modify import Action
from flaredb.support.lazy_types import lazy_types

if TYPE_CHECKING:
    from flaredb.client.core.operations import Operations
    from flaredb.client.core.txn.operations import TxnOperations
    from flaredb.client.core.txn.single_calls import SingleCalls
else:
    [Operations] = lazy_types("flaredb.client.core.operations", "Operations")
    [TxnOperations] = lazy_types("flaredb.client.core.txn.operations", "TxnOperations")
    [SingleCalls] = lazy_types("flaredb.client.core.txn.single_calls", "SingleCalls")


class AsyncReads:
    """The reads of a raw client, a database, a transaction or a snapshot. They differ in who makes the plans."""

    _operations: Operations | SingleCalls | TxnOperations

    def _run[T](self, plan: Plan[T], timeout: Timeout = None) -> Awaitable[T]:
        raise NotImplementedError

    def _begin[T](self, plan: Plan[T], timeout: Timeout = None) -> Pending[T]:
        raise NotImplementedError

    @overload
    async def get(self, key: Buffer, *, cf: str | None = None, timeout: Timeout = None) -> bytes | None: ...
    @overload
    async def get[T](self, key: Buffer, default: T, *, cf: str | None = None, timeout: Timeout = None) -> bytes | T: ...
    async def get(self, key: Buffer, default: Any = None, *, cf: str | None = None, timeout: Timeout = None) -> Any:
        """The value of a key, or ``default`` if the key is missing. An empty value is returned as b""."""
        value = await self._run(self._operations.get(key, cf, timeout), timeout)
        return default if value is None else value

    async def ttl(self, key: Buffer, *, timeout: Timeout = None) -> float | None:
        """Seconds until a key expires; math.inf if it never does, and None if the key is missing.

        On raw data, this reads the default column family.
        """
        return await self._run(self._operations.ttl(key, timeout), timeout)

    async def get_many(
        self, keys: Iterable[Buffer], *, cf: str | None = None, timeout: Timeout = None
    ) -> list[bytes | None]:
        """The values of many keys, in the order of ``keys``; None for a key without a value.

        A database reads all keys at one moment. On raw data, each region is read at a different moment during the call.
        """
        return await self._run(self._operations.get_many(keys, cf, timeout), timeout)

    async def get_dict(
        self, keys: Iterable[Buffer], *, cf: str | None = None, timeout: Timeout = None
    ) -> dict[bytes, bytes]:
        """The pairs of those keys that have a value, in the order of ``keys``. Otherwise like get_many."""
        return await self._run(self._operations.get_dict(keys, cf, timeout), timeout)

    @refuses_lone_bound
    async def count(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> int:
        """The number of keys in [start, end) or with a prefix, by default of all.

        In a database, the stores do the counting. On raw data and on TiKV, the client has to fetch the keys.
        Without ``timeout`` it goes on for as long as it makes progress.
        """
        return await self._run(self._operations.count(start, end, prefix, cf, timeout), timeout)

    @overload
    def scan(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        start_at: Buffer | None = None,
        start_after: Buffer | None = None,
        reverse: bool = False,
        keys_only: Literal[False] = False,
        limit: int | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> AsyncIterator[Row]: ...

    @overload
    def scan(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        start_at: Buffer | None = None,
        start_after: Buffer | None = None,
        reverse: bool = False,
        keys_only: Literal[True],
        limit: int | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> AsyncIterator[bytes]: ...

    @refuses_lone_bound
    def scan(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        start_at: Buffer | None = None,
        start_after: Buffer | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        limit: int | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> AsyncIterator[Any]:
        """Iterate over (key, value) in [start, end) and with a prefix, in key order; with ``keys_only``, the keys.

        A lone positional bound raises TypeError, as in all calls on a range: write ``prefix=`` or ``start=``.
        ``start_at`` begins the scan at a key, and ``start_after`` just after it, in the scan's direction.

        Rows are fetched lazily in pages; a long scan fetches ahead of the page that you use. Splits and moves do
        not disturb a scan. If ``end`` is None or b"", there is no upper bound. ``reverse`` returns the same rows in
        descending order. ``timeout`` applies to each page; without it, a page may take as long as it makes progress.

        On raw data, pages are read at different moments. Otherwise all rows come from one snapshot, however long the
        scan takes. In a transaction, the scan sees only those of its writes that had finished before this call.
        """
        low, high = scan_bounds(start, end, start_at, start_after, reverse)
        spec = check_scan(
            low, high, prefix, self._operations.options, limit=limit, reverse=reverse, keys_only=keys_only
        )
        return self._scan(spec, cf, timeout)

    def _scan(self, spec: ScanSpec, cf: str | None, timeout: Timeout) -> AsyncScan:
        cursor, page = self._operations.scan(spec, cf, timeout)
        return AsyncScan(lambda: self._begin(page(), timeout), cursor)


class AsyncWrites(AsyncReads):
    """The reads and writes of a raw client, a database or a transaction."""

    def _change[T](self, plan: Plan[T], timeout: Timeout = None) -> Awaitable[T]:
        """Run a plan that writes."""
        return self._run(plan, timeout)

    async def put(
        self,
        key: Buffer,
        value: Buffer,
        *,
        ttl: float | timedelta | None = None,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> None:
        """Write a pair. When this or the transaction's commit returns, a majority of the replicas has it on disk.

        ``ttl``: seconds or a timedelta until the pair expires. Without it the pair never expires, even if the key had
        an expiry before. ``idempotent``: declares that applying the write twice is harmless. If its outcome is unknown,
        a raw client then retries it instead of raising UndeterminedError. This is safe if no other client writes the
        key.
        """
        await self._change(self._operations.put(key, value, ttl, idempotent, cf, timeout), timeout)

    async def put_if_absent(
        self,
        key: Buffer,
        value: Buffer,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> bool:
        """Write a pair unless the key has a value, atomically. True if it was written."""
        plan = self._operations.change(Action.CREATE, key, value, ttl, cf, timeout)
        return await self._change(plan, timeout) is None

    async def compare_and_swap(
        self,
        key: Buffer,
        old: Buffer | None,
        new: Buffer | None,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> SwapResult:
        """Write ``new`` if the value is ``old``, atomically. In both arguments, None stands for a missing key.

        The result is true if it swapped, and contains the previous value.
        """
        plan = self._operations.compare_and_swap(key, old, new, ttl, cf, timeout)
        return await self._change(plan, timeout)

    async def delete(
        self,
        key: Buffer,
        *,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> None:
        """Remove a key; removing an absent one succeeds. ``idempotent`` as for put."""
        await self._change(self._operations.delete(key, idempotent, cf, timeout), timeout)

    async def put_many(
        self,
        pairs: Mapping[bytes, Buffer] | Iterable[tuple[Buffer, Buffer]],
        *,
        ttl: float | timedelta | None = None,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> None:
        """Write many pairs. If a key is given twice, its last value counts. ``ttl`` and ``idempotent`` as for put.

        A database or transaction writes all pairs or none, and raises TransactionTooLargeError if they exceed its
        limit. On raw data this is not atomic: after an error some pairs may have been written and others not.
        """
        await self._change(self._operations.put_many(pairs, ttl, idempotent, cf, timeout), timeout)

    async def delete_many(
        self,
        keys: Iterable[Buffer],
        *,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> None:
        """Remove many keys. This is atomic in a database or transaction, but not on raw data."""
        await self._change(self._operations.delete_many(keys, idempotent, cf, timeout), timeout)

    @refuses_lone_bound
    async def delete_range(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        everything: bool = False,
        in_batches: bool = False,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> None:
        """Remove the keys of [start, end), or those with a prefix. This is atomic, except on raw data.

        An empty prefix, an empty bound and a range without bounds raise a ValueError, because they are
        usually a variable that was not set. To remove all keys, pass only ``everything=True``. To remove all keys
        from one on, write ``start=``: a lone positional bound looks like a prefix, and raises TypeError.

        ``in_batches``: makes a database delete the range's current keys in many transactions, each with its own
        ``timeout``. That works for any number of keys, even on TiKV, but is not atomic: after an error, call it again.
        In a transaction this argument raises ValueError, and on raw data it is ignored.
        """
        operations, arguments = self._operations, (start, end, prefix, idempotent, cf, timeout, everything)
        for plan in operations.delete_in_batches(*arguments) if in_batches else [operations.delete_range(*arguments)]:
            await self._change(plan, timeout)

    # ------------------------------------------------------------ changes that depend on the value, each atomic

    async def increment(
        self,
        key: Buffer,
        by: int = 1,
        *,
        ttl: float | timedelta | None = None,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> int:
        """Add ``by`` to a counter and return the sum. A missing key counts as 0.

        The value is a signed 64-bit integer, stored as decimal text as in Redis. ``ttl`` applies only if the key was
        missing: an existing value keeps its expiry, as it does in minimum, maximum and append. ``idempotent``: declares
        that adding twice is harmless, as for numbers that only have to be unique. If the outcome is unknown, a raw
        client then retries the call.

        Errors: RequestRefusedError if the value is not such an integer, or if the sum would overflow.
        """
        plan = self._operations.count_with(Action.INCREMENT, key, by, ttl, cf, timeout, idempotent)
        return await self._change(plan, timeout)

    async def minimum(
        self,
        key: Buffer,
        number: int,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> int:
        """Set a counter to the smaller of its value and ``number``, and return the result. See increment."""
        return await self._change(self._operations.count_with(Action.MINIMUM, key, number, ttl, cf, timeout), timeout)

    async def maximum(
        self,
        key: Buffer,
        number: int,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> int:
        """Set a counter to the larger of its value and ``number``, and return the result. See increment."""
        return await self._change(self._operations.count_with(Action.MAXIMUM, key, number, ttl, cf, timeout), timeout)

    async def append(
        self,
        key: Buffer,
        value: Buffer,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> int:
        """Add ``value`` at the end of the key's value, and return the new length in bytes.

        Errors: RequestRefusedError if the value would have more than 8 MiB.
        """
        return await self._change(self._operations.append(key, value, ttl, cf, timeout), timeout)

    async def get_and_set(
        self,
        key: Buffer,
        value: Buffer,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: Timeout = None,
    ) -> bytes | None:
        """Write a pair and return the previous value, or None if there was none. ``ttl`` as for put."""
        return await self._change(self._operations.change(Action.REPLACE, key, value, ttl, cf, timeout), timeout)

    async def get_and_delete(self, key: Buffer, *, cf: str | None = None, timeout: Timeout = None) -> bytes | None:
        """Remove a key and return the value that it had, None if it had none."""
        return await self._change(self._operations.change(Action.REMOVE, key, b"", None, cf, timeout), timeout)

    async def expire(self, key: Buffer, ttl: float | timedelta | None, *, timeout: Timeout = None) -> bool:
        """Make a key expire after ``ttl``, or never if that is None. Returns False if the key is missing.

        On raw data, this applies to the default column family.
        """
        return await self._change(self._operations.set_ttl(key, ttl, timeout), timeout)

    async def persist(self, key: Buffer, *, timeout: Timeout = None) -> bool:
        """Remove a key's expiry, like ``expire(key, None)``. Returns False if the key is missing."""
        return await self._change(self._operations.set_ttl(key, None, timeout), timeout)
