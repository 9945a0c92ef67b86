"""The calls of stores and clients to PD, and its answers and orders. They pass the real gRPC service."""

import asyncio
from contextlib import asynccontextmanager, suppress
from unittest.mock import AsyncMock, MagicMock

import grpc

from flaredb.model.clocks import ClockReport
from flaredb.model.cluster import NO_PROCESS, NodeState, RegionRoute, SplitIds
from flaredb.model.orders import RegionOrder
from flaredb.model.pd_errors import PdError
from flaredb.model.region import Region, RegionEpoch
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster import messages as m
from flaredb.pd.cluster import schedule_messages as s
from flaredb.rpc.pd import PdClient
from flaredb.server.grpc.coroutines import Coroutines
from flaredb.server.grpc.server import Http2Server
from flaredb.server.pd.service import PdService
from flaredb.wire.convert import store_from_pb
from flaredb.wire.encoded_bounds import BOUNDS_KEY, PLAIN
from flaredb.wire.pd_convert import heartbeat_to_pb, route_from_pb, stats_from_pb
from flaredb.wire.pd_members import MemberRecord
from flaredb.wire.pd_orders import order_from_pb, order_to_pb
from flaredb.wire.process_metadata import holder_metadata
from flaredb.wire.services import PD_METHODS
from tests.patience import HANG_S
from tests.server.kv_rig import open_channel

from .route import Routes, because
from .samples import changed, fields_of

CLUSTER_ID = 7


class Pd:
    """PD's service before a core that only notes the calls. It refuses them, unless it has an answer."""

    def __init__(self):
        self.calls, self.answers = [], []
        self.loop = MagicMock(cluster_id=CLUSTER_ID, call=self._call, begin=self._begin)
        self.loop.core.stores.find.return_value = None
        self.loop.newcomers.are_unknown = False
        self.client = self.channel = None

    def _begin(self, call, at_once=False):
        self.calls.append(call)
        answer = asyncio.get_running_loop().create_future()
        answer.set_result(self.answers.pop(0) if self.answers else m.PdError(m.PdErrorKind.UNKNOWN, "noted"))
        return answer

    async def _call(self, call):
        if isinstance(answer := await self._begin(call), m.PdError):
            raise answer
        return answer

    async def ask(self, name, holder="", **fields):
        """Call as TiKV's clients do."""
        method = PD_METHODS[name]
        request = method.request(**fields) if "request" not in fields else fields["request"]
        request.header.cluster_id = CLUSTER_ID
        call = self.channel.stream_stream(method.path)
        call = call(iter([request.SerializeToString()]), metadata=((BOUNDS_KEY, PLAIN), *holder_metadata(holder)))
        try:
            return method.response.FromString(await asyncio.wait_for(call.read(), HANG_S))
        finally:
            call.cancel()


PD = Pd()


@asynccontextmanager
async def serving():
    """Run PD's service, which the routes of this module need."""
    coroutines = Coroutines()
    server = Http2Server(PdService(PD.loop, AsyncMock()).routes(coroutines))
    port = server.start("127.0.0.1", 0)
    leader = MemberRecord(1, client_urls=(f"http://127.0.0.1:{port}",))
    PD.loop.wait_for_leader, PD.loop.member.members = AsyncMock(return_value=leader), lambda: [leader]
    PD.client = PdClient([f"127.0.0.1:{port}"])
    try:
        await PD.client.connect()
        async with open_channel(port) as PD.channel:
            yield
    finally:
        await PD.client.close()
        await server.stop(0)
        await coroutines.stop()


def _call(send):
    async def arrived(call):
        PD.calls, PD.answers = [], []
        PD.client.process = lambda: getattr(call, "process", NO_PROCESS)
        with suppress(PdError, grpc.RpcError):
            await send(call)
        [noted] = PD.calls
        if hasattr(call, "holder") and call.holder in noted.holder:  # PD adds the caller's address
            return changed(noted, holder=call.holder)
        return noted

    return arrived


def _answer(ask, read, wrap=lambda answer: answer):
    async def arrived(answer):
        PD.answers = [wrap(answer)]
        return read(await ask())

    return arrived


def _ranges(scan):
    return [{"start_key": part.start, "end_key": part.end} for part in scan.ranges]


