"""Finds out whether the cluster can do without a store's data, by asking the other stores themselves (ADR 103).

It needs nothing from that store's engine, which may not open.
"""

from __future__ import annotations

import asyncio
import time
from bisect import bisect_right
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress

from flaredb.model.cluster import RegionRoute
from flaredb.model.errors import FlareDBError
from flaredb.model.ids import StoreId
from flaredb.model.region import PeerRole, Region, has_majority
from flaredb.rpc.admin import CommandRefused, StoreAdmin
from flaredb.rpc.pd import PdClient
from flaredb.wire.admin import NO_COMMAND, REPLICAS_MAX, ListReplicas, ReadReplica, ReplicaState
from flaredb.wire.states import decode_region

PAGE_REGIONS = 1_024
ANSWER_S = 3.0
LOOK_S = 0.05
CATCH_UP_S = 0.5
_DRAIN = "if that lasts, add a store, and then drain this one with flaredb ctl store delete"

Connect = Callable[[StoreId], Awaitable[StoreAdmin]]
Replicas = Mapping[StoreId, Mapping[int, ReplicaState]]
"""By store and peer id. A store that does not respond has none."""


class StillNeeded(FlareDBError):
    """The store must keep its data. The text says why, and what an operator can do."""


async def check_dispensable(pd: PdClient, connect: Connect, store_id: StoreId) -> list[Region]:
    """The store's regions, if each has a working majority elsewhere, in which one voter has read all its rows.

    Errors: StillNeeded; other FlareDBErrors if PD or a store does not respond.
    """
    routes = await _all_routes(pd)
    others = [store.id for store in await pd.get_all_stores(exclude_tombstones=True) if store.id != store_id]
    replicas = await _all_replicas(connect, others)
    _check_routes(routes, replicas, store_id)
    own = [route for route in routes if route.region.peer_on(store_id)]
    for route, voters in zip(own, await _await_majorities(connect, own, replicas), strict=True):
        await _check_readable(connect, ReadReplica(route.region.id, route.region.epoch.version, store_id), voters)
    return [route.region for route in own]


def is_vouched_for(stored: list[Region], checked: list[Region], store_id: StoreId) -> bool:
    """True if the regions that ``check_dispensable`` has returned hold all keys of those in the store's files.

    Other regions do not count, because an unsafe recovery may have continued them from fewer rows. Nor does one whose
    learner has yet to replace what the files hold. Without a list of ``stored`` regions, they may hold any key.
    """
    stored_peers = {peer.id for region in stored if (peer := region.peer_on(store_id))}
    ranges: list[tuple[bytes, bytes]] = []
    for region in checked:
        if (peer := region.peer_on(store_id)) and (peer.role is not PeerRole.LEARNER or peer.id in stored_peers):
            start = ranges.pop()[0] if ranges and ranges[-1][1] == region.start_key else region.start_key
            ranges.append((start, region.end_key))

    def is_covered(start: bytes, end: bytes) -> bool:
        at = bisect_right(ranges, start, key=lambda each: each[0]) - 1
        return at >= 0 and (not ranges[at][1] or b"" < end <= ranges[at][1])

    return all(is_covered(each.start_key, each.end_key) for each in stored) if stored else is_covered(b"", b"")


async def _all_routes(pd: PdClient) -> list[RegionRoute]:
    routes: list[RegionRoute] = []
    end = b""
    while not routes or end:
        page = await pd.scan_regions(end, b"", PAGE_REGIONS)
        ends = [end, *(route.region.end_key for route in page)]
        if not page or any(route.region.start_key > before for route, before in zip(page, ends, strict=False)):
            raise StillNeeded("PD does not know all regions yet")
        routes += page
        end = ends[-1]
    return routes


def _check_routes(routes: list[RegionRoute], replicas: Replicas, store_id: StoreId) -> None:
    """A new leader of PD may lack the last moves. Errors: StillNeeded if one has brought a replica to the store."""
    starts = [route.region.start_key for route in routes]
    for region in (decode_region(state.region) for states in replicas.values() for state in states.values()):
        known = routes[bisect_right(starts, region.start_key) - 1].region.epoch
        if region.peer_on(store_id) and (known.version, known.conf_ver) < (region.epoch.version, region.epoch.conf_ver):
            raise StillNeeded(f"PD does not know the last change of region {region.id} yet")


async def _await_majorities(connect: Connect, routes: list[RegionRoute], first: Replicas) -> list[list[StoreId]]:
    """The current voters of each region. Under writes they need a moment to reach each other's ``first`` state."""
    now, until_s = first, time.monotonic() + ANSWER_S
    while True:
        try:
            return [_current_voters(route, first, now) for route in routes]
        except StillNeeded:
            if time.monotonic() >= until_s:
                raise
        await asyncio.sleep(CATCH_UP_S)
        now = {**first, **await _all_replicas(connect, [other for other in first if first[other]])}


async def _all_replicas(connect: Connect, stores: list[StoreId]) -> Replicas:
    return dict(zip(stores, await asyncio.gather(*(_replicas(connect, each) for each in stores)), strict=True))


async def _replicas(connect: Connect, store_id: StoreId) -> dict[int, ReplicaState]:
    states: list[ReplicaState] = []
    with suppress(FlareDBError):
        async with await connect(store_id) as admin:
            states += (page := await admin.call(ListReplicas(), ANSWER_S))
            while len(page) == REPLICAS_MAX:
                states += (page := await admin.call(ListReplicas(decode_region(page[-1].region).id), ANSWER_S))
    return {state.peer_id: state for state in states}


def _current_voters(route: RegionRoute, first: Replicas, now: Replicas) -> list[StoreId]:
    """The other stores whose voters follow the log. Errors: StillNeeded unless these are a majority."""
    region = route.region
    before = (first.get(peer.store_id, {}).get(peer.id) for peer in region.peers)
    applied_index = max((state.applied_index for state in before if state is not None), default=0)
    voters = [
        peer.store_id
        for peer in region.peers
        if (state := now.get(peer.store_id, {}).get(peer.id)) is not None
        and state.is_whole
        and state.has_leader
        and state.applied_index >= applied_index
        and decode_region(state.region).epoch == region.epoch
        and peer.role is not PeerRole.LEARNER
        and peer not in route.pending_peers
    ]
    if has_majority(region, voters):
        return voters
    if sum(peer.role is not PeerRole.LEARNER for peer in region.peers) == 1:  # a learner cannot copy damaged rows
        raise StillNeeded(f"it has the only replica of region {region.id}: see docs/recovery.md, Files are damaged")
    cure = "start any store that is down" if has_majority(region, first) else _DRAIN
    raise StillNeeded(f"region {region.id} has no working majority without it: {cure}")


async def _check_readable(connect: Connect, question: ReadReplica, voters: list[StoreId]) -> None:
    cure = _DRAIN
    for voter in voters:
        try:
            async with await connect(voter) as admin:
                while (is_readable := await admin.call(question, ANSWER_S)) is None:
                    await asyncio.sleep(LOOK_S)
        except CommandRefused as error:
            if NO_COMMAND not in str(error):
                raise
            is_readable, cure = False, f"upgrade store {voter}, which is too old to check its replica"
        if is_readable:
            return
    raise StillNeeded(f"no other replica of region {question.region_id} is known to be sound: {cure}")
