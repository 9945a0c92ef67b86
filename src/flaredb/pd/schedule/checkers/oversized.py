"""Halves a region that has to be copied to a store whose disk has room for smaller regions only.

Stores choose the size of regions by their own disks. They know neither those of others nor what else fills them.
"""

from flaredb.model.cluster import NO_SPLITS, StoreState
from flaredb.model.limits import MIB
from flaredb.model.orders import SplitPolicy
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.stores import StoreRecord
from flaredb.pd.schedule.checkers.finding import Finding
from flaredb.pd.schedule.filters import LASTING, refusal
from flaredb.pd.schedule.operator import Kind, Priority
from flaredb.pd.schedule.space import has_room_to_receive, low_space, must_leave
from flaredb.pd.schedule.splitter import split_operator
from flaredb.pd.schedule.view import View

HALF_BYTES_MIN = 32 * MIB
"""No smaller regions are made, or a disk that is all but full would cause very many."""


def check(view: View, record: RegionRecord) -> Finding | None:
    """One region at a time is split, so that the first halves take the room before more are made."""
    if record.approximate_size_bytes < 2 * HALF_BYTES_MIN or record.approximate_keys < 2:
        return None
    store = _lagging_store(view, record) or _only_target(view, record)
    if store is None or view.controller.count(Kind.SPLIT) or not _may_split(view, record):
        return None
    reason = f"it has {record.size_mib} MiB, and the disk of store {store.meta.id} has room for a smaller region only"
    return Finding(split_operator(record, SplitPolicy.SCAN, priority=Priority.REPAIR), reason)


def _lagging_store(view: View, record: RegionRecord) -> StoreRecord | None:
    """A store whose replica lags, and could not get a snapshot."""
    for peer in record.pending_peers:
        store = view.store(peer.store_id)
        if store is not None and _is_ready(view, store):
            fits = has_room_to_receive(store, record.approximate_size_bytes)
            if not fits and has_room_to_receive(store, HALF_BYTES_MIN):
                return store
    return None


def _only_target(view: View, record: RegionRecord) -> StoreRecord | None:
    """A store that could take a part of the region, if that needs a new replica and no store can take all of it."""
    peers = record.region.peers
    if sum(_stays(view, view.store(peer.store_id)) for peer in peers) >= view.replication.max_replicas:
        return None
    others = [
        store
        for store in view.stores
        if record.region.peer_on(store.meta.id) is None and not refusal(LASTING, view, store)
    ]
    if not all(low_space(view, store, record.approximate_size_bytes) for store in others):
        return None
    return next((each for each in others if _is_ready(view, each) and not low_space(view, each, HALF_BYTES_MIN)), None)


def _stays(view: View, store: StoreRecord | None) -> bool:
    if store is None or store.meta.state != StoreState.UP or store.meta.id in view.partitions.given_up:
        return False
    return not view.is_down(store.meta.id) and not must_leave(view, store.meta.id)


def _is_ready(view: View, store: StoreRecord) -> bool:
    """True if the store lives, and no snapshot takes room on its disk for the moment."""
    stats, store_id = store.stats, store.meta.id
    if stats is None or stats.receiving_snap_count or stats.applying_snap_count:
        return False
    return view.is_live(store_id) and not view.controller.adding_to(store_id)


def _may_split(view: View, record: RegionRecord) -> bool:
    leader = view.store(record.leader.store_id) if record.leader is not None else None
    return leader is not None and leader.stats is not None and leader.stats.split_size_bytes != NO_SPLITS
