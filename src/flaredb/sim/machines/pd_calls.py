"""A store's calls to PD over the simulated network: what rpc/pd.py does over gRPC."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, cast

from flaredb.model.clocks import ClockReport
from flaredb.model.cluster import (
    NO_PROCESS,
    RegionHeartbeat,
    RegionRoute,
    SplitIds,
    StoreMeta,
    StoreProcess,
    StoreStats,
)
from flaredb.model.damage import DamageReport
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.orders import RegionOrder
from flaredb.model.pd_errors import REFUSALS, PdAlreadyBootstrapped, PdRefused, PdUnavailable
from flaredb.model.region import Region
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster import messages as m
from flaredb.sim.machines.link_driver import Resume, SimDriver, Wait

if TYPE_CHECKING:
    from flaredb.sim.machines.store_node import StoreNode

CALL_TIMEOUT_MS = 2_000

TIMED_OUT = "timed out"


class SimPd:
    """Implements ports.Pd and ports.Heartbeats for one process."""

    def __init__(self, node: StoreNode, driver: SimDriver) -> None:
        self._node = node
        self._driver = driver
        self.process: Callable[[], StoreProcess] = lambda: NO_PROCESS
        self.on_order: Callable[[RegionOrder], None] = lambda _order: None
        self._on_connected: Callable[[], None] | None = None
        self._is_broken = False
        """A call has timed out. The heartbeat stream counts as opened again with the next answer."""

    @property
    def heartbeats(self) -> SimPd:
        return self

    def start(self, on_connected: Callable[[], None], on_order: Callable[[RegionOrder], None]) -> None:
        self._on_connected, self.on_order = on_connected, on_order
        self.reconnect()

    def reconnect(self) -> None:
        """The heartbeat stream is opened again, if it was started."""
        self._is_broken = False
        if self._on_connected is not None:
            self._driver.soon(self._on_connected)

    def send(self, heartbeat: RegionHeartbeat) -> None:
        if self._on_connected is not None:
            self._begin(m.ReportRegion(heartbeat), lambda _: None)

    async def alloc_id(self) -> int:
        return int(await self._call(m.AllocIds()))

    async def is_bootstrapped(self) -> bool:
        return bool(await self._call(m.IsBootstrapped()))

    async def bootstrap(self, store: StoreMeta, region: Region) -> bool:
        try:
            await self._call(m.Bootstrap(store, region))
        except PdAlreadyBootstrapped:
            return False
        return True

    async def put_store(self, store: StoreMeta) -> None:
        await self._call(m.PutStore(store, self.process()))

    async def get_store(self, store_id: StoreId) -> StoreMeta:
        return cast(StoreMeta, (await self._call(m.GetStore(store_id))).meta)

    async def get_all_stores(self) -> Sequence[StoreMeta]:
        return tuple(await self._call(m.GetAllStores(exclude_tombstones=True)))

    async def report_damage(self, report: DamageReport) -> str:
        return str(await self._call(m.ReportDamage(report)))

    async def store_heartbeat(self, stats: StoreStats) -> str:
        return str((await self._call(m.ReportStore(stats, self.process()))).cluster_version)

    async def scan_regions(self, start_key: bytes, end_key: bytes, limit: int) -> Sequence[RegionRoute]:
        return tuple(await self._call(m.ScanRegions((m.KeyRange(start_key, end_key),), limit)))

    async def get_region(self, key: bytes) -> RegionRoute | None:
        return cast("RegionRoute | None", await self._call(m.GetRegion(key)))

    async def get_region_by_id(self, region_id: RegionId) -> RegionRoute | None:
        return cast("RegionRoute | None", await self._call(m.GetRegionById(region_id)))

    async def ask_batch_split(self, region: Region, count: int, bounds: Sequence[int] = ()) -> Sequence[SplitIds]:
        return tuple(await self._call(m.AskBatchSplit(region, count, tuple(bounds))))

    async def report_batch_split(self, regions: Sequence[Region]) -> None:
        await self._call(m.ReportBatchSplit(tuple(regions)))

    async def compare_clocks(self, store_id: StoreId, report: ClockReport) -> ClockReport | None:
        return cast("ClockReport | None", await self._call(m.CompareClocks(store_id, report)))

    async def min_ts(self) -> int:
        stamp: m.Timestamps = await self._call(m.TakeTimestamps(1))
        return stamp.physical_ms << LOGICAL_BITS | stamp.logical

    async def store_timestamp(self) -> tuple[int, int, bytes, int]:
        stamp: m.Timestamps = await self._call(m.TakeTimestamps(1))
        ts = stamp.physical_ms << LOGICAL_BITS | stamp.logical
        return ts, await self.gc_safe_point(), self._node.cluster.pd.signing_key, stamp.spare

    async def gc_safe_point(self) -> int:
        return int((await self._call(m.GetGcState())).gc_safe_point)

    async def _call(self, call: m.Call) -> Any:
        answer = await Wait(lambda resume: self._begin(call, resume))
        if answer is TIMED_OUT:
            raise PdUnavailable(TIMED_OUT)
        if isinstance(answer, m.PdError):
            raise REFUSALS.get(answer.kind.name, PdRefused)(answer.message)
        return answer

    def _begin(self, call: m.Call, done: Resume) -> None:
        def finish(answer: Any) -> None:
            if answer is TIMED_OUT:
                self._is_broken = True
            elif self._is_broken:
                self.reconnect()
            done(answer)

        self._node.cluster.pd.call(self._node.name, call, finish, CALL_TIMEOUT_MS)
