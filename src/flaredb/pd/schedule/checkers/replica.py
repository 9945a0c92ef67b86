"""Keeps the wanted number of replicas, on stores that are up and stay, spread by the location labels."""

from collections.abc import Iterator

from flaredb.model.cluster import StoreState
from flaredb.model.ids import StoreId
from flaredb.model.region import Peer, PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.builder import BuildError, voters_in
from flaredb.pd.schedule.checkers.finding import Finding, first_actionable
from flaredb.pd.schedule.filters import is_slow, limit_refusal
from flaredb.pd.schedule.operator import Kind, Priority
from flaredb.pd.schedule.placement import better_place, removal_order, store_to_add
from flaredb.pd.schedule.planning import planned
from flaredb.pd.schedule.store_limits import Direction
from flaredb.pd.schedule.survival import weakening
from flaredb.pd.schedule.view import View, roles, voter_stores


def check(view: View, record: RegionRecord) -> Finding | None:
    """Find the most urgent problem.

    The order is: a lost replica, one on a store that is being removed, a missing one, a surplus one, a bad location.
    """
    config = view.config
    repair = first_actionable(_repairs(view, record))
    if repair is not None and repair.operator is not None:
        return repair
    voters = [peer for peer in record.region.peers if peer.role == PeerRole.VOTER]
    if config.enable_remove_extra_replica and len(voters) > view.replication.max_replicas:
        return repair or _remove_extra(view, record, voters)  # the replica that awaits its repair is the surplus one
    if config.enable_location_replacement and not record.pending_peers:
        return first_actionable((repair, _improve(view, record)))
    return repair


def _repairs(view: View, record: RegionRecord) -> Iterator[Finding]:
    for peer in record.region.peers if view.config.enable_remove_down_replica else ():
        if _is_lost(view, record, peer):
            yield _fix(view, record, peer, "down", _why_lost(view, record, peer))
    for peer in record.region.peers if view.config.enable_replace_offline_replica else ():
        store = view.store(peer.store_id)
        if store is not None and store.meta.state != StoreState.UP:
            yield _fix(view, record, peer, "offline", f"store {peer.store_id}, which holds a replica, is being removed")
    have = sum(not _is_kept(view, peer) for peer in record.region.peers)
    if view.config.enable_make_up_replica and have < view.replication.max_replicas:
        yield _make_up(view, record, have)


def _is_kept(view: View, peer: Peer) -> bool:
    return peer.role == PeerRole.LEARNER and view.settings.is_kept_learner(peer.id)


def _is_lost(view: View, record: RegionRecord, peer: Peer) -> bool:
    """True if the replica's store was replaced, or if neither PD nor the region's leader can reach it.

    A store that only PD cannot reach keeps its replicas. One whose disk hangs, or that is cut off from its peers, still
    reaches PD, so there the leader's word decides, after the same time.
    """
    store = view.store(peer.store_id)
    if store is not None and is_slow(view, store):
        if record.down_ms(peer.store_id) >= view.config.max_store_down_time_ms:
            return True
    if view.partitions.has_lost(record, peer.store_id):
        return True
    return (store is not None and store.is_replaced) or (view.is_down(peer.store_id) and record.is_down(peer.id))


def _why_lost(view: View, record: RegionRecord, peer: Peer) -> str:
    store = view.store(peer.store_id)
    if store is not None and store.is_replaced:
        return f"store {peer.store_id}, which holds a replica, was replaced by store {store.meta.replaced_by}"
    state = "cut off from the leader" if view.partitions.has_lost(record, peer.store_id) else "down"
    return f"store {peer.store_id}, which holds a replica, is {state}"


