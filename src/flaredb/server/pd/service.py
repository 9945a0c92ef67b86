"""The gRPC service of PD: converts calls, checks the cluster id, adds the header to every response (wire facts 3.1)."""

import asyncio
import logging
import os
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

from flaredb import __version__
from flaredb.model.cluster import NO_PROCESS, StoreMeta, StoreProcess
from flaredb.model.ids import ClusterId, StoreId
from flaredb.model.signed_timestamps import KEY_BYTES
from flaredb.pd.cluster import messages as m
from flaredb.pd.cluster.messages import PdError
from flaredb.pd.cluster.stores import StoreRecord
from flaredb.pd_member.messages import NotLeading
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.grpc.call import Route, Status
from flaredb.server.grpc.connection import Connection
from flaredb.server.grpc.coroutines import CallFailed, Coroutines, UnaryCoroutine
from flaredb.server.grpc.stream import Stream
from flaredb.server.observe.logs import log_event
from flaredb.server.pd.bounds import FORWARDED, ClientBounds
from flaredb.server.pd.gc_service import GcCalls
from flaredb.server.pd.keyspace_urls import as_seen_by, keyspace_of
from flaredb.server.pd.keyspaces_query import KeyspacesQuery
from flaredb.server.pd.lookup_service import LookupCalls
from flaredb.server.pd.loop import POLL_SECONDS, PdLoop
from flaredb.server.pd.method_rights import with_right
from flaredb.server.pd.order_streams import OrderStream, OrderStreams
from flaredb.server.pd.own_timestamps import OwnTimestamps
from flaredb.server.pd.scheduling_service import WAIT_MS_MAX, SchedulingCalls, wait_ms_of
from flaredb.server.pd.timestamp_proxies import TimestampProxies
from flaredb.server.pd.timestamp_stream import TimestampStream, put_timestamp
from flaredb.server.peers.identify import identify
from flaredb.server.rights.at_pd import caller_of
from flaredb.server.store.loop import monotonic_ms
from flaredb.wire import pd_convert
from flaredb.wire.clocks import decode_clock, encode_clock
from flaredb.wire.convert import region_from_pb, store_from_pb, store_to_pb
from flaredb.wire.pb import metapb_pb2, pdpb_pb2
from flaredb.wire.pd_members import MemberRecord
from flaredb.wire.peers.peer_stream import Identity
from flaredb.wire.process_metadata import process_of
from flaredb.wire.services import PD_METHODS, Method

HEARTBEATS_PER_STEP_MAX = 64
"""Region heartbeats of one stream that PD handles together. Other calls wait for them."""

LEADER_WAIT_SECONDS = 3.0
"""How long a call waits for a leader to be known."""

HURRIED_WAIT_SECONDS = 1.3
"""The same if its client sets a deadline: longer than most elections take. The official Python client gives a member
2 s, and then asks the next one."""

LOCAL = frozenset({"GetMembers", "GetClusterInfo", "IsSnapshotRecovering"})
"""Calls that every member answers. They need no cluster id, because clients learn it from them."""

FOREIGN_RECENT_SECONDS = 60.0
FOREIGN_ADVICE = (
    "if this PD was started on an empty data directory, stop it and start it on its former one or a backup of that; "
    "keep the data directories of all stores"
)

log = logging.getLogger(__name__)


