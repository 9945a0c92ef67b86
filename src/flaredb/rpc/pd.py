"""Client for PD: finds PD's leader, retries calls, and converts messages to the model's types.

Each attempt of a call has its own timeout. While PD cannot be reached, the call is retried for a limited time; an error
in PD's answer is raised at once. The errors are in ``pd_errors``, the region heartbeat stream in ``pd_heartbeats``.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from itertools import zip_longest
from typing import TYPE_CHECKING, Any

from flaredb.model.cluster import (
    NO_PROCESS,
    NodeState,
    RegionRoute,
    SplitIds,
    StoreMeta,
    StoreProcess,
    StoreState,
    StoreStats,
)
from flaredb.model.ids import ClusterId, PeerId, RegionId, StoreId
from flaredb.model.pd_errors import (
    PdAbsent,
    PdAlreadyBootstrapped,
    PdClusterMismatch,
    PdDenied,
    PdError,
    PdNotBootstrapped,
    PdRefused,
    PdRegionNotFound,
    PdStoreDuplicate,
    PdStoreTombstone,
    PdUnavailable,
)
from flaredb.model.region import Region
from flaredb.model.releases import is_too_old, refusal_of
from flaredb.model.timestamps import LOGICAL_BITS, NO_OFFSET, Offset
from flaredb.rpc.channels import Channel, address_of_url
from flaredb.rpc.errors import RpcError
from flaredb.rpc.heads import Metadata
from flaredb.rpc.outage import Outage
from flaredb.rpc.pd_channels import PdChannels
from flaredb.rpc.pd_errors import error_of_header, error_of_status
from flaredb.rpc.pd_leader import AdvisedEndpoints, MovingEndpoints, PdLeader
from flaredb.rpc.pd_search import Membership
from flaredb.security.tls import NO_TLS, Tls
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.convert import region_to_pb, store_from_pb, store_to_pb
from flaredb.wire.encoded_bounds import BOUNDS_KEY, PLAIN
from flaredb.wire.http2 import Status
from flaredb.wire.pb import pdpb_pb2 as pdpb
from flaredb.wire.pd_convert import route_from_pb, stats_to_pb
from flaredb.wire.process_metadata import holder_metadata, process_metadata
from flaredb.wire.services import FORWARDED_HOST, PD_METHODS

if TYPE_CHECKING:
    from flaredb.model.clocks import ClockReport
    from flaredb.rpc.pd_heartbeats import HeartbeatStream
    from flaredb.wire.pb import pdpb_pb2 as pdpb

__all__ = [
    "PdAbsent",
    "PdAlreadyBootstrapped",
    "PdClient",
    "PdClientTimes",
    "PdClusterMismatch",
    "PdError",
    "PdNotBootstrapped",
    "PdRefused",
    "PdRegionNotFound",
    "PdStoreDuplicate",
    "PdStoreTombstone",
    "PdUnavailable",
    "SplitIds",
]

log = logging.getLogger(__name__)

_BOUNDS = (BOUNDS_KEY, PLAIN)
"""Transactions of our own client read plain bounds, too."""

SLOWDOWN = 4
"""An attempt may take this many times as long as the last one took."""

IN_TOUCH_S = 1.5
"""How long a member's response counts. A store asks the leader every second, and then the others if that is silent."""

_ECHO = b"which release?"


@dataclass(frozen=True, slots=True)
class PdClientTimes:
    """Timeouts and delays of a PdClient, in milliseconds."""

    call_timeout_ms: int = 3_000
    """Timeout of one attempt. PD itself may park a call for about a second."""

    retry_window_ms: int = 5_000
    """How long a call is retried while PD cannot be reached."""

    connect_window_ms: int = 60_000
    """The same for ``connect``: PD may be started after its stores."""

    retry_delay_ms_min: int = 50
    retry_delay_ms_max: int = 1_000

    refresh_ms: int = 1_000
    """How often the leader is asked for the members. This also finds a frozen leader or a silent connection."""

    slow_timeout_ms: int = 0
    """Up to this the timeout of an attempt grows while PD is slow, because connecting again would add to its load."""


