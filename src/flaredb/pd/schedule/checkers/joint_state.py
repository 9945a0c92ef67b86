"""Finishes a joint configuration that a failed operator left behind; no other change is possible until then."""

from flaredb.model.region import PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.builder import Plan, counts_for_quorum
from flaredb.pd.schedule.checkers.finding import Finding
from flaredb.pd.schedule.operator import Kind, Priority
from flaredb.pd.schedule.planning import leader_rank, operator_of
from flaredb.pd.schedule.steps import IN_JOINT, LeaveJoint, PeerAt, Step, TransferLeader
from flaredb.pd.schedule.view import View


def check(view: View, record: RegionRecord) -> Finding | None:
    """Leave the joint configuration. A leader that would lose its vote transfers its leadership first."""
    between = [peer for peer in record.region.peers if peer.role in IN_JOINT]
    if not between or record.leader is None:
        return None
    promotes = tuple(PeerAt(peer.id, peer.store_id) for peer in between if peer.role == PeerRole.INCOMING_VOTER)
    demotes = tuple(PeerAt(peer.id, peer.store_id) for peer in between if peer.role == PeerRole.DEMOTING_VOTER)
    steps: list[Step] = [LeaveJoint(promotes, demotes)]
    if any(at.peer_id == record.leader.id for at in demotes):
        transferee = _transferee(view, record)
        if transferee is None:
            return Finding(
                None, "it is in a joint configuration whose leader is being removed, and no replica can take over"
            )
        steps.insert(0, TransferLeader(record.leader.store_id, transferee))
    plan = Plan(tuple(steps), Kind.REGION, "leave joint configuration")
    operator = operator_of(record, "leave-joint-state", plan, Priority.REPAIR, Kind.REPLICA)
    return Finding(operator, "it is in a joint configuration that was left behind")


def _transferee(view: View, record: RegionRecord) -> PeerAt | None:
    able = [
        PeerAt(peer.id, peer.store_id)
        for role in (PeerRole.VOTER, PeerRole.INCOMING_VOTER)
        for peer in record.region.peers
        if peer.role == role and counts_for_quorum(record, PeerAt(peer.id, peer.store_id), view.is_live)
    ]
    return min(able, key=lambda at: leader_rank(view, at.store_id)[:2], default=None)
