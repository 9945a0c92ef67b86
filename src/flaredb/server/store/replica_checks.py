"""Reads all replicas in the background and compares them, so that damage is found before a client meets it.

Within ``raftstore.consistency-check-period`` every region led here has its turn: all its replicas sum their rows as of
one log entry (store/replicas/comparison.py), and this store asks the others for their sums. A replica that differs from
the majority is rebuilt from its leader. Reading also makes the engine verify the checksums of its files.
"""

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import Any
from zlib import crc32

from flaredb.engine.base import EngineClosed, EngineError
from flaredb.model.commands import DATA_CFS
from flaredb.model.errors import FlareDBError, RegionError, RegionNotFound
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.limits import MIB
from flaredb.model.region import Peer, PeerRole, Region
from flaredb.rpc.admin import StoreAdmin
from flaredb.rpc.background import Background
from flaredb.server.observe.counters import add
from flaredb.server.observe.logs import log_event
from flaredb.server.peers.snapshot_limits import Pace
from flaredb.store.messages import AdminReceived, Input, RowsChecked
from flaredb.store.replacement.other_replicas import replica_to_read
from flaredb.store.replicas.comparison import StartComparison, differing_stores
from flaredb.store.replicas.region_views import RegionView, RegionViews
from flaredb.store.store import Store
from flaredb.wire.admin import AskSum, ReadReplica, RebuildReplica, RowsSum
from flaredb.wire.snapshots import encode_chunk

READ_BYTES_PER_SECOND = 16 * MIB
"""Pace of the reading, on all stores: some percent of a core."""

PAGE_ROWS = 256
POLL_S = 0.25
SUM_PATIENCE_S = 600.0
"""How long to wait for the sums of the other replicas, beyond what it takes to read this region and others."""

REBUILD_PATIENCE_S = 60.0
READ_VALID_S = 6 * 3600.0
SUMS_KEPT_MAX = 64
PERIOD_SHARES = 100
"""How often in a period to look for a region that is due."""

log = logging.getLogger(__name__)


