"""Finds the voters on this store that are far behind their regions. While there is one, the store is not ready.

A follower cannot see how much it lacks, because a heartbeat names no commit index beyond its log. So it asks its leader
for a read index, and has caught up if it applies that soon afterwards. Nothing in Raft depends on the result.
See docs/design/regions.md#readiness.
"""

from collections.abc import Iterable, Iterator, Mapping

from flaredb.model.ids import RegionId
from flaredb.model.region import PeerRole
from flaredb.raft import Message
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.replicas.peer import Peer
from flaredb.support.lazy_dataclasses import dataclass

CAUGHT_UP_ELECTIONS = 2
"""Election timeouts within which a replica has to apply what was committed when it asked. Then it asks again."""

BEHIND_ELECTIONS = 5
"""A replica that had caught up is behind again once it has failed at that for so long."""

CHECK_ELECTIONS = 10
"""How often a replica that is awake is checked."""


@dataclass(slots=True)
class _Check:
    """Times are ticks of the store."""

    since: int
    next_request: int = 0
    name: bytes = b""
    index: int | None = None
    """The answer to the last request."""


class Readiness:
    """Invariant: every replica that is behind is being checked."""

    def __init__(self, election_ticks: int, peers: Mapping[RegionId, Peer | Hibernated]) -> None:
        self._election_ticks = election_ticks
        self._peers = peers
        self._ticks = 0
        self._checks: dict[RegionId, _Check] = {}
        self._behind: set[RegionId] = set()
        self._was_behind = False

    def behind(self) -> list[Peer]:
        """The replicas that keep the store from being ready."""
        return list(self._behind_among(sorted(self._behind)))

    @property
    def is_behind(self) -> bool:
        """True if one of those is known to vote. An empty replica may be the learner of a move."""
        return bool(self._behind) and any(peer.is_initialised for peer in self._behind_among(self._behind))

    def take_change(self) -> bool:
        """True if ``is_behind`` differs from what it was at the last call."""
        before, self._was_behind = self._was_behind, self.is_behind
        return before != self._was_behind

    def _behind_among(self, region_ids: Iterable[RegionId]) -> Iterator[Peer]:
        peers = map(self._peers.get, region_ids)
        return (peer for peer in peers if _may_vote(peer) and isinstance(peer, Peer) and not _leads_all_applied(peer))

    def doubt(self, region_id: RegionId) -> None:
        """Count a replica as behind until it has shown otherwise."""
        self._behind.add(region_id)
        self._checks[region_id] = _Check(self._ticks)

    def note_created(self, region_id: RegionId) -> None:
        """A new replica is behind if a voter here is: it may come from a split that the store has missed."""
        others = map(self._peers.get, self._behind)
        if any(other is not None and other.is_initialised and _may_vote(other) for other in others):
            self.doubt(region_id)

    def note_snapshot(self, region_id: RegionId) -> None:
        """Note that a replica takes a snapshot. If its range has shrunk, the rest gets time to create its replicas."""
        self.doubt(region_id)
        self._checks[region_id].next_request = self._ticks + self._election_ticks // 2

    def hear(self, region_id: RegionId, answer: Message) -> bool:
        """Take a read index. False if it was not asked for here."""
        check = self._checks.get(region_id)
        if check is None or answer.entries[0].data != check.name:
            return False
        check.index = answer.index
        return True

    def tick(self, awake: Mapping[RegionId, Peer]) -> list[Peer]:
        """Count a tick. Returns the followers that have a request to send."""
        self._ticks += 1
        elections, rest = divmod(self._ticks, self._election_ticks)
        if not rest:
            for region_id, peer in awake.items():
                if (region_id + elections) % CHECK_ELECTIONS == 0 and peer.meta.role is not PeerRole.LEARNER:
                    self._checks.setdefault(region_id, _Check(self._ticks))
        asking = []
        for region_id, check in list(self._checks.items()):
            replica = awake.get(region_id)  # one that hibernates has applied its leader's whole log
            if replica is None or not _may_vote(replica) or _has_passed(replica, check):
                del self._checks[region_id]
                self._behind.discard(region_id)
                continue
            if self._ticks >= check.since + BEHIND_ELECTIONS * self._election_ticks:
                self._behind.add(region_id)
            if self._ticks >= check.next_request and self._ask(replica, check):
                asking.append(replica)
        if not self._checks:  # only clear() frees their tables, which had room for every replica after the start
            self._checks.clear()
            self._behind.clear()
        return asking

    def _ask(self, peer: Peer, check: _Check) -> bool:
        node = peer.node
        check.name, check.index = b"", None
        if peer.install is not None or not node.leader_id or not node.commit_to_current_term():
            return False
        check.next_request = self._ticks + CAUGHT_UP_ELECTIONS * self._election_ticks
        if peer.is_leader:
            check.index = node.committed
            return False
        check.name = peer.parts.round_names.next()
        node.read_index(check.name)
        return True


def _may_vote(peer: Peer | Hibernated | None) -> bool:
    """No majority needs a learner. An empty replica does not know its role."""
    return peer is not None and (peer.meta.role is not PeerRole.LEARNER or not peer.is_initialised)


def _has_passed(peer: Peer, check: _Check) -> bool:
    return check.index is not None and peer.applied_index >= check.index and peer.install is None


def _leads_all_applied(peer: Peer) -> bool:
    """This needs no tick, for which the opening of a directory would wait."""
    return peer.is_leader and peer.applied_index == peer.last_index
