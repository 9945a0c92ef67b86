"""A simulated store's calls to PD: registration, first regions, heartbeats, ids for splits, routes.

It does what server/store/pd_link.py and server/store/registration.py do over gRPC. Every call may be lost or time out;
then it is retried, or its failure is reported to the core.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from flaredb.engine.base import Engine, EngineError
from flaredb.model.cluster import NO_PROCESS, RegionHeartbeat, StoreMeta, StoreProcess, StoreStats
from flaredb.model.ids import ClusterId, PeerId, RegionId, StoreId
from flaredb.model.region import INITIAL_EPOCH, Peer, Region
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster.messages import (
    AllocIds,
    AskBatchSplit,
    Bootstrap,
    Call,
    GcState,
    GetGcState,
    GetRegion,
    GetRegionById,
    IsBootstrapped,
    KeyRange,
    PdError,
    PutStore,
    ReportBatchSplit,
    ReportStore,
    ScanRegions,
    TakeTimestamps,
    Timestamps,
)
from flaredb.pd.cluster.messages import ReportRegion as PdReportRegion
from flaredb.pd.schedule.merges import MERGES_SINCE
from flaredb.sim.world import MS
from flaredb.store.messages import (
    AskTimestamp,
    HeartbeatsWanted,
    RegionChecked,
    RegionsListed,
    RoutesLearned,
    SafePointRaised,
    SplitIdsGranted,
    TimestampGranted,
)
from flaredb.store.replicas.bootstrap import is_bootstrapped, read_store_ident, write_store_ident

if TYPE_CHECKING:
    from flaredb.sim.store_node import StoreNode

CALL_TIMEOUT_MS = 2_000
RETRY_MS = 200
ROUTES_MS_MIN = 200
STORE_VERSION = "6.5.0"

TIMED_OUT = "timed out"


class PdLink:
    """Connects one store with PD."""

    def __init__(self, node: StoreNode) -> None:
        self._node = node
        self._engine: Engine | None = None
        self._is_registered = False
        self._is_unreachable = False
        """The last call timed out: all regions are reported once PD answers again."""
        self._routes_wanted = False
        self._routes_after_us = 0

    def start(self, engine: Engine) -> None:
        """Read the store's id from disk, or get one from PD, then register. Errors: EngineError."""
        self._engine = engine
        self._is_registered = False
        self._is_unreachable = True
        self._routes_wanted = False
        ident = read_store_ident(engine)
        if ident is None:
            self._call(AllocIds(), self._on_id)
        else:
            self._open(ident[1])

    def stop(self) -> None:
        """Called when the process has ended."""
        self._engine = None

    # ------------------------------------------------ registration

    def _on_id(self, answer: Any) -> None:
        if not isinstance(answer, int):
            self._node.later(RETRY_MS * MS, lambda: self._call(AllocIds(), self._on_id))
            return
        assert self._engine is not None
        try:
            write_store_ident(self._engine, ClusterId(1), StoreId(answer))
        except EngineError as error:
            self._node.die("synced", str(error))
        else:
            self._open(StoreId(answer))

    def _open(self, store_id: StoreId) -> None:
        self._node.open_store(store_id)
        if self._node.is_up:
            self._register()

    def _register(self) -> None:
        assert self._engine is not None
        if is_bootstrapped(self._engine):
            self._call(PutStore(self._meta(), self._process()), self._on_put)
        else:
            self._call(IsBootstrapped(), self._on_is_bootstrapped)

    def _on_is_bootstrapped(self, answer: Any) -> None:
        if answer is True:
            self._call(PutStore(self._meta(), self._process()), self._on_put)
        elif answer is False:
            self._call(AllocIds(2), self._on_bootstrap_ids)
        else:
            self._again(self._register)

    def _on_bootstrap_ids(self, last: Any) -> None:
        if not isinstance(last, int):
            self._again(self._register)
            return
        peer = Peer(PeerId(last), self._node.store_id)
        region = Region(RegionId(last - 1), b"", b"", INITIAL_EPOCH, (peer,))
        self._call(Bootstrap(self._meta(), region), lambda _: self._register())

    def _on_put(self, answer: Any) -> None:
        if answer is not None:
            self._again(self._register)
            return
        if not self._is_registered:
            self._is_registered = True
            self._beat()
        assert self._engine is not None
        if not is_bootstrapped(self._engine):
            self._ask_first_regions()

    def _ask_first_regions(self) -> None:
        self._call(ScanRegions((KeyRange(b"", b""),)), self._on_first_regions)

    def _on_first_regions(self, answer: Any) -> None:
        if not isinstance(answer, tuple) or not answer:
            self._again(self._ask_first_regions)
            return
        regions = tuple(route.region for route in answer)
        mine = any(region.peer_on(self._node.store_id) for region in regions)
        self._node.submit(RegionsListed(regions if mine else ()))

    def _meta(self) -> StoreMeta:
        name = self._node.name
        return StoreMeta(self._node.store_id, f"{name}:20160", f"{name}:20170", version=STORE_VERSION)

    def _process(self) -> StoreProcess:
        """The running process, in runs with merges: PD must know that all stores know them."""
        if not self._node.cluster.options.faults.merge_ms:
            return NO_PROCESS
        return StoreProcess(self._node.incarnation, self._node.incarnation, str(MERGES_SINCE))

    # ------------------------------------------------ reports and questions

    def _beat(self) -> None:
        node = self._node
        if node.store is not None:
            stats = StoreStats(
                node.store_id,
                capacity_bytes=1 << 30,
                available_bytes=(1 << 30) - sum(p.approximate_size_bytes for p in node.store.peers.values()),
                region_count=len(node.store.peers),
            )
            self._call(ReportStore(stats), self._on_beat)
        node.later(node.cluster.options.store_heartbeat_ms * MS, self._beat)

    def _on_beat(self, answer: Any) -> None:
        if isinstance(answer, PdError):
            self._call(PutStore(self._meta(), self._process()), lambda _: None)
        elif answer is not TIMED_OUT:
            self._ask_safe_point(lambda safe_point: self._node.submit(SafePointRaised(safe_point)))
            self.refresh_routes()

    def report_region(self, heartbeat: RegionHeartbeat) -> None:
        """Send a region's heartbeat. It is lost if PD cannot be reached."""
        if self._is_registered:
            self._call(PdReportRegion(heartbeat), lambda _: None)

    def ask_split(self, region: Region, count: int) -> None:
        """Ask for the ids of new regions. The core gets them, or an error."""

        def tell(answer: Any) -> None:
            ids, error = (answer, "") if isinstance(answer, tuple) else ((), str(answer) or TIMED_OUT)
            self._node.submit(SplitIdsGranted(region.id, region.epoch.version, ids, error))

        self._call(AskBatchSplit(region, count), tell)

    def report_split(self, regions: tuple[Region, ...]) -> None:
        """Report the regions of a split. The report is lost if PD cannot be reached."""
        self._call(ReportBatchSplit(regions), lambda _: None)

    def check_region(self, region_id: RegionId, start_key: bytes) -> None:
        """Ask PD for a region, or else for the one that holds ``start_key``. The core gets no answer if PD cannot be
        reached."""

        def tell_successor(answer: Any) -> None:
            if not isinstance(answer, PdError) and answer is not TIMED_OUT:
                successor = answer.region if answer is not None else None
                self._node.submit(RegionChecked(region_id, None, successor))

        def tell(answer: Any) -> None:
            if answer is None:
                self._call(GetRegion(start_key), tell_successor)
            elif not isinstance(answer, PdError) and answer is not TIMED_OUT:
                self._node.submit(RegionChecked(region_id, answer.region))

        self._call(GetRegionById(region_id), tell)

    def ask_timestamp(self, order: AskTimestamp) -> None:
        """Ask for a timestamp. The core gets no answer if PD cannot be reached."""

        def tell(answer: Any) -> None:
            if isinstance(answer, Timestamps):
                ts = answer.physical_ms << LOGICAL_BITS | answer.logical
                self._ask_safe_point(
                    lambda safe_point: self._node.submit(TimestampGranted(order.region_id, order.term, ts, safe_point))
                )

        self._call(TakeTimestamps(1), tell)

    def _ask_safe_point(self, tell: Callable[[int], None]) -> None:
        """Ask for the GC safe point. Nothing is told if PD cannot be reached."""
        if self._node.cluster.options.workload.collects_garbage:
            self._call(GetGcState(), lambda answer: tell(answer.gc_safe_point) if isinstance(answer, GcState) else None)
        else:
            tell(0)

    def refresh_routes(self) -> None:
        """Ask PD for routes, at most once per ``ROUTES_MS_MIN``."""
        if self._routes_wanted:
            return
        self._routes_wanted = True
        node = self._node
        wait_us = max(self._routes_after_us - node.world.now_us, 0)
        self._routes_after_us = node.world.now_us + wait_us + ROUTES_MS_MIN * MS
        node.later(wait_us, self._ask_routes)

    def _ask_routes(self) -> None:
        self._routes_wanted = False

        def tell(answer: Any) -> None:
            if isinstance(answer, tuple) and answer:
                self._node.submit(RoutesLearned(answer))

        self._call(ScanRegions((KeyRange(b"", b""),), limit=1_024), tell)

    # ------------------------------------------------ calls

    def _again(self, action: Callable[[], None]) -> None:
        self._node.later(RETRY_MS * MS, action)

    def _call(self, call: Call, done: Callable[[Any], None]) -> None:
        node = self._node
        incarnation = node.incarnation

        def finish(answer: Any) -> None:
            if node.incarnation == incarnation and node.is_up:
                self._note_reach(answer)
                done(answer)

        node.cluster.pd.call(node.name, call, finish, CALL_TIMEOUT_MS)

    def _note_reach(self, answer: Any) -> None:
        if answer is TIMED_OUT:
            self._is_unreachable = True
        elif self._is_unreachable and self._is_registered:
            self._is_unreachable = False
            self._node.submit(HeartbeatsWanted())