def _fix(view: View, record: RegionRecord, peer: Peer, word: str, reason: str) -> Finding:
    """Replace the replica, or only remove it if the region has more than enough."""
    voters = [other for other in record.region.peers if not _is_kept(view, other)]
    if view.config.enable_remove_down_replica and not _is_lost(view, record, peer):
        voters = [other for other in voters if not _is_lost(view, record, other)]  # those are the first to go
    wanted = roles(record)
    del wanted[peer.store_id]
    limit = _remove_limit(view, record, peer.store_id)
    if limit:
        return Finding(None, f"{reason}, but {limit}")
    if len(voters) > view.replication.max_replicas or _is_kept(view, peer):
        if fewer := _without_surplus(view, record, [peer.store_id]):
            return _found(view, record, f"remove-extra-{word}-replica", fewer, reason)
    target, why_not = store_to_add(view, record, peer.store_id)
    if target is None and peer.role == PeerRole.LEARNER:  # while it counts, two voters cannot be added together
        return _found(view, record, f"remove-extra-{word}-replica", wanted, reason)
    if target is None:
        return Finding(None, f"{reason}, but no store can take its place: {why_not}")
    wanted[target] = PeerRole.VOTER
    return _found(view, record, f"replace-{word}-replica", wanted, reason)


def _make_up(view: View, record: RegionRecord, have: int) -> Finding:
    reason = f"it has {have} of {view.replication.max_replicas} replicas"
    wanted = roles(record)
    target, why_not = store_to_add(view, record)
    if target is None and have + 2 <= view.replication.max_replicas:
        # On three machines, three or five voters survive the loss of one, but four do not.
        if first := store_to_add(view, record, is_last=False)[0]:
            wanted[first] = PeerRole.VOTER
            target, _ = store_to_add(view, record, chosen=[first])
    if target is None:
        return Finding(None, f"{reason}, and no store can take another: {why_not}")
    return _found(view, record, "make-up-replica", {**wanted, target: PeerRole.VOTER}, reason)


def _remove_extra(view: View, record: RegionRecord, voters: list[Peer]) -> Finding:
    reason = f"it has {len(voters)} replicas where {view.replication.max_replicas} are wanted"
    wanted = _without_surplus(view, record, removal_order(view, record))
    if not wanted:
        return _improve(view, record) or Finding(None, f"{reason}, but with fewer it would survive fewer failures")
    for store_id in sorted(roles(record).keys() - wanted.keys()):
        if limit := _remove_limit(view, record, store_id):
            return Finding(None, f"{reason}, but {limit}")
    return _found(view, record, "remove-extra-replica", wanted, reason)


def _without_surplus(view: View, record: RegionRecord, candidates: list[StoreId]) -> dict[StoreId, PeerRole]:
    """The replicas without the first candidate that can go, if need be together with a second voter; {} if none can."""
    voters = removal_order(view, record)
    seconds = voters if len(voters) - 2 >= view.replication.max_replicas else []
    for first in candidates:
        for second in (first, *seconds):
            wanted = {at: role for at, role in roles(record).items() if at not in (first, second)}
            if not weakening(view, record, voters_in(wanted)):
                return wanted
    return {}


def _improve(view: View, record: RegionRecord) -> Finding | None:
    place = better_place(view, record)
    if place is None:
        return None
    reason = f"its replica on store {place[0]} shares a zone or host with another replica"
    if all(map(view.locations().is_remote, voter_stores(record))) and not view.locations().is_remote(place[1]):
        reason = "it has no replica in the leader-zones"
    return moved(view, record, "move-to-better-location", place, reason)


def moved(view: View, record: RegionRecord, desc: str, place: tuple[StoreId, StoreId], reason: str) -> Finding:
    """Move a replica from the first store of ``place`` to the second."""
    limit = _remove_limit(view, record, place[0])
    if limit:
        return Finding(None, f"{reason}, but {limit}")
    wanted = roles(record)
    wanted[place[1]] = wanted.pop(place[0])
    return _found(view, record, desc, wanted, reason)


def _remove_limit(view: View, record: RegionRecord, store_id: StoreId) -> str:
    """Why the store limit forbids a removal now, or "". Checked before planning, because a plan allocates ids."""
    store = view.store(store_id)
    reason = limit_refusal(view, store, Direction.REMOVE, record.size_mib) if store is not None else ""
    return f"store {store_id} has to wait: {reason}" if reason else ""


def _found(view: View, record: RegionRecord, desc: str, wanted: dict[StoreId, PeerRole], reason: str) -> Finding:
    try:
        operator = planned(view, record, desc, wanted, Priority.REPAIR, Kind.REPLICA)
    except BuildError as error:
        return Finding(None, f"{reason}, but there is no safe way: {error}")
    return Finding(operator, reason)
