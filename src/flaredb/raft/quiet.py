"""Support for hibernation: whether a node may go without ticks for a while, and how it resumes.

The application decides which groups hibernate; it stops ticking their nodes and sends no heartbeats. The core only
says whether a node can, and makes it safe to resume. Hibernation affects liveness alone: no other part of the core
depends on it, and nothing here changes the term, the vote or the log.
"""

from collections.abc import Container, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from .progress import ProgressState
from .types import INVALID_ID, StateRole

if TYPE_CHECKING:
    from .raft import Raft

_REPLICATE: Final = ProgressState.Replicate


@dataclass(slots=True)
class Rest:
    """What a settled node knows that its storage does not have: enough to recreate the node."""

    term: int
    index: int
    """Index of the last entry, which is committed and applied."""

    leader_id: int
    is_leader: bool
    ticks: int
    """Raft.ticks. Leases are counted by it, so it must not go back."""

    lease_void: bool


def is_settled(r: Raft) -> bool:
    """True if this node has nothing to do: it leads or knows its leader, its whole log is persisted, committed and
    applied, no read or message waits, and no transfer of leadership or change of members is under way.
    """
    log = r.raft_log
    tail = log.tail_index
    return (
        log.committed == tail == log.applied
        and log.persisted == tail
        and log.tail_term == r.term
        and r.leader_id != INVALID_ID
        and (r.state is StateRole.Leader or r.state is StateRole.Follower)
        and not r.msgs
        and not r.read_states
        and not r.read_only.pending_read_index
        and not r.pending_request_snapshot
        and log.unstable.snapshot is None
        and r.lead_transferee is None
        and not r.prs.conf.voters.outgoing
        and not r.has_pending_conf()
    )


def is_matched_by(r: Raft, members: Iterable[int]) -> bool:
    """True when all these members hold the whole log of this leader, and make a quorum together with it."""
    tail = r.raft_log.tail_index
    progress = r.prs.progress
    matched = {r.id}
    for member in members:
        pr = progress.get(member)
        if pr is None or pr.state is not _REPLICATE or pr.matched != tail or pr.ins.count():
            return False
        if pr.pending_request_snapshot:
            return False
        matched.add(member)
    return r.prs.has_quorum(matched)


def rest_of(r: Raft) -> Rest:
    """What it takes to recreate this node.

    Pre: is_settled. For a leader to be recreated, is_matched_by must also hold for all other members, because their
    progress is not included.
    """
    return Rest(r.term, r.raft_log.tail_index, r.leader_id, r.state is StateRole.Leader, r.ticks, r.lease_void)


def restore(r: Raft, rest: Rest) -> None:
    """Give a node that was loaded from its storage the state it had when it began to hibernate, as if it had just heard
    its leader, or its members. ``resume`` must follow: promises and leases count from there.
    """
    log = r.raft_log
    assert (r.term, log.tail_index, log.committed) == (rest.term, rest.index, rest.index), "not what came to rest"
    r.ticks = rest.ticks
    r.ticks_since_leader = 0
    r.leader_id = rest.leader_id
    if not rest.is_leader:
        return
    r.lead_again(rest.index)
    r.lease_void = rest.lease_void
    for pr in r.prs.progress.values():
        pr.matched = rest.index
        pr.become_replicate()
        pr.recent_active = True


def resume(r: Raft, missed_ticks: int, silent: Container[int] = ()) -> None:
    """Resume ticking after hibernation.

    A follower counts ``missed_ticks`` as ticks without a leader: never more than have passed since it last heard one. A
    leader's earlier lease is void, its next tick sends heartbeats, and it must hear a quorum within an election timeout
    from now. Members in ``silent`` do not count as alive until they send something.
    """
    if r.state is not StateRole.Leader:
        r.ticks += missed_ticks
        r.election_elapsed += missed_ticks
        r.ticks_since_leader += missed_ticks
        return
    r.ticks += missed_ticks
    r.void_lease()
    r.election_elapsed = 0
    r.heartbeat_elapsed = r.heartbeat_timeout
    for node_id, pr in r.prs.progress.items():
        pr.was_active = node_id not in silent
        pr.recent_active = node_id == r.id