class ReplicaChecks:
    """The background checks of one store. Use it on the event loop's thread only."""

    def __init__(
        self,
        store: Store,
        submit: Callable[[Input], None],
        connect: Callable[[StoreId], Awaitable[StoreAdmin]],
        period_s: float,
        counts: dict[str, int],
    ) -> None:
        """``connect`` opens a connection to a store. ``counts`` counts the results of ``_compare``."""
        self._store = store
        self._submit = submit
        self._connect = connect
        self._period_s = period_s
        self._counts = counts
        self._read_s: dict[ReadReplica, float | None] = {}
        """When a replica was read for a damaged store; None while it is being read."""
        self._damage_count = 0
        self._sums: OrderedDict[RegionId, tuple[int, RowsSum]] = OrderedDict()
        """The newest sum of each region: the index of its entry, and the sum."""
        self._summing: RegionView | None = None
        self._due_s: dict[RegionId, float] = {}
        self._random = Random()
        self._thread = ThreadPoolExecutor(1, "flaredb-check")
        self._pace = Pace(READ_BYTES_PER_SECOND)
        self._background = Background(log)

    def start(self) -> None:
        """Begin to sum what other stores ask for, and to check the regions led here unless the period is 0."""
        self._background.keep_up("summing replicas", self._sum_views)
        if self._period_s:
            self._background.keep_up("comparing replicas", self._compare_periodically)

    async def stop(self) -> None:
        """End all checks."""
        await self._background.stop()
        self._thread.shutdown(cancel_futures=True)

    def is_readable(self, request: ReadReplica) -> bool | None:
        """Whether a replica could be read lately; None while it is being read. Errors: RegionNotFound."""
        if (region := replica_to_read(self._store, request)) is None:
            return False
        if self._damage_count != self._store.damage.count:  # not all damage names its region
            self._damage_count = self._store.damage.count
            self._read_s = {each: None for each, at_s in self._read_s.items() if at_s is None}
        since_s = asyncio.get_running_loop().time() - READ_VALID_S
        read_s = self._read_s.get(request, since_s)
        if read_s is not None and read_s <= since_s:
            self._read_s = {each: at_s for each, at_s in self._read_s.items() if at_s is None or at_s > since_s}
            read_s = self._read_s[request] = None
            self._background.run("reading a replica", self._read_through(request, region))
        return None if read_s is None else True

    async def _read_through(self, request: ReadReplica, region: Region) -> None:
        loop = asyncio.get_running_loop()
        reader = self._store.engine.range_reader(region.start_key, region.end_key or None)
        try:
            for cf in DATA_CFS:
                count = 1
                while rows := await loop.run_in_executor(self._thread, reader.take, cf, count):
                    size_bytes = sum(len(key) + len(value) for key, value in rows)
                    count = min(count * MIB // (size_bytes + 1) + 1, 2 * count, PAGE_ROWS)
            self._read_s[request] = loop.time()
        except EngineError as error:
            self._submit(RowsChecked(region, str(error)))
            del self._read_s[request]
        finally:
            self._thread.submit(reader.close)

    def sum_of(self, region_id: int, index: int) -> RowsSum | None:
        """The sum as of that entry; None if it is not known yet. Errors: RegionError if it never will be."""
        known = self._sums.get(RegionId(region_id))
        if known is not None and known[0] == index:
            return known[1]
        replica = self._store.peers.get(RegionId(region_id))
        if replica is None:
            raise RegionNotFound(RegionId(region_id), self._store.store_id)
        views = self._store.region_views.of(replica.region.id), self._summing
        if replica.applied_index >= index and not any(view and view.index == index for view in views):
            raise RegionError(f"store {self._store.store_id} passed entry {index} without a sum, as after a restart")
        return None

    # ------------------------------------------------------------ sums

    async def _sum_views(self) -> None:
        while True:
            view = self._store.region_views.take()
            if view is None:
                await asyncio.sleep(POLL_S)
                continue
            self._summing = view
            try:
                found = RowsSum(await self._sum(view))
            except EngineClosed:
                return
            except EngineError as error:
                found = RowsSum(0, str(error))
            finally:
                view.reader.close()
                self._summing = None
            self._submit(RowsChecked(view.region, found.damage))
            self._sums[view.region.id] = (view.index, found)
            self._sums.move_to_end(view.region.id)
            while len(self._sums) > SUMS_KEPT_MAX:
                self._sums.popitem(last=False)

    async def _sum(self, view: RegionView) -> int:
        """Read all rows of a view at the limited pace. Errors: EngineError."""
        loop = asyncio.get_running_loop()
        checksum = crc32(view.range_records)  # 0 without range records, as in stores that know none
        for cf, name in enumerate(DATA_CFS):
            while page := await loop.run_in_executor(self._thread, _read_page, view, cf, name):
                checksum = crc32(page, checksum)
                await self._pace.take(len(page))
        return checksum

    # ------------------------------------------------------------ comparisons

    async def compare_now(self, region_id: int) -> str:
        """As ``_compare``, out of turn."""
        replica = self._store.peers.get(RegionId(region_id))
        if replica is None:
            raise RegionNotFound(RegionId(region_id), self._store.store_id)
        result = await self._compare(replica.region)
        add(self._counts, result)
        return result

    async def _compare_periodically(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            region = self._next_due(loop.time())
            if region is None:
                await asyncio.sleep(min(self._period_s / PERIOD_SHARES, 60.0))
                continue
            try:
                result = await self._compare(region)
            except (FlareDBError, TimeoutError) as error:
                result = "unfinished"
                log_event(log, logging.INFO, "a region was not checked", region_id=region.id, error=str(error))
            add(self._counts, result)
            self._due_s[region.id] = loop.time() + self._period_s

    def _next_due(self, now_s: float) -> Region | None:
        """The region led here that is due for longest. New ones get a random time within the period."""
        led = {peer.region.id: peer.region for peer in self._store.peers.values() if peer.is_leader}
        due_s = self._due_s
        for region_id in due_s.keys() - led.keys():
            del due_s[region_id]
        for region_id in led.keys() - due_s.keys():
            due_s[region_id] = now_s + self._period_s * self._random.random()
        first = min(due_s, key=due_s.__getitem__, default=None)
        return led[first] if first is not None and due_s[first] <= now_s else None

    async def _compare(self, region: Region) -> str:
        """Check a region. Returns the result: equal, rebuilt, unreadable, unclear (no majority agrees), unfinished.

        Errors: FlareDBError, TimeoutError.
        """
        index = await self._ask(StartComparison(region.id))
        sums: dict[StoreId, RowsSum] = {}
        async with asyncio.TaskGroup() as tasks:
            for peer in region.peers:
                tasks.create_task(self._collect(peer, AskSum(region.id, index), sums))
        # A replica that cannot be read differs from all others.
        checksums = {store_id: -store_id if found.damage else found.checksum for store_id, found in sums.items()}
        voters = sum(peer.role != PeerRole.LEARNER for peer in region.peers)
        differing = differing_stores(checksums, voters)
        if differing is None:
            if any(found.damage for found in sums.values()):
                return "unreadable"
            if len(sums) < voters:
                return "unfinished"
            fields = {"region_id": region.id, "checksums": {str(store): checksums[store] for store in checksums}}
            log_event(log, logging.ERROR, "replicas differ, and no majority agrees", **fields)
            return "unclear"
        for peer in region.peers:
            if peer.store_id in differing:
                reason = sums[peer.store_id].damage or "its rows differ from those of the majority"
                fields = {"region_id": region.id, "store_id": peer.store_id, "reason": reason}
                log_event(log, logging.ERROR, "a replica is damaged", **fields)
                if not sums[peer.store_id].damage:
                    await self._rebuild(peer, RebuildReplica(region.id, peer.id, reason))
        if any(found.damage for found in sums.values()):
            return "unreadable"  # its store replaces itself: new rows would not mend the file (replacement.py)
        return "rebuilt" if differing else "equal" if len(sums) >= voters else "unfinished"

    async def _collect(self, peer: Peer, request: AskSum, sums: dict[StoreId, RowsSum]) -> None:
        """Ask a store for its sum until it knows it. A store that does not answer is left out."""
        replica = self._store.peers.get(RegionId(request.region_id))
        reading_s = replica.stats.size_bytes / READ_BYTES_PER_SECOND if replica is not None else 0.0
        try:
            async with asyncio.timeout(SUM_PATIENCE_S + RegionViews.KEPT_MAX * reading_s):
                while (found := await self._sum_at(peer.store_id, request)) is None:
                    await asyncio.sleep(POLL_S)
                sums[peer.store_id] = found
        except (FlareDBError, TimeoutError) as error:
            log_event(log, logging.INFO, "a replica was not compared", store_id=peer.store_id, error=str(error))

    async def _sum_at(self, store_id: StoreId, request: AskSum) -> RowsSum | None:
        if store_id == self._store.store_id:
            return self.sum_of(request.region_id, request.index)
        async with await self._connect(store_id) as admin:
            found: RowsSum | None = await admin.call(request)
            return found

    async def _rebuild(self, peer: Peer, order: RebuildReplica) -> None:
        """Give the order until it is carried out: a leader hands over first. Errors: FlareDBError."""
        deadline_s = asyncio.get_running_loop().time() + REBUILD_PATIENCE_S
        while True:
            try:
                if peer.store_id == self._store.store_id:
                    await self._ask(order)
                else:
                    async with await self._connect(peer.store_id) as admin:
                        await admin.call(order)
            except FlareDBError:
                if asyncio.get_running_loop().time() > deadline_s:
                    raise
                await asyncio.sleep(1.0)
            else:
                return

    # ------------------------------------------------------------ requests to the core (loop.Sink)

    async def _ask(self, command: Any) -> Any:
        """The answer of this store's core. Errors: RegionError."""
        answer: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._submit(AdminReceived((self, answer), command))
        result = await answer
        if isinstance(result, RegionError):
            raise result
        return result

    def answer(self, slot: asyncio.Future[Any], result: Any) -> None:
        """Take the answer to a request."""
        if not slot.done():
            slot.set_result(result)

    def flush(self) -> None:
        """Do nothing."""


def _read_page(view: RegionView, cf: int, name: str) -> bytes:
    """The next rows of a column family, encoded; b"" at its end. Runs in a thread. Errors: EngineError."""
    rows = view.reader.take(name, PAGE_ROWS)
    return encode_chunk(cf, rows) if rows else b""