class PdClient:
    """Calls the PD cluster at ``endpoints`` (host:port or URLs). Methods raise PdError; see ``pd_errors``.

    Invariant: once connected, the cluster id never changes; a PD of another cluster is refused.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        times: PdClientTimes | None = None,
        on_called: Callable[[str, float], None] = lambda _method, _took_seconds: None,
        cluster_id: int = 0,
        tls: Tls = NO_TLS,
    ) -> None:
        """``on_called`` is called after each attempt with the method's name and the seconds that it took.

        ``cluster_id`` is the cluster that this process belongs to; 0: take that of the first PD that answers.
        """
        self.process: Callable[[], StoreProcess] = lambda: NO_PROCESS
        """Returns the calling store's process, which is sent with each call."""

        self.forked_ts = 0
        self.offset = NO_OFFSET
        """How far timestamps are ahead of the cluster time, as PD said with the last one."""

        self._on_called = on_called
        self.times = times or PdClientTimes()
        self._cluster_id = cluster_id
        self.tls = tls
        self.channels = PdChannels(tls, self.times.call_timeout_ms / 1000)
        if not isinstance(endpoints, MovingEndpoints | AdvisedEndpoints):  # those are a directory's
            endpoints = tuple(map(address_of_url, endpoints))
        self.endpoints: tuple[str, ...] = endpoints
        refresh_s = self.times.refresh_ms / 1000
        self.tracker = PdLeader(self.endpoints, self._get_members, self._probe, self._on_found, refresh_s)
        self._took_s = 0.0
        """How long the last attempt took. Quick ones only halve it."""

        self._heard_s: dict[str, float] = {}
        """Time of the last answer of each member."""

        self._outage = Outage(log, "reaching PD")

    @cached_property
    def heartbeats(self) -> HeartbeatStream:
        """The stream of region heartbeats. Only stores use it, so clients need not load the code for it."""
        from flaredb.rpc.pd_heartbeats import HeartbeatStream

        return HeartbeatStream(self)

    # ------------------------------------------------ connection

    @property
    def cluster_id(self) -> ClusterId:
        """The cluster that PD belongs to. Pre: connected, or created with a cluster id."""
        assert self._cluster_id, "connect() first"
        return ClusterId(self._cluster_id)

    async def connect(self, window_ms: int | None = None) -> None:
        """Find PD's leader and learn the cluster id. Waits for PD to start.

        Errors: PdUnavailable if no member answers within ``window_ms``, by default ``connect_window_ms``;
        PdClusterMismatch.
        """
        await self._retry(self.times.connect_window_ms if window_ms is None else window_ms, self.leader)

    async def close(self) -> None:
        """End the heartbeat stream and all connections."""
        if "heartbeats" in self.__dict__:
            await self.heartbeats.stop()
        await self.tracker.close()
        await self.channels.close()

    async def leader(self) -> str:
        """host:port of the leader, or of a member that forwards to it. Asks the members if it is not known.

        Errors: PdUnavailable if no member names a leader; PdClusterMismatch.
        """
        return await self.tracker.address()

    def forget_leader(self, address: str) -> None:
        """Note that the leader at ``address`` failed, so that the next call looks for the leader again."""
        self.tracker.forget(address)

    def channel(self, address: str) -> Channel:
        """The connection to a member."""
        return self.channels.to(address)

    def forwarding(self, address: str) -> Metadata:
        """The metadata that a stream to ``address`` needs, if that member is to forward it."""
        leader = self.tracker.forwarders.get(address)
        return () if leader is None else self._forwarded_to(leader)

    def _forwarded_to(self, leader: str) -> Metadata:
        return ((FORWARDED_HOST, f"{'https' if self.tls else 'http'}://{leader}"),)

    async def _probe(self, follower: str, leader: str) -> None:
        await self._attempt(follower, "IsBootstrapped", {}, more=self._forwarded_to(leader))

    @property
    def timeout_s(self) -> float:
        """The timeout of an attempt."""
        return max(self.times.call_timeout_ms / 1000, min(SLOWDOWN * self._took_s, self.times.slow_timeout_ms / 1000))

    def note_response(self, address: str, began_s: float) -> None:
        """Note that a call has got its response."""
        now_s = self._heard_s[address] = asyncio.get_running_loop().time()
        self._took_s = max(min(now_s - began_s, self.times.slow_timeout_ms / 1000), self._took_s / 2)
        if self.times.slow_timeout_ms and SLOWDOWN * (now_s - began_s) > self.times.call_timeout_ms / 1000:
            self.tracker.spared_until_s = now_s + min(SLOWDOWN * (now_s - began_s), self.timeout_s)
        elif self.tracker.spared_until_s > now_s:  # PD also holds calls during an election
            self.tracker.spared_until_s = min(self.tracker.spared_until_s, now_s + SLOWDOWN * self._took_s)

    def is_in_touch(self) -> bool:
        """True if the leader or most members have responded lately, so that this caller will find any new leader."""
        since_s = asyncio.get_running_loop().time() - IN_TOUCH_S
        heard, members = {address for address, at_s in self._heard_s.items() if at_s > since_s}, self.tracker.members
        return self.tracker.known in heard or 2 * len(heard.intersection(members)) > len(members)

    def note_timeout(self, address: str, began_s: float, is_connecting: bool = False) -> None:
        """Note that a call got no answer in time. If no other call has got one since it began, connect again."""
        if address not in self.tracker.forwarders.values():
            self._took_s = self.timeout_s
        if is_connecting and self.times.slow_timeout_ms:
            return  # that has its own time limits, and a new connection would go to the end of PD's queue
        if self._heard_s.get(address, 0.0) < began_s:
            self.channels.drop(address)
            self.forget_leader(address)

    def _on_found(self, address: str) -> None:
        """Calls that still wait for a former leader fail now, and so go to this one."""
        self.channels.keep_only(address)
        self._outage.recovered()

    def learn_from(self, other: PdClient) -> None:
        """Accept only the cluster of ``other``, and look for its leader among the members that ``other`` knows."""
        self._cluster_id = other.cluster_id
        self.tracker.members = other.tracker.members
        self.offset = other.offset

    async def _get_members(self, address: str) -> Membership:
        response = await self._attempt(address, "GetMembers", {})
        cluster_id = response.header.cluster_id
        if self._cluster_id and cluster_id != self._cluster_id:
            raise PdClusterMismatch(
                f"PD {address} belongs to cluster {cluster_id}, this process to cluster {self._cluster_id}; "
                "check the PD endpoints",
                found=f"PD {address} belongs to cluster {cluster_id}",
            )
        self._cluster_id = cluster_id
        if not response.leader.client_urls:
            raise PdUnavailable(f"PD {address} knows no leader")
        if address != self.tracker.known:
            await check_release(address, response, self.channel(address), self.timeout_s)
        addresses = tuple(address_of_url(url) for member in response.members for url in member.client_urls)
        return Membership(tuple(map(address_of_url, response.leader.client_urls)), addresses)

    # ------------------------------------------------ calls

    async def alloc_id(self) -> int:
        """Allocate an id that is unique in the cluster."""
        return int((await self._call("AllocID")).id)

    async def is_bootstrapped(self) -> bool:
        """True once the cluster has, or is about to create, its first regions."""
        return bool((await self._call("IsBootstrapped")).bootstrapped)

    async def bootstrap(self, store: StoreMeta, region: Region) -> bool:
        """Create the cluster's first region on ``store``. False if the cluster has regions already."""
        try:
            await self._call("Bootstrap", store=_fresh_store(store), region=region_to_pb(region))
        except PdAlreadyBootstrapped:
            return False
        return True

    async def put_store(self, store: StoreMeta) -> None:
        """Register the store, or update its addresses and labels (wire facts 4.2)."""
        await self._call("PutStore", store=_fresh_store(store))

    async def get_store(self, store_id: StoreId) -> StoreMeta:
        """The store with this id. Errors: PdRefused for an id that PD does not know."""
        return store_from_pb((await self._call("GetStore", store_id=store_id)).store)

    async def get_all_stores(self, exclude_tombstones: bool = False) -> list[StoreMeta]:
        """All stores."""
        response = await self._call("GetAllStores", exclude_tombstone_stores=exclude_tombstones)
        return [store_from_pb(store) for store in response.stores]

    async def scan_regions(self, start_key: bytes, end_key: bytes, limit: int) -> list[RegionRoute]:
        """Up to ``limit`` regions, from the one that holds ``start_key`` to the last that starts before ``end_key``."""
        response = await self._call("ScanRegions", start_key=start_key, end_key=end_key, limit=limit)
        return _routes(response)

    async def store_heartbeat(self, stats: StoreStats) -> None:
        """Report a store's statistics. Errors: PdRefused for a store that PD does not know; PdStoreTombstone."""
        await self._call("StoreHeartbeat", stats=stats_to_pb(stats))

    async def ask_batch_split(self, region: Region, count: int, bounds: Sequence[int] = ()) -> list[SplitIds]:
        """Allocate ids for ``count`` new regions that ``region`` will be split into."""
        response = await self._call("AskBatchSplit", region=region_to_pb(region), split_count=count, bounds=bounds)
        return [SplitIds(RegionId(ids.new_region_id), tuple(map(PeerId, ids.new_peer_ids))) for ids in response.ids]

    async def report_batch_split(self, regions: Sequence[Region]) -> None:
        """Report the regions that a split has made: at least two, in ascending order and adjacent."""
        await self._call("ReportBatchSplit", regions=[region_to_pb(region) for region in regions])

    async def get_region(self, key: bytes) -> RegionRoute | None:
        """The region that holds ``key``; None if PD knows none."""
        response = await self._call("GetRegion", region_key=key)
        return route_from_pb(response) if response.HasField("region") else None

    async def get_region_below(self, key: bytes) -> RegionRoute | None:
        """The region that holds the largest key smaller than ``key``; None if PD knows none."""
        found = await self.get_region(key)
        if found is None or found.region.start_key != key:
            return found
        response = await self._call("GetPrevRegion", region_key=key)
        return route_from_pb(response) if response.HasField("region") else None

    async def get_region_by_id(self, region_id: RegionId) -> RegionRoute | None:
        """The region with this id; None if PD does not know it."""
        response = await self._call("GetRegionByID", region_id=region_id)
        return route_from_pb(response) if response.HasField("region") else None

    async def compare_clocks(self, store_id: StoreId, report: ClockReport) -> ClockReport | None:
        """Send the store's clock report. Returns PD's; None if it has none."""
        from flaredb.wire.clocks import decode_clock, encode_clock  # clients start without it

        response = await self._call("StoreHeartbeat", clock=encode_clock(store_id, report))
        return decode_clock(response.clock)[1] if response.clock else None

    async def min_ts(self) -> int:
        """A new timestamp, above all that PD gave before the call."""
        return self.read_timestamp((await self._call("GetMinTS")).timestamp)

    async def store_timestamp(self) -> tuple[int, int, bytes, int]:
        """A new timestamp, the GC safe point, the signing key and the number of spare timestamps."""
        response = await self._call("GetMinTS")
        return self.read_timestamp(response.timestamp), response.gc_safe_point, response.signing_key, response.spare

    def read_timestamp(self, message: pdpb.Timestamp) -> int:
        """The timestamp in a response of PD. Takes note of its ``offset`` and ``forked_ts``."""
        self.forked_ts = message.forked_ts
        self.offset = Offset(message.offset_ms, message.offset_since_ms) if message.offset_ms else NO_OFFSET
        return int((message.physical << LOGICAL_BITS) + message.logical)

    async def split_regions(self, keys: Sequence[bytes], timeout_ms: int = 60_000, *, may_merge: bool = False) -> int:
        """Split regions at ``keys``, which are encoded as PD knows them. Returns how many percent are done.

        That is all of them, unless it takes longer than ``timeout_ms``; PD continues with the rest. Merges spare these
        bounds, unless ``may_merge``.
        """
        response = await self._call("SplitRegions", timeout_ms, split_keys=keys, may_merge=may_merge)
        return int(response.finished_percentage)

    async def gc_safe_point(self) -> int:
        """The timestamp below which reads may miss versions that were removed."""
        return int((await self._call("GetGCSafePoint")).safe_point)

    async def update_service_safe_point(self, service: str, ttl_s: int, safe_point: int, holder: str = "") -> int:
        """Have the versions that reads at ``safe_point`` need kept for ``ttl_s`` seconds; 0: not any more.

        Returns the oldest timestamp that is kept. If it is above ``safe_point``, the call came too late.
        """
        response = await self._call(
            "UpdateServiceGCSafePoint",
            0,
            holder_metadata(holder),
            service_id=service.encode(),
            TTL=ttl_s,
            safe_point=safe_point,
        )
        return int(response.min_safe_point)

    async def _call(self, name: str, timeout_ms: int = 0, more: Metadata = (), /, **fields: Any) -> Any:
        """Call PD's leader, with retries. ``timeout_ms`` is that of one attempt; 0: ``call_timeout_ms``."""
        return await self._retry(self.times.retry_window_ms, lambda: self._call_leader(name, timeout_ms, fields, more))

    async def _call_leader(self, name: str, timeout_ms: int, fields: dict[str, Any], more: Metadata = ()) -> Any:
        address = await self.leader()
        try:
            return await self._attempt(address, name, fields, timeout_ms, (*more, *self.forwarding(address)))
        except PdUnavailable:
            self.forget_leader(address)
            raise
        except PdClusterMismatch as error:
            self.forget_leader(address)
            with suppress(PdClusterMismatch):
                await self.leader()  # PD may have moved away from that address
                raise PdUnavailable(str(error)) from error
            raise

    async def _retry(self, window_ms: int, attempt: Any) -> Any:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + window_ms / 1000
        delay_ms = self.times.retry_delay_ms_min
        while True:
            try:
                return await attempt()
            except PdUnavailable as error:
                self._outage.failed(error)
                if loop.time() + delay_ms / 1000 >= deadline_s:
                    raise
            await asyncio.sleep(delay_ms / 1000)
            delay_ms = min(delay_ms * 2, self.times.retry_delay_ms_max)

    async def _attempt(
        self, address: str, name: str, fields: dict[str, Any], timeout_ms: int = 0, more: Metadata = ()
    ) -> Any:
        method = PD_METHODS[name]
        header = pdpb.RequestHeader(cluster_id=self._cluster_id)
        request = method.request(header=header, **fields)
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        metadata = (_BOUNDS, *process_metadata(self.process()), *more)
        timeout_s = timeout_ms / 1000 or self.timeout_s
        call = method.on(self.channel(address))(request, timeout=timeout_s, metadata=metadata, is_extended=True)
        try:
            with self.channels.using(address, call):
                response = await call
        except RpcError as error:
            if error.code is Status.DEADLINE_EXCEEDED:
                self.note_timeout(address, began_s, is_connecting=not call.stream.id)
            raise error_of_status(name, address, error) from error
        finally:
            self._on_called(name, loop.time() - began_s)
        self.note_response(address, began_s)
        refusal = error_of_header(name, response.header)
        if refusal is not None:
            raise refusal
        return response


