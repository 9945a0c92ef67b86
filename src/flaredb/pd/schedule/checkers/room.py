"""Moves replicas off stores whose disks are nearly full, as long as the region stays spread as well."""

from collections.abc import Iterator
from itertools import chain, islice

from flaredb.model.cluster import SpaceState, StoreState
from flaredb.model.ids import StoreId
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.stores import StoreRecord
from flaredb.pd.schedule.checkers.finding import Finding, first_actionable
from flaredb.pd.schedule.checkers.replica import moved
from flaredb.pd.schedule.filters import lasting_refusal, passing_refusal
from flaredb.pd.schedule.placement import region_score
from flaredb.pd.schedule.space import is_no_relief, low_space, must_leave
from flaredb.pd.schedule.view import NO_INFLUENCE, View

DESC = "move-off-full-disk"
SAMPLED_REGIONS = 32


def check(view: View, record: RegionRecord) -> Finding | None:
    """None also if no store could ever take the replica: the region may still be merged."""
    return first_actionable(_reliefs(view, record)) if view.disks.reliefs else None


def _reliefs(view: View, record: RegionRecord) -> Iterator[Finding]:
    for peer in record.region.peers:
        source = peer.store_id
        if peer.role != PeerRole.VOTER or not must_leave(view, source):
            continue
        targets = _targets(view, record, source)
        if not targets:
            continue
        reason = f"the disk of store {source}, which holds a replica, is nearly full"
        ready = [store.meta.id for store in targets if not passing_refusal(view, record, store)]
        if not ready:
            waits = passing_refusal(view, record, targets[0])
            yield Finding(None, f"{reason}, but store {targets[0].meta.id} has to wait: {waits}")
            continue
        coming = view.controller.influences()
        target = min(ready, key=lambda each: (region_score(view, each, coming.get(each, NO_INFLUENCE)), each))
        yield moved(view, record, DESC, (source, target), reason)


def _targets(view: View, record: RegionRecord, source: StoreId) -> list[StoreRecord]:
    return [
        store
        for store in view.stores
        if not lasting_refusal(view, record, store, source) and not is_no_relief(view, source, store)
    ]


def space_state(view: View, store: StoreRecord) -> SpaceState:
    """What PD does about a store's disk."""
    store_id = store.meta.id
    if store.meta.state != StoreState.UP or not low_space(view, store):
        return SpaceState.ENOUGH
    tally = view.tally(store_id)
    if store_id not in view.disks.reliefs or not tally.peer_count:
        return SpaceState.LOW
    if view.controller.removing_mib(store_id) or not must_leave(view, store_id):
        return SpaceState.MOVING
    records = map(view.regions.by_id, islice(chain(tally.followers, tally.leaders), SAMPLED_REGIONS))
    can_move = not view.config.halt_scheduling and view.config.replica_schedule_limit > 0
    if can_move and any(record is not None and _targets(view, record, store_id) for record in records):
        return SpaceState.MOVING
    return SpaceState.BLOCKED
