"""The calls of the asyncio client. ``sync_calls.py`` is generated from this file: scripts/gen_sync_calls.py."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Iterable, Mapping
from datetime import timedelta
from typing import Any, Literal, overload

from flaredb.client.aio_scan import AsyncScan
from flaredb.client.aio_values import AsyncValues
from flaredb.client.aio_watch import AsyncWatch
from flaredb.client.core.limits import Buffer
from flaredb.client.core.operations import Operations
from flaredb.client.core.results import RangeChecksum, Row, SwapResult
from flaredb.client.txn.aio_begin import AsyncBegin
from flaredb.client.views.aio_viewing import Viewing
from flaredb.model.modify import Action


class AsyncCalls(AsyncValues, AsyncBegin, Viewing):
    """Raw reads and writes, and the beginning of transactions. Subclasses run the plans.

    Common to all calls: keys and values are bytes or another buffer, not str. ``cf`` is the column family, "default",
    "lock" or "write"; ``timeout`` is the deadline in seconds. Both default to the client's.

    Errors of all calls: TypeError and ValueError for invalid arguments, LimitError for keys and values that are too
    large, and other ClientErrors (flaredb.errors). Expect TimeoutError and, from writes, UndeterminedError.
    """

    _operations: Operations

    async def close(self) -> None:
        """Close all connections. Calls under way and later calls fail. Closing again does nothing."""
        raise NotImplementedError

    async def ping(self, *, timeout: float | None = None) -> float:
        """Read a key that need not exist, and return how many seconds that took. Errors if the cluster cannot serve."""
        began = time.perf_counter()
        await self._run(self._operations.get(b"", None, timeout))
        return time.perf_counter() - began

    # ------------------------------------------------------------ one key

    async def get(self, key: Buffer, *, cf: str | None = None, timeout: float | None = None) -> bytes | None:
        """The value of a key, as of some moment during the call; None if it has none. b"" is a value."""
        return await self._run(self._operations.get(key, cf, timeout))

    async def put(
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
        await self._run(self._operations.put(key, value, ttl, idempotent, cf, timeout))

    async def put_if_absent(
        self,
        key: Buffer,
        value: Buffer,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> bool:
        """Write a pair unless the key has a value, atomically. True if it was written."""
        before: bytes | None = await self._run(self._operations.change(Action.CREATE, key, value, ttl, cf, timeout))
        return before is None

    async def compare_and_swap(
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
        return await self._run(plan)

    async def delete(
        self,
        key: Buffer,
        *,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> None:
        """Remove a key; removing an absent one succeeds. ``idempotent`` as for put."""
        await self._run(self._operations.delete(key, idempotent, cf, timeout))

    async def ttl(self, key: Buffer, *, timeout: float | None = None) -> float | None:
        """Seconds until a key of the default column family expires; math.inf if it never does, None if it has no
        value. Servers round up to whole seconds."""
        return await self._run(self._operations.ttl(key, timeout))

    # ------------------------------------------------------------ many keys

    async def get_many(
        self, keys: Iterable[Buffer], *, cf: str | None = None, timeout: float | None = None
    ) -> list[bytes | None]:
        """The values of many keys, in the order of ``keys``; None for a key without a value.

        Not a snapshot: regions are read at different moments during the call.
        """
        return await self._run(self._operations.get_many(keys, cf, timeout))

    async def get_dict(
        self, keys: Iterable[Buffer], *, cf: str | None = None, timeout: float | None = None
    ) -> dict[bytes, bytes]:
        """The pairs of those keys that have a value, in the order of ``keys``. Not a snapshot, like get_many."""
        return await self._run(self._operations.get_dict(keys, cf, timeout))

    async def put_many(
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
        await self._run(self._operations.put_many(pairs, ttl, idempotent, cf, timeout))

    async def delete_many(
        self,
        keys: Iterable[Buffer],
        *,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> None:
        """Remove many keys. Not atomic, like put_many."""
        await self._run(self._operations.delete_many(keys, idempotent, cf, timeout))

    # ------------------------------------------------------------ ranges

    async def delete_range(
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
        await self._run(self._operations.delete_range(start, end, prefix, idempotent, cf, timeout, everything))

    async def count(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> int:
        """The number of keys in [start, end) or with a prefix, by default of all. Fetches the keys to count them."""
        return await self._run(self._operations.count(start, end, prefix, cf, timeout))

    async def checksum(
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
        return await self._run(self._operations.checksum(start, end, prefix, timeout))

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
    ) -> AsyncIterator[Row]: ...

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
    ) -> AsyncIterator[bytes]: ...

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
    ) -> AsyncIterator[Any]:
        """Iterate over (key, value) in [start, end) or with a prefix, in key order; with ``keys_only``, over the keys.

        Rows are fetched lazily in pages, the next page while you use the current one. Splits and moves of regions do
        not disturb a scan. It is not a snapshot: pages are read at different moments. If ``end`` is None or b"", there
        is no upper bound. ``reverse`` returns the same rows in descending order. ``timeout`` applies to each page.
        """
        cursor, timeout_ms = self._operations.cursor(start, end, prefix, reverse, keys_only, limit, cf, timeout)
        return AsyncScan(lambda: self._begin(self._operations.page(cursor, timeout_ms)), cursor)

    async def watch(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        after: str | None = None,
        old_values: bool = False,
        timeout: float | None = None,
    ) -> AsyncWatch:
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
        await self._run(begin)
        return AsyncWatch(self._begin, watching)