class PdService:
    """Handlers of /pdpb.PD/*. Those of ``LOCAL`` need no leader; forwarding.py takes care of the others."""

    def __init__(self, loop: PdLoop, wake_gc: Callable[[], Awaitable[None]], tls: Tls = NO_TLS) -> None:
        self._loop = loop
        self._tls = tls
        self._signing_key = os.urandom(KEY_BYTES)
        self.own_timestamps = OwnTimestamps(loop, self._signing_key)
        self.keyspaces = KeyspacesQuery(lambda: (record.meta.named for record in loop.core.stores), tls)
        self.proxies = TimestampProxies(self._connected_stores, monotonic_ms)
        self.bounds = ClientBounds(self.keyspaces)
        self._lookups = LookupCalls(loop, self.bounds)
        self._unary: dict[str, UnaryCoroutine] = {
            "GetClusterInfo": self._get_cluster_info,
            "IsSnapshotRecovering": self._is_snapshot_recovering,
            "IsBootstrapped": self._is_bootstrapped,
            "Bootstrap": self._bootstrap,
            "AllocID": self._alloc_id,
            "GetStore": self._get_store,
            "GetAllStores": self._get_all_stores,
            "GetClusterConfig": self._get_cluster_config,
            "PutClusterConfig": self._put_cluster_config,
            "GetMinTS": self._get_min_ts,
            "AskBatchSplit": self._ask_batch_split,
            "ReportBatchSplit": self._report_batch_split,
            "PutStore": self._put_store,
            "StoreHeartbeat": self._store_heartbeat,
            "GetMembers": self._get_members,
            **self._lookups.table(),
            **GcCalls(loop, wake_gc).table(),
            **SchedulingCalls(loop).table(),
        }
        self.foreign = ForeignCluster()
        self._heartbeat_connections: WeakValueDictionary[StoreId, Connection] = WeakValueDictionary()
        """The connection on which each store has last sent a heartbeat of its own."""
        self.orders = OrderStreams()
        loop.on_order = self.orders.send
        loop.on_deposed = self.orders.end_all
        self._streams: dict[str, Any] = {
            "QueryRegion": self._query_region,
            "RegionHeartbeat": self._region_heartbeat,
        }

    @property
    def _cluster_id(self) -> ClusterId:
        return self._loop.cluster_id

    def routes(self, coroutines: Coroutines) -> dict[str, Route]:
        """All routes by path. Methods that are not built answer UNIMPLEMENTED."""
        return {method.path: with_right(self._route(method, coroutines), method.name) for method in PD_METHODS.values()}

    def _route(self, method: Method, coroutines: Coroutines) -> Route:
        name = method.name
        if name == "Tso":
            serve = partial(TimestampStream, self._loop, self._signing_key, self.proxies, self._admit_timestamps)
            return Route("stream", serve)
        if name in self._streams:
            return coroutines.stream(self._streams[name], method.request)
        if name in self._unary:
            return coroutines.unary(self._checked(name), method.request)
        return Route("unary", None, f"FlareDB's PD does not offer {name} yet")

    def _checked(self, name: str) -> UnaryCoroutine:
        unary, response_class = self._unary[name], PD_METHODS[name].response

        async def handle(request: Any, stream: Stream) -> Any:
            if name not in LOCAL:
                self._check_cluster(request)
            elif name == "GetMembers" and request.header.cluster_id not in (0, self._cluster_id):
                self.foreign.heard(request.header.cluster_id)
            refusal: PdError | None = None
            try:
                response = await unary(request, stream)
            except PdError as error:
                refusal, response = error, response_class()
            except ValueError as error:
                raise CallFailed(Status.INVALID_ARGUMENT, f"{name}: {error}") from error
            self._put_header(response, refusal)
            return response

        return handle

    def _check_cluster(self, request: Any) -> None:
        asked = request.header.cluster_id
        if asked != self._cluster_id:
            self.foreign.heard(asked)
            text = f"mismatch cluster id, need {self._cluster_id} but got {asked}"
            raise CallFailed(Status.FAILED_PRECONDITION, text)

    def _put_header(self, response: Any, error: PdError | None = None) -> None:
        """Set the header. On success its error stays unset: TiKV's old clients take any error field for a failure."""
        response.header.cluster_id = self._cluster_id
        if error is not None:
            response.header.error.type = int(error.kind)
            response.header.error.message = error.message

    # ------------------------------------------------ members

    async def _get_members(self, _: Any, stream: Stream) -> Any:
        """Always names a leader: some clients fail for good if none is named.

        After a move it waits for the members' reports, because a client may never ask others than those named here.
        """
        until_s = time.monotonic() + (seconds := leader_wait_seconds(wait_ms_of(stream.remaining_s)))
        leader = await self._loop.wait_for_leader(seconds)
        if leader is None:
            raise CallFailed(Status.UNAVAILABLE, "no leader")
        while _are_most_hidden(known := self._loop.member.members()) and time.monotonic() < until_s:
            await asyncio.sleep(POLL_SECONDS)
            leader = self._loop.leader() or leader
        self._loop.newcomers.note(known)
        records = [as_seen_by(stream, record) for record in known]
        members = [member_to_pb(record) for record in records if record.client_urls]
        named = member_to_pb(as_seen_by(stream, leader))
        if keyspace_of(stream) and not named.client_urls:
            text = f'PD\'s leader "{leader.name}" has no {keyspace_of(stream)}-client-urls; set them on every member'
            raise CallFailed(Status.UNAVAILABLE, text)
        return pdpb_pb2.GetMembersResponse(members=members, leader=named, etcd_leader=named, release=__version__)

    async def _get_cluster_info(self, _: Any, _stream: Stream) -> Any:
        return pdpb_pb2.GetClusterInfoResponse(serviceModes=[pdpb_pb2.PD_SVC_MODE])

    async def _is_snapshot_recovering(self, _: Any, _stream: Stream) -> Any:
        return pdpb_pb2.IsSnapshotRecoveringResponse()

    # ------------------------------------------------ cluster and stores

    async def _is_bootstrapped(self, _: Any, _stream: Stream) -> Any:
        return pdpb_pb2.IsBootstrappedResponse(bootstrapped=await self._loop.call(m.IsBootstrapped()))

    async def _bootstrap(self, request: pdpb_pb2.BootstrapRequest, stream: Stream) -> Any:
        call = m.Bootstrap(
            store_from_pb(request.store), region_from_pb(request.region), process_of(stream.head.metadata)
        )
        await self._loop.call(call)
        return pdpb_pb2.BootstrapResponse()

    async def _alloc_id(self, request: pdpb_pb2.AllocIDRequest, _stream: Stream) -> Any:
        count = max(request.count, 1)
        last = await self._loop.call(m.AllocIds(count))
        return pdpb_pb2.AllocIDResponse(id=last, count=count if count > 1 else 0)

    async def _put_store(self, request: pdpb_pb2.PutStoreRequest, stream: Stream) -> Any:
        """Register a store. If another store is registered at its address, the process that listens there decides."""
        store, process = store_from_pb(request.store), process_of(stream.head.metadata)
        call = m.PutStore(store, process, is_copy=await self._runs_elsewhere(store.id, process))
        while True:
            try:
                await self._loop.call(call)
                return pdpb_pb2.PutStoreResponse()
            except m.AddressTaken as taken:
                holder = taken.holder
                found = None if holder.id in call.moved_out else await self._identify(holder)
                if found is None or found.store_id == holder.id:
                    raise
                call = replace(call, moved_out=call.moved_out | {holder.id})

    async def _runs_elsewhere(self, store_id: StoreId, process: StoreProcess) -> bool:
        """True if another process of the store responds at the address that the store registered before."""
        known = self._loop.core.stores.find(store_id)
        if known is None or NO_PROCESS in (process, known.meta.process) or known.meta.process.token == process.token:
            return False
        found = await self._identify(known.meta)
        return found is not None and found.store_id == store_id and found.token != process.token

    async def _identify(self, store: StoreMeta) -> Identity | None:
        """Return which store of this cluster listens at the registered address of ``store``, or None."""
        found = await identify(store.peer_address or store.address, tls=self._tls)
        return found if found is not None and found.cluster_id == self._cluster_id else None

    async def _get_store(self, request: pdpb_pb2.GetStoreRequest, _stream: Stream) -> Any:
        found = await self._loop.call(m.GetStore(StoreId(request.store_id)))
        response = pdpb_pb2.GetStoreResponse(store=store_to_pb(found.meta))
        if found.stats is not None:
            response.stats.CopyFrom(pd_convert.stats_to_pb(found.stats))
            response.stats.ClearField("cpu_load")  # it has keys, which the caller may have no right to see
        return response

    async def _get_all_stores(self, request: pdpb_pb2.GetAllStoresRequest, _stream: Stream) -> Any:
        stores = await self._loop.call(m.GetAllStores(request.exclude_tombstone_stores))
        return pdpb_pb2.GetAllStoresResponse(stores=[store_to_pb(store) for store in stores])

    def is_connected(self, store_id: StoreId) -> bool:
        """True if the connection of the store's last heartbeat is open. It closes when the process ends."""
        connection = self._heartbeat_connections.get(store_id)
        return connection is not None and not connection.is_closed

    async def _store_heartbeat(self, request: pdpb_pb2.StoreHeartbeatRequest, stream: Stream) -> Any:
        if request.clock:
            store_id, asked = decode_clock(request.clock)
            report = await self._loop.call(m.CompareClocks(store_id, asked))
            return pdpb_pb2.StoreHeartbeatResponse(clock=report and encode_clock(store_id, report))
        process = process_of(stream.head.metadata)
        is_forwarded = FORWARDED in dict(stream.head.metadata)
        trip_us = None if is_forwarded else stream.connection.round_trip_us()
        orders = await self._loop.call(m.ReportStore(pd_convert.stats_from_pb(request.stats), process))
        self.proxies.round_trips_us[StoreId(request.stats.store_id)] = trip_us
        if not is_forwarded:
            self._heartbeat_connections[StoreId(request.stats.store_id)] = stream.connection
        return pdpb_pb2.StoreHeartbeatResponse(
            cluster_version=orders.cluster_version,
            state=int(orders.node_state),  # type: ignore[arg-type]
        )

    async def _get_cluster_config(self, _: Any, _stream: Stream) -> Any:
        count = await self._loop.call(m.GetClusterConfig())
        cluster = metapb_pb2.Cluster(id=self._cluster_id, max_peer_count=count)
        return pdpb_pb2.GetClusterConfigResponse(cluster=cluster)

    async def _put_cluster_config(self, request: pdpb_pb2.PutClusterConfigRequest, _stream: Stream) -> Any:
        await self._loop.call(m.PutClusterConfig(request.cluster.max_peer_count))
        return pdpb_pb2.PutClusterConfigResponse()

    # ------------------------------------------------ regions

    async def _ask_batch_split(self, request: pdpb_pb2.AskBatchSplitRequest, _stream: Stream) -> Any:
        call = m.AskBatchSplit(region_from_pb(request.region), request.split_count, tuple(request.bounds))
        ids = await self._loop.call(call)
        return pdpb_pb2.AskBatchSplitResponse(
            ids=[pdpb_pb2.SplitID(new_region_id=split.region_id, new_peer_ids=split.peer_ids) for split in ids]
        )

    async def _report_batch_split(self, request: pdpb_pb2.ReportBatchSplitRequest, _stream: Stream) -> Any:
        call = m.ReportBatchSplit(tuple(region_from_pb(region) for region in request.regions))
        await self._loop.call(call)
        return pdpb_pb2.ReportBatchSplitResponse()

    # ------------------------------------------------ timestamps

    async def _get_min_ts(self, _: Any, stream: Stream) -> Any:
        self.bounds.note_timestamp(stream)
        response = pdpb_pb2.GetMinTSResponse()
        stamp, safe_point = await asyncio.gather(  # they share a round of the quorum
            self._loop.call(m.TakeTimestamps(1, time.time_ns() // 1_000)), self._loop.call(m.GetGcSafePoint())
        )
        put_timestamp(response.timestamp, stamp)
        if not caller_of(stream).is_client:
            response.signing_key, response.spare, response.gc_safe_point = self._signing_key, stamp.spare, safe_point
        return response

    def _connected_stores(self) -> list[StoreRecord]:
        stores, now_ms = self._loop.core.stores, monotonic_ms()
        return [store for store in stores if not stores.is_disconnected(store, now_ms)]

    def _admit_timestamps(self, request: pdpb_pb2.TsoRequest, stream: Stream) -> None:
        self._check_cluster(request)
        self.bounds.note_timestamp(stream)

    # ------------------------------------------------ streams

    async def _query_region(
        self, requests: AsyncIterator[pdpb_pb2.QueryRegionRequest], stream: Stream
    ) -> AsyncIterator[pdpb_pb2.QueryRegionResponse]:
        async for request in requests:
            self._check_cluster(request)
            refusal: PdError | None = None
            try:
                response = await self._lookups.query(request, stream)
            except PdError as error:
                refusal, response = error, pdpb_pb2.QueryRegionResponse()
            self._put_header(response, refusal)
            yield response

    async def _region_heartbeat(
        self, requests: AsyncIterator[pdpb_pb2.RegionHeartbeatRequest], _call: Stream
    ) -> AsyncIterator[pdpb_pb2.RegionHeartbeatResponse]:
        """Receive heartbeats; send refusals and orders. A refusal does not end the stream (wire facts 4.4)."""
        stream = self.orders.open()
        reader = asyncio.get_running_loop().create_task(self._read_heartbeats(requests, stream))
        try:
            async for response in stream.responses():
                response.header.cluster_id = self._cluster_id
                yield response
            await reader
        finally:
            self.orders.forget(stream)
            reader.cancel()
            await asyncio.gather(reader, return_exceptions=True)

    async def _read_heartbeats(
        self, requests: AsyncIterator[pdpb_pb2.RegionHeartbeatRequest], stream: OrderStream
    ) -> None:
        """Process heartbeats until the store ends its side. Errors: CallFailed, which ends the stream.

        A new leader gets those of all regions at once, so many are handled in one step.
        """
        answers: deque[asyncio.Future[Any]] = deque()
        try:
            async for request in requests:
                self._check_cluster(request)
                try:
                    heartbeat = pd_convert.heartbeat_from_pb(request)
                except ValueError as error:
                    raise CallFailed(Status.INVALID_ARGUMENT, str(error)) from error
                self.orders.bind(heartbeat.leader.store_id, stream)
                answer = self._loop.begin(m.ReportRegion(heartbeat))
                answer.add_done_callback(partial(self._on_reported, request, stream))
                answers.append(answer)
                if len(answers) >= HEARTBEATS_PER_STEP_MAX:
                    await answers.popleft()
            await asyncio.gather(*answers)
        finally:
            stream.end()

    def _on_reported(
        self, request: pdpb_pb2.RegionHeartbeatRequest, stream: OrderStream, answer: asyncio.Future[Any]
    ) -> None:
        refused = None if answer.cancelled() else answer.result()
        if isinstance(refused, NotLeading):
            stream.depose()
        elif refused is not None:
            response = pdpb_pb2.RegionHeartbeatResponse(region_id=request.region.id, target_peer=request.leader)
            self._put_header(response, refused)
            stream.put_refusal(response)


def leader_wait_seconds(wait_ms: int) -> float:
    """How long to wait for a leader, given how long the response may be delayed."""
    return LEADER_WAIT_SECONDS if wait_ms >= WAIT_MS_MAX else min(wait_ms / 1000, HURRIED_WAIT_SECONDS)


def _are_most_hidden(members: Sequence[MemberRecord]) -> bool:
    """True if the members whose ports are not told could be a quorum."""
    return 2 * sum(each.is_unreported and bool(each.client_urls) for each in members) > len(members)


def member_to_pb(record: MemberRecord) -> pdpb_pb2.Member:
    """The member as clients know it."""
    return pdpb_pb2.Member(
        name=record.name,
        member_id=record.id,
        client_urls=record.client_urls,
        peer_urls=[record.peer_url],
        binary_version=record.version,
        deploy_path=record.deploy_path,
        leader_priority=record.priority,
    )


class ForeignCluster:
    """Remembers the last other cluster whose processes called.

    The usual reason is that this PD was started on an empty data directory instead of its own.
    """

    def __init__(self) -> None:
        self._cluster_id = 0
        self._heard_s = 0.0

    def heard(self, cluster_id: int) -> None:
        """Record a call from another cluster; id 0 (not given) is ignored. Logs once when the cluster changes."""
        if not cluster_id:
            return
        if cluster_id != self._cluster_id:
            log_event(
                log,
                logging.WARNING,
                "processes of another cluster are calling this PD",
                cluster_id=cluster_id,
                advice=FOREIGN_ADVICE,
            )
        self._cluster_id, self._heard_s = cluster_id, time.monotonic()

    @property
    def recent(self) -> int:
        """The id of another cluster whose processes called recently, or 0."""
        return self._cluster_id if time.monotonic() - self._heard_s <= FOREIGN_RECENT_SECONDS else 0
