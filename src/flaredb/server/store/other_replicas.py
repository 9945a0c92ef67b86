"""Finds out whether the cluster can do without a store's data, by asking the other stores themselves (ADR 103).

It needs nothing from that store's engine, which may not open.
"""

from __future__ import annotations

import asyncio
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
_DRAIN = "if that lasts, add a store, and then drain this one with flaredb ctl store delete"

Connect = Callable[[StoreId], Awaitable[StoreAdmin]]


class StillNeeded(FlareDBError):
    """The store must keep its data. The text says why, and what an operator can do."""


async def check_dispensable(pd: PdClient, connect: Connect, store_id: StoreId) -> None:
    """Return if each of the store's regions has a working majority elsewhere, in which one voter has read all its rows.

    Errors: StillNeeded; other FlareDBErrors if PD or a store does not respond.
    """
    routes = [route for route in await _all_routes(pd) if route.region.peer_on(store_id)]
    others = sorted({peer.store_id for route in routes for peer in route.region.peers} - {store_id})
    working = dict(zip(others, await asyncio.gather(*(_working(connect, other) for other in others)), strict=True))
    for region, voters in [(route.region, _current_voters(route, working)) for route in routes]:
        await _check_readable(connect, ReadReplica(region.id, region.epoch.version, store_id), voters)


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


async def _working(connect: Connect, store_id: StoreId) -> dict[int, Region]:
    """By peer id, the regions as those replicas of a store know them that have their rows and a leader."""
    states: list[ReplicaState] = []
    with suppress(FlareDBError):
        async with await connect(store_id) as admin:
            states += (page := await admin.call(ListReplicas(), ANSWER_S))
            while len(page) == REPLICAS_MAX:
                states += (page := await admin.call(ListReplicas(decode_region(page[-1].region).id), ANSWER_S))
    return {state.peer_id: decode_region(state.region) for state in states if state.is_whole and state.has_leader}


def _current_voters(route: RegionRoute, working: Mapping[StoreId, Mapping[int, Region]]) -> list[StoreId]:
    """The other stores whose voters follow the log. Errors: StillNeeded unless these are a majority."""
    region = route.region
    voters = [
        peer.store_id
        for peer in region.peers
        if (known := working.get(peer.store_id, {}).get(peer.id)) is not None
        and known.epoch == region.epoch
        and peer.role is not PeerRole.LEARNER
        and peer not in route.pending_peers
    ]
    if has_majority(region, voters):
        return voters
    if len(region.peers) == 1:
        raise StillNeeded(f"it has the only replica of region {region.id}: see docs/recovery.md, Files are damaged")
    cure = "start any store that is down" if has_majority(region, working) else _DRAIN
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
