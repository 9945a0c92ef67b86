"""What users of a RawNode may ask about its state machine."""

from collections.abc import Container, Mapping

from .progress import Progress
from .raft import Raft
from .types import ConfState, StateRole


class NodeView:
    """The queries of RawNode."""

    __slots__ = ("raft",)

    raft: Raft

    @property
    def term(self) -> int:
        """The current term."""
        return self.raft.term

    @property
    def vote(self) -> int:
        """Whom this node has voted for in this term; 0: nobody."""
        return self.raft.vote

    @property
    def leader_id(self) -> int:
        """The leader that this node believes in; 0: none."""
        return self.raft.leader_id

    @property
    def is_leader(self) -> bool:
        """True if this node leads, as far as it knows."""
        return self.raft.state is StateRole.Leader

    @property
    def ticks(self) -> int:
        """Ticks since the node was made."""
        return self.raft.ticks

    @property
    def ticks_since_leader(self) -> int:
        """Ticks since a leader was last heard."""
        return self.raft.ticks_since_leader

    @property
    def last_index(self) -> int:
        """Index of the last entry in the log."""
        return self.raft.raft_log.tail_index

    @property
    def last_term(self) -> int:
        """Term of the last entry in the log."""
        return self.raft.raft_log.last_term()

    @property
    def committed(self) -> int:
        """The commit index."""
        return self.raft.raft_log.committed

    @property
    def progress(self) -> Mapping[int, Progress]:
        """How far each member is; meaningful on a leader. Live, and only for reading."""
        return self.raft.prs.progress

    @property
    def pending_conf_index(self) -> int:
        """No configuration change that is still to be applied lies behind this index."""
        return self.raft.pending_conf_index

    @property
    def wants_snapshot(self) -> bool:
        """True from ``request_snapshot`` until one arrives."""
        return self.raft.pending_request_snapshot != 0

    @property
    def is_electing(self) -> bool:
        """True if this term has no known leader, and this node has not given up on it yet."""
        return not self.raft.leader_id and self.raft.state is not StateRole.PreCandidate

    @property
    def is_transferring(self) -> bool:
        """True while this leader hands over to another member."""
        return self.raft.lead_transferee is not None

    @property
    def transferee(self) -> int | None:
        """That member."""
        return self.raft.lead_transferee

    def in_lease(self) -> bool:
        """True if this node leads and no other can have been elected, unless its clock has stood still."""
        return self.raft.in_lease()

    def lease_start(self) -> int:
        """When the heartbeats were sent on which the lease rests. Pre: ``in_lease`` has just been true."""
        return self.raft.prs.lease_start()

    @property
    def lease_length(self) -> int:
        """How long a lease lasts."""
        return self.raft.lease_length

    def has_one_voter(self) -> bool:
        """True if a single voter decides alone."""
        return self.raft.prs.is_singleton()

    def has_quorum(self, ids: Container[int]) -> bool:
        """True if these members are a quorum of the voters."""
        return self.raft.prs.has_quorum(ids)

    def quorum_silence(self) -> int:
        """Time since this leader sent the latest heartbeats that a quorum has answered."""
        return self.raft.quorum_silence()

    def commit_to_current_term(self) -> bool:
        """True if an entry of the current term is committed."""
        return self.raft.commit_to_current_term()

    def apply_to_current_term(self) -> bool:
        """True if an entry of the current term is applied."""
        return self.raft.apply_to_current_term()

    def has_pending_conf(self) -> bool:
        """True if a configuration change may be in the log unapplied."""
        return self.raft.has_pending_conf()

    def conf_state(self) -> ConfState:
        """The members as Raft counts them."""
        return self.raft.prs.conf.to_conf_state()

    def term_of(self, index: int) -> int:
        """Term of an entry. Errors: StorageError if the log does not have it."""
        return self.raft.raft_log.term(index)
