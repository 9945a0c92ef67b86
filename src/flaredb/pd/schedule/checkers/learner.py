"""Handles what an operator has left behind: goes on with its move, or else promotes its learner if the region lacks a
voter, or removes it.

Learners that people added are left alone.
"""

from __future__ import annotations

from flaredb.model.cluster import StoreState
from flaredb.model.ids import StoreId
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.builder import BuildError
from flaredb.pd.schedule.checkers import oversized, replica
from flaredb.pd.schedule.checkers.finding import Finding
from flaredb.pd.schedule.operator import Kind, Operator, Priority
from flaredb.pd.schedule.planning import planned
from flaredb.pd.schedule.view import View, roles


def check(view: View, record: RegionRecord) -> Finding | None:
    """Check the learners. The replica checker handles those on stores that are down; lagging ones are given time."""
    finding = _resume_move(view, record)
    if finding is not None:
        return finding
    voters = sum(peer.role == PeerRole.VOTER for peer in record.region.peers)
    for peer in record.region.peers:
        if peer.role != PeerRole.LEARNER or view.settings.is_kept_learner(peer.id) or view.is_down(peer.store_id):
            continue
        wanted = roles(record)
        try:
            if voters >= view.replication.max_replicas:
                del wanted[peer.store_id]
                operator = _operator(view, record, "remove-extra-learner", wanted)
                return Finding(operator, f"the learner on store {peer.store_id} is not needed")
            if record.is_pending(peer.id):
                continue
            wanted[peer.store_id] = PeerRole.VOTER
            operator = _operator(view, record, "promote-learner", wanted)
            return Finding(operator, f"the learner on store {peer.store_id} was left behind")
        except BuildError as error:
            return Finding(None, f"the learner on store {peer.store_id} was left behind: {error}")
    return None


def _resume_move(view: View, record: RegionRecord) -> Finding | None:
    """Plan the rest of the region's move, unless a store that is to get a replica is down or being removed."""
    move = view.settings.moves.of(record.region.id)
    if move is None or not move.is_under_way(record.region):
        return None
    targets = [StoreId(store_id) for store_id in move.added]
    if any(view.is_down(each) or view.stores.get(each).meta.state != StoreState.UP for each in targets):
        return None
    wanted = roles(record) | dict.fromkeys(targets, PeerRole.VOTER)
    for peer in record.region.peers:
        # The region may have lost another voter meanwhile. Then the new replica takes the place of that one.
        is_needed = sum(role == PeerRole.VOTER for role in wanted.values()) <= view.replication.max_replicas
        if peer.id in move.removed and not (is_needed and peer.role == PeerRole.VOTER):
            del wanted[peer.store_id]
    if wanted == roles(record):
        return None
    reason = f"its move to store {', '.join(map(str, targets))} was interrupted"
    leader = StoreId(move.leader) if move.leader in targets else None
    kind = Kind(sum(kind.value for kind in Kind if kind.name in move.kinds))
    try:
        return Finding(planned(view, record, move.desc, wanted, Priority(move.priority), kind, leader), reason)
    except BuildError as error:
        has_lost = any(view.is_down(down.peer.store_id) for down in record.down_peers)
        repair = replica.check(view, record) if has_lost else oversized.check(view, record)
        return repair or Finding(None, f"{reason}, and cannot go on yet: {error}")


def _operator(view: View, record: RegionRecord, desc: str, wanted: dict[StoreId, PeerRole]) -> Operator:
    return planned(view, record, desc, wanted, Priority.REPAIR, Kind.REPLICA)
