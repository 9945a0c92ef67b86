"""Handles what an operator has left behind: goes on with its move, or else promotes its learner if the region lacks a
voter, or removes it.

Learners that people added are left alone, unless their store is removed while they are being filled.
"""

from collections.abc import Container

from flaredb.model.cluster import StoreState
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.builder import BuildError, voters_in
from flaredb.pd.schedule.checkers import oversized, replica
from flaredb.pd.schedule.checkers.finding import Finding
from flaredb.pd.schedule.filters import LEADER_TARGET, leader_target_refusal, says_slow
from flaredb.pd.schedule.merges import planned_merge
from flaredb.pd.schedule.operator import Kind, Operator, Priority
from flaredb.pd.schedule.planning import SCATTER_DESC, planned
from flaredb.pd.schedule.steps import RemovePeer, TransferLeader, adjoin
from flaredb.pd.schedule.survival import weakening
from flaredb.pd.schedule.view import View, roles
from flaredb.wire.pd_states import MoveRecord

REMOVE_DESC = "remove-extra-learner"
"""This operator stops a copy, so it does not wait for store limits."""


def finish(view: View, record: RegionRecord) -> Finding | None:
    """As ``check``, but leave learners alone whose origin PD does not know: somebody may want them."""
    return check(view, record, only_known=True)


def check(view: View, record: RegionRecord, *, only_known: bool = False) -> Finding | None:
    """Check the learners. The replica checker handles those on stores that are down; lagging ones are given time."""
    finding = _resume_move(view, record)
    if finding is not None:
        return finding
    voters = sum(peer.role == PeerRole.VOTER for peer in record.region.peers)
    for peer in record.region.peers:
        if peer.role != PeerRole.LEARNER or view.is_down(peer.store_id):
            continue
        is_futile = record.is_pending(peer.id) and view.stores.get(peer.store_id).meta.state != StoreState.UP
        is_kept = view.settings.is_kept_learner(peer.id) or (only_known and not _was_given_up(view, record, peer.id))
        if is_kept and not is_futile:
            continue
        wanted = roles(record)
        try:
            is_surplus = voters >= view.replication.max_replicas
            is_futile |= peer.store_id in view.partitions.given_up
            if is_futile or is_surplus or _weakens(view, record, {**wanted, peer.store_id: PeerRole.VOTER}):
                del wanted[peer.store_id]
                operator = _operator(view, record, REMOVE_DESC, wanted)
                return Finding(operator, f"the learner on store {peer.store_id} is not needed")
            if record.is_pending(peer.id):
                continue
            wanted[peer.store_id] = PeerRole.VOTER
            operator = _operator(view, record, "promote-learner", wanted)
            return Finding(operator, f"the learner on store {peer.store_id} was left behind")
        except BuildError as error:
            return Finding(None, f"the learner on store {peer.store_id} was left behind: {error}")
    return None


def _weakens(view: View, record: RegionRecord, wanted: dict[StoreId, PeerRole]) -> bool:
    """True if the goal is unsafe for good. A store's short silence must not cost a finished copy."""
    return bool(weakening(view, record, voters_in(wanted), only_lasting=True))


def _was_given_up(view: View, record: RegionRecord, peer_id: int) -> bool:
    """True if the region's last operator was to promote or remove this learner."""
    operator = view.controller.last_ended(record.region.id)
    move = operator.move() if operator is not None else None
    return move is not None and peer_id in (*move.added.values(), *move.removed)


def unfinished_move(view: View, record: RegionRecord) -> MoveRecord | None:
    """The region's move, unless it is over or unsafe, or a store that is to get a replica is lost or being removed."""
    move = view.settings.moves.of(record.region.id)
    if move is None:
        return None
    is_placed = not move.is_under_way(record.region) or _goal(view, record, move) == roles(record)
    if record.is_reported and is_placed and not _can_merge(view, record, move):
        return None
    voters = {peer.id for peer in record.region.peers if peer.role != PeerRole.LEARNER}
    if move.desc == REMOVE_DESC and voters.intersection(move.removed):
        return None  # it was cancelled too late, and the source may be gone already
    if (not move.is_manual or move.desc == SCATTER_DESC) and _weakens(view, record, _goal(view, record, move)):
        return None
    if not move.is_manual and not view.partitions.given_up.isdisjoint(move.added):
        return None
    targets = map(StoreId, move.added)
    is_lost = any(view.is_down(each) or view.stores.get(each).meta.state != StoreState.UP for each in targets)
    return None if is_lost else move


