"""The upkeep that servers do by timers, for those of a directory, which may never run for that long.

It runs soon after the start, because the servers may be killed, and again before they stop.
See docs/design/deploy.md#directories.
"""

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import Callable
from typing import cast

from flaredb.engine.base import ALL_CFS, CF_META, CF_RAFT
from flaredb.engine.rocks import RocksEngine
from flaredb.model.keys import GC_PROGRESS_KEY
from flaredb.rpc.background import Background
from flaredb.server.pd.node import PdNode
from flaredb.server.store.node import StoreNode
from flaredb.server.store.table_cleanup import TableCleanup
from flaredb.store.messages import LogCompactionWanted, SafePointRaised
from flaredb.store.replication.compact_log import is_compactable
from flaredb.store.store import Store
from flaredb.store.txn.garbage import Progress
from flaredb.wire.records import dump_record, load_record

BEGIN_S = 0.25
"""The first calls of a program have the servers to themselves."""

COLLECT_S = 1.0
COMPACT_S = 5.0
"""For so long a stop waits for garbage collection, and for compactions. The next run goes on."""

WAIT_S = 0.25
POLL_S = 0.002

ROUNDS_PER_LIFE_MAX = 10

log = logging.getLogger(__name__)


class DirectoryUpkeep:
    """Collects garbage, compacts the Raft logs, and cleans up the table files of both engines."""

    def __init__(self, pd: PdNode, store: StoreNode) -> None:
        """Begin. Pre: both serve, and the store leads all regions."""
        self._pd, self._loop = pd, store.loop
        self._store = store.loop.store
        self._engine = cast(RocksEngine, self._store.engine)
        self._is_ending = asyncio.Event()
        self._ended_s = math.inf
        data = self._engine.get(CF_META, GC_PROGRESS_KEY)
        self._saved = Progress() if data is None else load_record(data, Progress)
        if self._saved.safe_point > pd.loop.core.gc.safe_point:  # PD's data is another than it was
            self._saved = Progress()
        self._store.upkeep.garbage.resume(self._store, self._saved)
        self._tables = TableCleanup(self._engine, store.loop.submit)
        self._pd_tables = TableCleanup(cast(RocksEngine, pd.loop.member.store.engine), pd.loop.submit)
        self._background = Background(log)
        self._running = self._background.run("upkeep", self._run())

    async def finish(self) -> None:
        """Do what is left, as far as the time allows."""
        self._ended_s = time.monotonic()
        self._is_ending.set()
        await asyncio.wait([self._running], timeout=COMPACT_S)

    async def stop(self) -> None:
        """Leave the rest to the next run."""
        for part in (self._background, self._tables, self._pd_tables):
            await part.stop()

    async def _run(self) -> None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._is_ending.wait(), BEGIN_S)
        if not self._is_ending.is_set():
            await self._keep_up()
            await self._is_ending.wait()
        await self._keep_up()
        while self._engine.stats()["running_compactions"]:  # closing the engine would discard their work
            await asyncio.sleep(5 * POLL_S)

    async def _keep_up(self) -> None:
        has_collected = await self._collect()
        await self._compact_logs(self._store, self._loop.submit)
        await self._compact_logs(self._pd.loop.member.store, self._pd.loop.submit)
        await self._tables.clean_up(ALL_CFS if has_collected else (CF_RAFT,))
        await self._pd_tables.clean_up(())

    async def _collect(self) -> bool:
        """Remove old versions. True if a pass over all regions has ended."""
        await self._raise_safe_point()
        safe_point = self._pd.loop.core.gc.safe_point
        self._loop.submit(SafePointRaised(safe_point))
        before, garbage, began_s = self._saved, self._store.upkeep.garbage, time.monotonic()

        def is_done() -> bool:
            has_ended = garbage.progress.safe_point >= safe_point and not garbage.progress.region_id
            return has_ended and not self._store.upkeep.cleanup.poll(self._store)

        while not is_done() and time.monotonic() < max(began_s, self._ended_s) + COLLECT_S:
            await _wait_for(is_done)
            self._save(garbage.progress)
        if garbage.progress != before:
            await _wait_for(lambda: _is_applied(self._store))
            self._save(garbage.progress)
        return self._saved != before and (not self._saved.region_id or self._saved.safe_point > before.safe_point > 0)

    async def _raise_safe_point(self) -> None:
        core = self._pd.loop.core
        await _wait_for(lambda: core.time.is_confirmed)
        life_ms = core.scheduling.view.config.gc_life_time_ms
        if not 0 <= core.time.time_ms - (core.bootstrapped_at_ms or 0) < life_ms:  # else no version is that old
            await self._pd.gc_worker.collect(life_ms // ROUNDS_PER_LIFE_MAX)

    def _save(self, progress: Progress) -> None:
        """The sync is for servers that are killed: a pass that finds no garbage writes nothing else."""
        if progress == self._saved:
            return
        batch = self._engine.batch()
        batch.put(CF_META, GC_PROGRESS_KEY, dump_record(progress))
        self._engine.write(batch)
        self._engine.sync()
        self._saved = progress

    async def _compact_logs(self, store: Store, submit: Callable[[LogCompactionWanted], None]) -> None:
        """A store does not know the size of a short log that it has loaded, so the files tell it."""
        size_bytes = sum(table.size_bytes for table in cast(RocksEngine, store.engine).tables(CF_RAFT))
        is_large = size_bytes >= store.config.raftstore.raft_log_gc_size_threshold_bytes
        # The last write can be dropped only in a second round: the first one's sync makes its applying durable.
        for is_due in (is_large, False):
            if is_due or any(is_compactable(store.config, peer) for peer in store.awake.values()):
                submit(LogCompactionWanted())
                await asyncio.sleep(POLL_S)
                await _wait_for(lambda: _is_applied(store))


def _is_applied(store: Store) -> bool:
    return not store.has_work() and all(peer.applied_index == peer.storage.last for peer in store.awake.values())


async def _wait_for(is_done: Callable[[], bool]) -> None:
    """Wait for at most WAIT_S."""
    end_s = time.monotonic() + WAIT_S
    while not is_done() and time.monotonic() < end_s:
        await asyncio.sleep(POLL_S)
