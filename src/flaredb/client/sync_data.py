"""Generated from aio_data.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Literal, overload

from flaredb.client.core.limits import Buffer, scan_bounds
from flaredb.client.core.results import Row, SwapResult
from flaredb.client.core.steps import Plan, T
from flaredb.client.sync_scan import Pending, SyncScan
from flaredb.model.modify import Action

if TYPE_CHECKING:
    from flaredb.client.core.operations import Operations
    from flaredb.client.core.txn.operations import TxnOperations
    from flaredb.client.core.txn.single_calls import SingleCalls


class SyncReads:
    """The reads of a raw client, a database, a transaction or a snapshot. They differ in who makes the plans."""

    _operations: Operations | SingleCalls | TxnOperations

    def _run(self, plan: Plan[T], timeout: float | None = None) -> T:
        raise NotImplementedError

    def _begin(self, plan: Plan[T], timeout: float | None = None) -> Pending[T]:
        raise NotImplementedError

    @overload
    def get(self, key: Buffer, *, cf: str | None = None, timeout: float | None = None) -> bytes | None: ...
    @overload
    def get(self, key: Buffer, default: T, *, cf: str | None = None, timeout: float | None = None) -> bytes | T: ...
    def get(self, key: Buffer, default: Any = None, *, cf: str | None = None, timeout: float | None = None) -> Any:
        """The value of a key; ``default`` if it has none. b"" is a value."""
        value = self._run(self._operations.get(key, cf, timeout), timeout)
        return default if value is None else value

    def ttl(self, key: Buffer, *, timeout: float | None = None) -> float | None:
        """Seconds until a key of the default column family expires; math.inf if it stays, None if it has no value."""
        return self._run(self._operations.ttl(key, timeout), timeout)

    def get_many(
        self, keys: Iterable[Buffer], *, cf: str | None = None, timeout: float | None = None
    ) -> list[bytes | None]:
        """The values of many keys, in the order of ``keys``; None for a key without a value.

        On raw data this is no snapshot: regions are read at different moments during the call.
        """
        return self._run(self._operations.get_many(keys, cf, timeout), timeout)

    def get_dict(
        self, keys: Iterable[Buffer], *, cf: str | None = None, timeout: float | None = None
    ) -> dict[bytes, bytes]:
        """The pairs of those keys that have a value, in the order of ``keys``. Otherwise like get_many."""
        return self._run(self._operations.get_dict(keys, cf, timeout), timeout)

    def count(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> int:
        """The number of keys in [start, end) or with a prefix, by default of all.

        The stores count them. Of raw data, on TiKV, and until all stores run 0.4, the keys are fetched to count them.
        """
        return self._run(self._operations.count(start, end, prefix, cf, timeout), timeout)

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
        timeout: float | None = None,
    ) -> Iterator[Row]: ...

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
        timeout: float | None = None,
    ) -> Iterator[bytes]: ...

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
        timeout: float | None = None,
    ) -> Iterator[Any]:
        """Iterate over (key, value) in [start, end) and with a prefix, in key order; with ``keys_only``, the keys.

        The first argument is a start, not a prefix: write ``scan(prefix=b"a/")``. ``start_at`` and ``start_after``
        skip the rows before a key, or up to it, in the scan's direction.

        Rows are fetched lazily in pages, the next page while you use the current one. Splits and moves of regions do
        not disturb a scan. If ``end`` is None or b"", there is no upper bound. ``reverse`` returns the same rows in
        descending order. ``timeout`` applies to each page.

        On raw data, pages are read at different moments. Otherwise all rows are of one moment, however long it takes.
        A transaction's scan leaves out the writes that it makes after this call, or that are still under way.
        """
        low, high = scan_bounds(start, end, start_at, start_after, reverse)
        cursor, page = self._operations.scan(low, high, prefix, reverse, keys_only, limit, cf, timeout)
        return SyncScan(lambda: self._begin(page(), timeout), cursor)


class SyncWrites(SyncReads):
    """The reads and writes of a raw client, a database or a transaction."""

    def _change(self, plan: Plan[T], timeout: float | None = None) -> T:
        """Run a plan that writes."""
        return self._run(plan, timeout)

    def put(
        self,
        key: Buffer,
        value: Buffer,
        *,
        ttl: float | timedelta | None = None,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> None:
        """Write a pair. When this or the transaction's commit returns, a majority of the replicas has it on disk.

        ``ttl``: seconds or a timedelta until the pair expires. Without it the pair stays, even if an earlier one of the
        key would have expired. ``idempotent``: the write may be applied twice, so if its outcome is unknown, a raw
        client retries it instead of raising UndeterminedError. This is safe if no other client writes the key.
        """
        self._change(self._operations.put(key, value, ttl, idempotent, cf, timeout), timeout)

    def put_if_absent(
        self,
        key: Buffer,
        value: Buffer,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> bool:
        """Write a pair unless the key has a value, atomically. True if it was written."""
        plan = self._operations.change(Action.CREATE, key, value, ttl, cf, timeout)
        return self._change(plan, timeout) is None

    def compare_and_swap(
        self,
        key: Buffer,
        old: Buffer | None,
        new: Buffer | None,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> SwapResult:
        """Write ``new`` if the value is ``old``, atomically. None stands for no value, in both.

        The result is true if it swapped, and contains the previous value.
        """
        plan = self._operations.compare_and_swap(key, old, new, ttl, cf, timeout)
        return self._change(plan, timeout)

    def delete(
        self,
        key: Buffer,
        *,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> None:
        """Remove a key; removing an absent one succeeds. ``idempotent`` as for put."""
        self._change(self._operations.delete(key, idempotent, cf, timeout), timeout)

    def put_many(
        self,
        pairs: Mapping[bytes, Buffer] | Iterable[tuple[Buffer, Buffer]],
        *,
        ttl: float | timedelta | None = None,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> None:
        """Write many pairs. If a key is given twice, its last value counts. ``ttl`` and ``idempotent`` as for put.

        A database or transaction writes all or none; errors: TransactionTooLargeError. On raw data this is not atomic:
        after an error some pairs may have been written and others not.
        """
        self._change(self._operations.put_many(pairs, ttl, idempotent, cf, timeout), timeout)

    def delete_many(
        self,
        keys: Iterable[Buffer],
        *,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> None:
        """Remove many keys. As atomic as put_many."""
        self._change(self._operations.delete_many(keys, idempotent, cf, timeout), timeout)

    def delete_range(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        everything: bool = False,
        in_batches: bool = False,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> None:
        """Remove the keys of [start, end), or those with a prefix. As atomic as put_many.

        An empty prefix, an empty ``end`` and a range without bounds raise a ValueError, because they are
        usually a variable that was not set. To remove all keys, pass only ``everything=True``.

        ``in_batches``: a database deletes the keys that the range has now in many transactions, each with ``timeout``.
        That takes any number of keys also on TiKV, but is not atomic: after an error, call it again. A transaction
        raises ValueError, and on raw data it changes nothing.
        """
        operations, arguments = self._operations, (start, end, prefix, idempotent, cf, timeout, everything)
        for plan in operations.delete_in_batches(*arguments) if in_batches else [operations.delete_range(*arguments)]:
            self._change(plan, timeout)

    # ------------------------------------------------------------ changes that depend on the value, each atomic

    def increment(
        self,
        key: Buffer,
        by: int = 1,
        *,
        ttl: float | timedelta | None = None,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> int:
        """Add ``by`` to a counter and return the sum. No value counts as 0.

        The value is an integer of 64 bits as decimal text, as Redis has it. Errors: RequestRefusedError for any other
        value, and if the sum has more bits. ``ttl`` applies if there was no value; one that exists keeps its expiry,
        also in minimum, maximum and append. ``idempotent``: it does no harm to add twice, so if the outcome is unknown
        a raw client repeats the call: right for numbers that only have to be new.
        """
        plan = self._operations.count_with(Action.INCREMENT, key, by, ttl, cf, timeout, idempotent)
        return self._change(plan, timeout)

    def minimum(
        self,
        key: Buffer,
        number: int,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> int:
        """Write ``number`` unless the value is less, and return the value afterwards. Values as for increment."""
        return self._change(self._operations.count_with(Action.MINIMUM, key, number, ttl, cf, timeout), timeout)

    def maximum(
        self,
        key: Buffer,
        number: int,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> int:
        """Write ``number`` unless the value is greater, and return the value afterwards. Values as for increment."""
        return self._change(self._operations.count_with(Action.MAXIMUM, key, number, ttl, cf, timeout), timeout)

    def append(
        self,
        key: Buffer,
        value: Buffer,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> int:
        """Add ``value`` at the end of the key's value, and return the new length in bytes.

        Errors: RequestRefusedError if the value would have more than 8 MiB.
        """
        return self._change(self._operations.append(key, value, ttl, cf, timeout), timeout)

    def get_and_set(
        self,
        key: Buffer,
        value: Buffer,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> bytes | None:
        """Write a pair and return the value before, None if there was none. ``ttl`` as for put."""
        return self._change(self._operations.change(Action.REPLACE, key, value, ttl, cf, timeout), timeout)

    def get_and_delete(self, key: Buffer, *, cf: str | None = None, timeout: float | None = None) -> bytes | None:
        """Remove a key and return the value that it had, None if it had none."""
        return self._change(self._operations.change(Action.REMOVE, key, b"", None, cf, timeout), timeout)

    def expire(self, key: Buffer, ttl: float | timedelta | None, *, timeout: float | None = None) -> bool:
        """Let a key of the default column family expire after ``ttl``; None: never. False if it has no value."""
        return self._change(self._operations.set_ttl(key, ttl, timeout), timeout)

    def persist(self, key: Buffer, *, timeout: float | None = None) -> bool:
        """Let a key of the default column family never expire. False if it has no value."""
        return self._change(self._operations.set_ttl(key, None, timeout), timeout)
