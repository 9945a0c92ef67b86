"""Purges deleted rows from the engine in a separate thread, one range after the other.

A scan asks for that when it meets many deleted rows in a row (store/reads/engine_view.py). The rows of a deleted range
do not count, because they cost time only while an older snapshot of the engine keeps them.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from flaredb.engine.base import Engine, EngineClosed, EngineError
from flaredb.store.messages import PurgeRange, RangePurged, ReadFailed


class Purger:
    """Performs PurgeRange. The thread starts with the first one."""

    def __init__(self, engine: Engine, submit: Callable[[RangePurged | ReadFailed], None]) -> None:
        """``submit`` is called on the loop's thread."""
        self._engine = engine
        self._submit = submit
        self._loop = asyncio.get_running_loop()
        self._thread = ThreadPoolExecutor(1, "flaredb-purge")
        self._waiting: set[PurgeRange] = set()

    def purge(self, order: PurgeRange) -> None:
        """Queue a range, unless it waits already. If the disk has no room, scans pass over deleted rows for a while."""
        if order in self._waiting:
            return
        start, end = order.start, order.end
        if order.place is not None:
            start, end = self._engine.range_to_purge(order.cf, start, end, order.place)
        if self._engine.make_room_to_purge(order.cf, start, end):
            self._waiting.add(order)
            self._thread.submit(self._purge, order, start, end)
        else:
            self._submit(RangePurged(order.region_id, order.cf))

    def close(self) -> None:
        """Wait for the running purge; drop the others."""
        self._thread.shutdown(cancel_futures=True)

    def _purge(self, order: PurgeRange, start: bytes, end: bytes | None) -> None:
        outcome: RangePurged | ReadFailed = RangePurged(order.region_id, order.cf)
        try:
            self._engine.purge(order.cf, start, end)
        except EngineClosed:
            return
        except EngineError as error:
            outcome = ReadFailed(error)
        with suppress(RuntimeError):  # the loop may have been closed meanwhile
            self._loop.call_soon_threadsafe(self._end, order, outcome)

    def _end(self, order: PurgeRange, outcome: RangePurged | ReadFailed) -> None:
        self._waiting.discard(order)
        self._submit(outcome)