def why_replan(view: View, operator: Operator, down: Container[StoreId], slow: Container[StoreId]) -> str:
    """Why the rest of a running move needs other steps, now that stores are down or slow; "" if it does not."""
    record, move = view.regions.by_id(operator.region_id), view.settings.moves.of(operator.region_id)
    if record is None or move is None or not operator.carries_out(move):
        return ""
    has_lost = any(peer.store_id in down for peer in record.region.peers)
    for step in operator.steps[operator.current :]:
        if isinstance(step, TransferLeader) and step.at.store_id in slow:
            return f"the disk of store {step.at.store_id} is slow"
        if isinstance(step, RemovePeer) and has_lost and step.at.store_id in _goal(view, record, move):
            return f"{step.at} is needed, because the store of another replica is down"
    return ""


def _goal(view: View, record: RegionRecord, move: MoveRecord) -> dict[StoreId, PeerRole]:
    """The replicas after the move. If the region has lost a voter meanwhile, a source stays in its place if it may."""
    peers = record.region.peers
    wanted = {peer.store_id: peer.role for peer in peers if peer.id not in move.removed}
    wanted |= dict.fromkeys(map(StoreId, move.added), PeerRole.VOTER)
    for source in peers if move.added else ():
        if source.id not in move.removed or view.is_down(source.store_id):
            continue
        voters = voters_in(wanted)
        lost = list(filter(view.is_down, voters))
        can_vote = source.role == PeerRole.VOTER or (lost and view.is_live(source.store_id))
        if can_vote and len(voters) - len(lost) < view.replication.max_replicas:
            kept = {**wanted, source.store_id: PeerRole.VOTER}
            if len(voters) >= view.replication.max_replicas:
                del kept[lost[0]]
            if not _weakens(view, record, kept):
                wanted = kept
    return wanted


def _can_merge(view: View, record: RegionRecord, move: MoveRecord) -> bool:
    """True if a merge is to follow the move, and the neighbour is still where the move leads."""
    target = view.regions.by_id(RegionId(move.merge_into))
    return target is not None and adjoin(record.region, target.region) and roles(target) == _goal(view, record, move)


def _leader(view: View, record: RegionRecord, move: MoveRecord) -> StoreId | None:
    """The new store that is to lead, if it still can. The move must end without that, too."""
    store_id = StoreId(move.leader)
    if store_id not in move.added or leader_target_refusal(view, store_id, (*LEADER_TARGET, says_slow)):
        return None
    peer = record.region.peer_on(store_id)
    lags = peer is not None and peer.role == PeerRole.VOTER and (record.is_pending(peer.id) or record.is_down(peer.id))
    return None if lags else store_id


def _resume_move(view: View, record: RegionRecord) -> Finding | None:
    """Plan the rest of the region's move."""
    move = unfinished_move(view, record)
    if move is None:
        return None
    what = f"move to store {', '.join(map(str, move.added))}" if move.added else "last order"
    reason = f"its {what} was interrupted"
    wanted, leader = _goal(view, record, move), _leader(view, record, move)
    kind = Kind(sum(kind.value for kind in Kind if kind.name in move.kinds))
    try:
        if _can_merge(view, record, move):
            merge = planned_merge(view, record, RegionId(move.merge_into), wanted, leader, Priority.ADMIN, kind)
            return Finding(merge, reason)
        return Finding(planned(view, record, move.desc, wanted, Priority(move.priority), kind, leader), reason)
    except BuildError as error:
        has_lost = any(view.is_down(down.peer.store_id) for down in record.down_peers)
        has_lost |= any(view.partitions.has_lost(record, peer.store_id) for peer in record.region.peers)
        repair = (replica.check if has_lost else oversized.check)(view, record) if view.may_repair() else None
        return repair or Finding(None, f"{reason}, and cannot go on yet: {error}")


def _operator(view: View, record: RegionRecord, desc: str, wanted: dict[StoreId, PeerRole]) -> Operator:
    return planned(view, record, desc, wanted, Priority.REPAIR, Kind.REPLICA)