def _fresh_store(store: StoreMeta) -> Any:
    """The message that registers a store. PD alone changes the store's state (wire facts 4.2)."""
    return store_to_pb(replace(store, state=StoreState.UP, node_state=NodeState.PREPARING, last_heartbeat_ns=0))


def _routes(response: pdpb.ScanRegionsResponse) -> list[RegionRoute]:
    """The regions of a scan, in key order. Older versions of TiKV's PD send them as parallel lists."""
    if response.regions:
        return [route_from_pb(found) for found in response.regions]
    pairs = zip_longest(response.region_metas, response.leaders[: len(response.region_metas)])
    return [route_from_pb(pdpb.Region(region=region, leader=leader)) for region, leader in pairs]


async def check_release(address: str, members: pdpb.GetMembersResponse, channel: Channel, timeout_s: float) -> None:
    """Refuse a PD that is too old, before a store, a client or a command asks it for anything but its members.

    ``members`` is what the member at ``address`` has said. Errors: PdDenied if it is too old; PdUnavailable.
    """
    if members.release:
        is_refused = is_too_old(members.release)
    else:
        is_tikv = bool(members.leader.git_hash) or not members.leader.binary_version
        is_refused = not is_tikv and not await _is_of_0_11(address, channel, timeout_s)
    if is_refused:
        raise PdDenied(refusal_of(f"PD at {address}", members.release))


async def _is_of_0_11(address: str, channel: Channel, timeout_s: float) -> bool:
    """That release does not name itself, but it is the first whose roll call echoes the request."""
    from flaredb.wire.roll_call import IDENTIFY_PATH  # clients start without it

    try:
        return _ECHO in await channel.unary_unary(IDENTIFY_PATH)(_ECHO, timeout=timeout_s, is_extended=True)
    except RpcError as error:
        if error.is_denied:  # only servers may call it, so a client with TLS cannot tell 0.10 from 0.11
            return True
        if error.code is Status.UNIMPLEMENTED:
            return False
        raise error_of_status("Identify", address, error) from error
