"""The calls of the asyncio client."""

from __future__ import annotations

import time

from flaredb.client.calls.aio_data import AsyncWrites
from flaredb.client.calls.usage import refuses_lone_bound
from flaredb.client.core.errors import RequestRefusedError
from flaredb.client.core.limits import Buffer, Timeout
from flaredb.client.core.operations import Operations
from flaredb.client.core.results import RangeChecksum
from flaredb.client.raw.aio_watch import AsyncWatch
from flaredb.client.txn.aio_runner import AsyncRunner
from flaredb.client.views.aio_viewing import Viewing


class AsyncCalls(AsyncRunner, AsyncWrites, Viewing):
    """Raw reads and writes. Subclasses run the plans.

    Common to all calls: keys and values are bytes or another buffer, not str. ``cf`` is the column family, "default",
    "lock" or "write"; ``timeout`` is the deadline in seconds. Both default to the client's. A ``ttl`` is rounded up to
    whole seconds; TiKV without storage.enable-ttl causes a TtlNotEnabledError.

    Changes that depend on a value, such as increment, take one round trip: every replica computes them in the order of
    the log. On TiKV the client reads and swaps until no other client comes in between.

    Errors of all calls: TypeError and ValueError for invalid arguments, LimitError for keys and values that are too
    large, and other ClientErrors (flaredb.errors). Expect TimeoutError and, from writes, UndeterminedError.
    """

    _operations: Operations

    async def close(self) -> None:
        """Close all connections. Calls in progress and later calls fail. Closing again does nothing."""
        raise NotImplementedError

    async def ping(self, *, timeout: Timeout = None) -> float:
        """Check that the cluster serves reads, and return how many seconds one took. Raises an error otherwise.

        It reads a key that need not exist. If this client has no right to that key, the store's refusal counts as
        success.
        """
        began = time.perf_counter()
        try:
            await self._run(self._operations.get(b"", None, timeout), timeout)
        except RequestRefusedError as error:
            if not error._is_outside_grants:
                raise
        return time.perf_counter() - began

    @refuses_lone_bound
    async def checksum(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        timeout: Timeout = None,
    ) -> RangeChecksum:
        """Checksum, number and size of the rows in [start, end) or with a prefix, in column family default.

        The stores compute it. Without ``timeout`` it goes on for as long as it makes progress, and fetches the keys to
        divide the work. With one it is faster, because each region gets a single request.
        """
        return await self._run(self._operations.checksum(start, end, prefix, timeout), timeout)

    @refuses_lone_bound
    async def watch(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        after: str | None = None,
        old_values: bool = False,
        timeout: Timeout = None,
    ) -> AsyncWatch:
        """Begin to watch the keys of [start, end) or with a prefix, by default all, in column family default.

        It sees only raw data. To see what transactions write, use a database's watch.

        The result is an iterator over events: puts and deletes, in order for each key, none missing and none twice. It
        returns all writes that begin after this call has returned. ``after``: a revision of an earlier watch of the
        same range, from which to resume. ``old_values``: events also have the previous value. ``timeout`` applies to
        this call; the iterator waits for the next event however long it takes.

        Errors: NotSupportedError on TiKV. The iterator raises WatchLostError if it was interrupted for too long, or is
        too slow. The error says where to resume. See docs/reference/raw.md.
        """
        watching, begin = self._operations.watch(start, end, prefix, after, old_values, timeout)
        await self._run(begin, timeout)
        return AsyncWatch(self._fetch_events, watching)
