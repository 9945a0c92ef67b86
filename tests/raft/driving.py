"""Ways to drive a node and to look at it that only tests need.

A store persists its Readys asynchronously. A test can do so at once: `ready()`, its steps, `advance`, handle the
LightReady, `advance_apply`.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from flaredb.raft.raft_log import RaftLog
from flaredb.raft.raw_node import RawNode, Ready
from flaredb.raft.tracker import ProgressTracker
from flaredb.raft.types import Entry, EntryType, HardState, Message, SoftState, StateRole


@dataclass(slots=True)
class LightReady:
    """What became possible because a Ready was persisted."""

    commit_index: int | None
    """The new commit index, if it moved; need not be stored."""
    committed_entries: list[Entry]
    """To be applied."""
    messages: list[Message]
    """To be sent."""


@dataclass(slots=True)
class Status:
    """A look at a node."""

    id: int
    hs: HardState
    ss: SoftState
    applied: int
    progress: ProgressTracker | None = field(repr=False)
    """The members' progress; leaders only. Live, not a copy."""


def advance_append(node: RawNode, rd: Ready) -> LightReady:
    """The Ready, and with it every earlier one, is persisted; advance_apply_to follows for what was applied."""
    node.advance_append_async(rd)
    node.on_persist_ready(rd.number)
    raft = node.raft
    committed = node.take_committed()
    messages: list[Message] = []
    # A node that has lost leadership meanwhile, by a change that removed it, has its messages in the next Ready.
    if raft.msgs and raft.state is StateRole.Leader and raft.term == node._prev_term and raft.vote == node._prev_vote:
        messages, raft.msgs = raft.msgs, messages
    commit_index = None
    if raft.raft_log.committed > node._prev_commit:
        commit_index = node._prev_commit = raft.raft_log.committed
    return LightReady(commit_index, committed, messages)


def advance(node: RawNode, rd: Ready) -> LightReady:
    """As advance_append, and what the Ready handed out is applied too; advance_apply follows for the rest."""
    applied = node._since_index
    light = advance_append(node, rd)
    node.advance_apply_to(applied)
    return light


def advance_apply(node: RawNode) -> None:
    """Everything handed out is applied."""
    node.raft.commit_apply(node._since_index)


def status_of(node: RawNode) -> Status:
    """The node's state now."""
    raft = node.raft
    return Status(
        raft.id,
        raft.hard_state(),
        SoftState(raft.leader_id, raft.state),
        raft.raft_log.applied,
        raft.prs if raft.state is StateRole.Leader else None,
    )


def propose_batch(node: RawNode, datas: Iterable[bytes], context: bytes = b"") -> None:
    """Propose an entry per item, all or none of them, in one go.

    Errors: ProposalDropped.
    """
    node._propose([Entry(EntryType.EntryNormal, 0, 0, data, context) for data in datas])


def all_entries(log: RaftLog) -> list[Entry]:
    """Every entry that can be read."""
    return log.entries(log.first_index(), None)


def set_election_timeout(node: RawNode, ticks: int) -> None:
    """Set the randomised timeout of the running wait."""
    raft = node.raft
    assert raft.min_election_timeout <= ticks < raft.max_election_timeout, "outside the configured range"
    raft.randomized_election_timeout = ticks
