"""A replica that hibernates: plain values instead of a Raft node, a storage and queues.

Reading its attributes has no side effect. hibernation/sleep.py decides which replicas hibernate and when.
"""

from typing import Any

from flaredb.model.ids import PeerId
from flaredb.model.region import Peer as PeerMeta
from flaredb.raft import HardState, StateRole
from flaredb.store.replicas.peer import Peer, PeerParts, Replica
from flaredb.store.replication.raft_storage import RaftStorage


class Hibernated(Replica):
    """Invariants: the log ends at ``rest.index``, which is committed and applied; nothing waits here."""

    __slots__ = ("kept", "log_size_bytes", "rest", "truncated_index", "vote")

    def __init__(self, peer: Peer, keeps_node: bool) -> None:
        """Take the place of ``peer``. Pre: its node is settled, and everything is written to the engine.

        ``keeps_node``: the node knows something that its storage does not have, so it stays in memory.
        """
        self.take_facts(peer)
        self.rest = peer.node.rest()
        """The state from which the Raft node is created again."""
        self.vote = peer.node.vote
        self.truncated_index = peer.storage.apply_state.truncated_index
        self.log_size_bytes = peer.storage.log_size_bytes
        self.kept = peer if keeps_node else None
        """Set for a leader with members on silent stores: how far those are, and since when they are silent."""

    @property
    def is_leader(self) -> bool:
        """True if the replica led its region when it began to hibernate. Another may have been elected since."""
        return self.rest.is_leader

    @property
    def term(self) -> int:
        """The Raft node's term."""
        return self.rest.term

    @property
    def last_index(self) -> int:
        """Index of the last entry in the log."""
        return self.rest.index

    def leader(self) -> PeerMeta | None:
        """The leader that this replica believes in."""
        return self.region.peer(PeerId(self.rest.leader_id))

    def note_log(self, storage: RaftStorage) -> None:
        """Its log was compacted by way of ``storage``."""
        self.truncated_index = storage.apply_state.truncated_index
        self.log_size_bytes = storage.log_size_bytes

    def make_peer(self, parts: PeerParts) -> Peer:
        """The replica with its Raft node, read from the engine unless it was kept. Errors: StateCorrupted."""
        peer = self.kept or Peer(parts, self.meta, self.region, rest=self.rest)
        peer.take_facts(self)
        peer.storage.recall_size(self.log_size_bytes)
        return peer

    def status(self) -> dict[str, Any]:
        """What the status server shows of this replica."""
        role = StateRole.Leader if self.is_leader else StateRole.Follower
        hard_state = HardState(self.term, self.vote, self.last_index)
        shown = self.describe(role, hard_state, self.last_index, self.truncated_index)
        return shown | {"is_filling": False, "is_asleep": True}
