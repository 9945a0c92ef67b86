"""Generated from aio_calls.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping
from datetime import timedelta
from typing import Any, Literal, overload

from flaredb.client.core.limits import Buffer
from flaredb.client.core.operations import Operations
from flaredb.client.core.results import RangeChecksum, Row, SwapResult
from flaredb.client.sync_scan import SyncScan
from flaredb.client.sync_values import SyncValues
from flaredb.client.sync_watch import SyncWatch
from flaredb.client.txn.sync_begin import SyncBegin
from flaredb.client.views.sync_viewing import Viewing
from flaredb.model.modify import Action


class SyncCalls(SyncValues, SyncBegin, Viewing):
    """Raw reads and writes, and the beginning of transactions. Subclasses run the plans.

    Common to all calls: keys and values are bytes or another buffer, not str. ``cf`` is the column family, "default",
    "lock" or "write"; ``timeout`` is the deadline in seconds. Both default to the client's.

    Errors of all calls: TypeError and ValueError for invalid arguments, LimitError for keys and values that are too
    large, and other ClientErrors (flaredb.errors). Expect TimeoutError and, from writes, UndeterminedError.
    """

    _operations: Operations

    def close(self) -> None:
        """Close all connections. Calls under way and later calls fail. Closing again does nothing."""
        raise NotImplementedError

    def ping(self, *, timeout: float | None = None) -> float:
        """Read a key that need not exist, and return how many seconds that took. Errors if the cluster cannot serve."""
        began = time.perf_counter()
        self._run(self._operations.get(b"", None, timeout))
        return time.perf_counter() - began

    # ------------------------------------------------------------ one key

    def get(self, key: Buffer, *, cf: str | None = None, timeout: float | None = None) -> bytes | None:
        """The value of a key, as of some moment during the call; None if it has none. b"" is a value."""
        return self._run(self._operations.get(key, cf, timeout))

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
        """Write a pair. When this returns, a majority of the replicas has it on disk.

        ``ttl``: seconds until the pair expires, rounded up to whole ones. Without it the pair stays, even if an earlier
        one of the key would have expired. TiKV without storage.enable-ttl causes a TtlNotEnabledError.
        ``idempotent``: the write may be applied twice, so if its outcome is unknown, the client retries it instead of
        raising UndeterminedError. This is safe if no other client writes the key.
        """
        self._run(self._operations.put(key, value, ttl, idempotent, cf, timeout))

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
        before: bytes | None = self._run(self._operations.change(Action.CREATE, key, value, ttl, cf, timeout))
        return before is None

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

        The result is true if it swapped, and contains the previous value. Never retried if its outcome is unknown.
        """
        plan = self._operations.compare_and_swap(key, old, new, ttl, cf, timeout)
        return self._run(plan)

    def delete(
        self,
        key: Buffer,
        *,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> None:
        """Remove a key; removing an absent one succeeds. ``idempotent`` as for put."""
        self._run(self._operations.delete(key, idempotent, cf, timeout))

    def ttl(self, key: Buffer, *, timeout: float | None = None) -> float | None:
        """Seconds until a key of the default column family expires; math.inf if it never does, None if it has no
        value. Servers round up to whole seconds."""
        return self._run(self._operations.ttl(key, timeout))

    # ------------------------------------------------------------ many keys

    def get_many(
        self, keys: Iterable[Buffer], *, cf: str | None = None, timeout: float | None = None
    ) -> list[bytes | None]:
        """The values of many keys, in the order of ``keys``; None for a key without a value.

        Not a snapshot: regions are read at different moments during the call.
        """
        return self._run(self._operations.get_many(keys, cf, timeout))

    def get_dict(
        self, keys: Iterable[Buffer], *, cf: str | None = None, timeout: float | None = None
    ) -> dict[bytes, bytes]:
        """The pairs of those keys that have a value, in the order of ``keys``. Not a snapshot, like get_many."""
        return self._run(self._operations.get_dict(keys, cf, timeout))

    def put_many(
        self,
        pairs: Mapping[bytes, Buffer] | Iterable[tuple[Buffer, Buffer]],
        *,
        ttl: float | timedelta | None = None,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> None:
        """Write many pairs, split by region and size and sent in parallel.

        If a key is given twice, its last value counts. ``ttl`` and ``idempotent`` as for put. Not atomic: after an
        error some pairs may have been written and others not.
        """
        self._run(self._operations.put_many(pairs, ttl, idempotent, cf, timeout))

    def delete_many(
        self,
        keys: Iterable[Buffer],
        *,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> None:
        """Remove many keys. Not atomic, like put_many."""
        self._run(self._operations.delete_many(keys, idempotent, cf, timeout))

    # ------------------------------------------------------------ ranges

    def delete_range(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        everything: bool = False,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> None:
        """Remove the keys of [start, end), or those with a prefix, region by region. Not atomic, like put_many.

        An empty prefix, an empty ``end`` and a range without bounds raise a ValueError, because they are
        usually a variable that was not set. To remove all keys, pass only ``everything=True``.
        """
        self._run(self._operations.delete_range(start, end, prefix, idempotent, cf, timeout, everything))

    def count(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> int:
        """The number of keys in [start, end) or with a prefix, by default of all. Fetches the keys to count them."""
        return self._run(self._operations.count(start, end, prefix, cf, timeout))

    def checksum(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        timeout: float | None = None,
    ) -> RangeChecksum:
        """Checksum, number and size of the rows in [start, end) or with a prefix, in column family default.

        The stores compute it. FlareDB needs about 100 us per row, so give large ranges a longer ``timeout``.
        """
        return self._run(self._operations.checksum(start, end, prefix, timeout))

    @overload
    def scan(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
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
        reverse: bool = False,
        keys_only: bool = False,
        limit: int | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> Iterator[Any]:
        """Iterate over (key, value) in [start, end) or with a prefix, in key order; with ``keys_only``, over the keys.

        Rows are fetched lazily in pages, the next page while you use the current one. Splits and moves of regions do
        not disturb a scan. It is not a snapshot: pages are read at different moments. If ``end`` is None or b"", there
        is no upper bound. ``reverse`` returns the same rows in descending order. ``timeout`` applies to each page.
        """
        cursor, timeout_ms = self._operations.cursor(start, end, prefix, reverse, keys_only, limit, cf, timeout)
        return SyncScan(lambda: self._begin(self._operations.page(cursor, timeout_ms)), cursor)

    def watch(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        after: str | None = None,
        old_values: bool = False,
        timeout: float | None = None,
    ) -> SyncWatch:
        """Begin to watch the keys of [start, end) or with a prefix, by default all, in column family default.

        It sees plain data, written by put, delete and the like. A database's watch sees what transactions write.

        The result is an iterator over events: puts and deletes, in order for each key, none missing and none twice. It
        returns all writes that begin after this call has returned. ``after``: a revision of an earlier watch of the
        same range, from which to go on. ``old_values``: events have the value before, too. ``timeout`` applies to this
        call; the iterator waits for the next event however long it takes.

        Errors: NotSupportedError on TiKV. The iterator raises WatchLostError if it was interrupted for too long, or too
        slow; that says where to go on. See docs/client.md.
        """
        watching, begin = self._operations.watch(start, end, prefix, after, old_values, timeout)
        self._run(begin)
        return SyncWatch(self._begin, watching)