_CALLS = {
    m.IsBootstrapped: lambda it: PD.client.is_bootstrapped(),
    m.Bootstrap: lambda it: PD.client.bootstrap(it.store, it.region),
    m.PutStore: lambda it: PD.client.put_store(it.store),
    m.GetStore: lambda it: PD.client.get_store(it.store_id),
    m.GetAllStores: lambda it: PD.client.get_all_stores(it.exclude_tombstones),
    m.ReportStore: lambda it: PD.client.store_heartbeat(it.stats),
    m.CompareClocks: lambda it: PD.client.compare_clocks(it.store_id, it.report),
    m.AskBatchSplit: lambda it: PD.client.ask_batch_split(it.region, it.count, it.bounds),
    m.ReportBatchSplit: lambda it: PD.client.report_batch_split(it.regions),
    m.GetRegion: lambda it: PD.client.get_region(it.key),
    m.GetRegionById: lambda it: PD.client.get_region_by_id(it.region_id),
    m.GetGcSafePoint: lambda it: PD.client.gc_safe_point(),
    m.UpdateServiceSafePoint: lambda it: PD.client.update_service_safe_point(
        it.service_id.decode(), it.ttl_s, it.safe_point, it.holder
    ),
    s.SplitRegions: lambda it: PD.client.split_regions(it.split_keys, may_merge=it.may_merge),
    m.ReportRegion: lambda it: PD.ask("RegionHeartbeat", request=heartbeat_to_pb(it.heartbeat)),
    m.TakeTimestamps: lambda it: PD.ask("Tso", count=it.count),
    m.AllocIds: lambda it: PD.ask("AllocID", count=it.count),
    m.GetPrevRegion: lambda it: PD.ask("GetPrevRegion", region_key=it.key),
    m.QueryRegions: lambda it: PD.ask("QueryRegion", keys=it.keys, prev_keys=it.prev_keys, ids=it.ids),
    m.ScanRegions: lambda it: PD.ask(
        "BatchScanRegions", ranges=_ranges(it), limit=it.limit, contain_all_key_range=it.must_cover
    ),
    m.GetClusterConfig: lambda it: PD.ask("GetClusterConfig"),
    m.PutClusterConfig: lambda it: PD.ask("PutClusterConfig", cluster={"max_peer_count": it.max_replicas}),
    m.GetGcState: lambda it: PD.ask("GetGCState"),
    m.UpdateGcSafePoint: lambda it: PD.ask("UpdateGCSafePoint", it.holder, safe_point=it.safe_point),
    m.AdvanceTxnSafePoint: lambda it: PD.ask("AdvanceTxnSafePoint", it.holder, target=it.target),
    m.AdvanceGcSafePoint: lambda it: PD.ask("AdvanceGCSafePoint", target=it.target),
    m.SetGcBarrier: lambda it: PD.ask(
        "SetGCBarrier", it.holder, barrier_id=it.name, barrier_ts=it.ts, ttl_seconds=it.ttl_s
    ),
    m.DeleteGcBarrier: lambda it: PD.ask("DeleteGCBarrier", barrier_id=it.name),
    s.SplitAndScatterRegions: lambda it: PD.ask("SplitAndScatterRegions", split_keys=it.split_keys, group=it.group),
    s.ScatterRegion: lambda it: PD.ask(
        "ScatterRegion", regions_id=it.region_ids, group=it.group, skip_store_limit=it.skip_store_limit
    ),
    s.GetOperator: lambda it: PD.ask("GetOperator", region_id=it.region_id),
}


def _with_process(call):
    """Without a process, or without its kernel's id, a store says nothing further about them."""
    process = changed(call.process, generation=1, token=2, boot_id=call.process.boot_id or 3)
    return changed(call, process=process)


_UNKNOWN_TO_TIKV = {
    **because("only a region's replicas need it", "Region.merge"),
    **because("only PD keeps it", "StoreMeta.replaced_by silence_ms is_unreported"),
    **because("a store tells it with each call", "StoreMeta.process"),
}

CALLS = Routes(
    {kind: _call(send) for kind, send in _CALLS.items()},
    stays=_UNKNOWN_TO_TIKV
    | because("PD alone changes it", "StoreMeta.state node_state last_heartbeat_ns")
    | because("PD's service finds it out", "PutStore.moved_out is_copy", "TakeTimestamps.asked_us stamp")
    | because("it is true for every call from outside", "GetGcState.is_poll")
    | because("it follows from the call's deadline", "SplitRegions.wait_ms", "SplitAndScatterRegions.wait_ms"),
    fit=dict.fromkeys((m.Bootstrap, m.PutStore, m.ReportStore), _with_process),
)


def _barrier(info):
    return m.GcBarrier(info.barrier_id.encode(), info.barrier_ts, info.ttl_seconds)


def _gc_state(response):
    state = response.gc_state
    return m.GcState(state.txn_safe_point, state.gc_safe_point, tuple(map(_barrier, state.gc_barriers)), 0)


def _timestamps(response):
    client = PD.client
    ts = client.read_timestamp(response.timestamp)
    physical_ms, logical = divmod(ts, 1 << LOGICAL_BITS)
    spare = int.from_bytes(response.signed_ts[:8]) - ts
    return m.Timestamps(physical_ms, logical, response.count, client.offset, spare, client.forked_ts)


def _store_view(response):
    stats = stats_from_pb(response.stats) if response.HasField("stats") else None
    return m.StoreView(store_from_pb(response.store), stats)


def _regions_found(response):
    routes = tuple(map(route_from_pb, response.regions_by_id.values()))
    return m.RegionsFound(tuple(response.key_id_map), tuple(response.prev_key_id_map), routes)


def _operator(response):
    rest = dict.fromkeys(fields_of(s.OperatorView))
    told = {"desc": response.desc.decode(), "kind": response.kind.decode(), "status": response.status}
    return s.OperatorView(**rest | told | {"region_id": response.region_id})


_REGION = Region(1, b"", b"", RegionEpoch(1, 1), ())

ANSWERS = Routes(
    {
        RegionOrder: lambda it: order_from_pb(order_to_pb(it)),
        RegionRoute: _answer(lambda: PD.client.get_region(b""), lambda route: route),
        SplitIds: _answer(lambda: PD.client.ask_batch_split(_REGION, 1), lambda ids: ids[0], wrap=lambda it: [it]),
        ClockReport: _answer(lambda: PD.client.compare_clocks(1, ClockReport(1)), lambda report: report),
        m.Timestamps: _answer(lambda: PD.ask("Tso", count=1), _timestamps),
        m.StoreView: _answer(lambda: PD.ask("GetStore"), _store_view),
        m.StoreOrders: _answer(
            lambda: PD.ask("StoreHeartbeat"), lambda it: m.StoreOrders(it.cluster_version, NodeState(it.state))
        ),
        m.GcState: _answer(lambda: PD.ask("GetGCState"), _gc_state),
        m.AdvancedSafePoint: _answer(
            lambda: PD.ask("AdvanceTxnSafePoint"),
            lambda it: m.AdvancedSafePoint(it.old_txn_safe_point, it.new_txn_safe_point, b"", it.blocker_description),
        ),
        s.SplitResult: _answer(
            lambda: PD.ask("SplitAndScatterRegions"),
            lambda it: s.SplitResult(
                it.split_finished_percentage, tuple(it.regions_id), it.scatter_finished_percentage
            ),
        ),
        s.ScatterResult: _answer(
            lambda: PD.ask("ScatterRegion", regions_id=[1]),
            lambda it: s.ScatterResult(it.finished_percentage, tuple(it.failed_regions_id)),
        ),
        m.RegionsFound: _answer(lambda: PD.ask("QueryRegion", keys=[b"a"], prev_keys=[b"b"]), _regions_found),
        s.OperatorView: _answer(lambda: PD.ask("GetOperator"), _operator),
    },
    stays=_UNKNOWN_TO_TIKV
    | because("it has keys, which the caller may have no right to see", "StoreStats.cpu")
    | because(
        "TiKV's protocol has no field for it, so only PD itself and its HTTP pages use it",
        "GcState.client_until_ms",
        "AdvancedSafePoint.blocked_by",
        "OperatorView.brief reason epoch steps step_timeouts_s current_step size_bytes",
        "OperatorView.created_at_ms started_at_ms ended_at_ms stalled_s warning",
    ),
    given={
        "RegionsFound.key_ids": [(1,)],
        "RegionsFound.prev_key_ids": [(0,), (1,)],
        "RegionsFound.routes": [(RegionRoute(_REGION, None),)],
    },
    fit={m.Timestamps: lambda it: changed(it, offset=changed(it.offset, ms=5)) if it.offset.since_ms else it},
)
