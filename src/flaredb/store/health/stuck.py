"""Finds replicas that get nowhere: leaders that cannot commit, and replicas without a leader.

PD cannot see this, because only leaders report regions, and rarely. So the store names them in its own heartbeat.
"""

from collections.abc import Iterable

from flaredb.model.ids import RegionId
from flaredb.model.region import PeerRole
from flaredb.store.health.links import Links
from flaredb.store.messages import NOT_STUCK, STUCK, CheckRegion, Effect, Note
from flaredb.store.replicas.peer import Peer

ASK_AFTER = 5
"""Election timeouts after which PD is asked whether the replica was removed, again and again. That mostly ends it."""

LEARNER_ASKS_AFTER = 2
"""A learner asks earlier, too. Unlike a voter it never asks for votes, so no member tells it."""

STUCK_AFTER = 7
SENDING_MAX = 40
"""For so long a leader that commits nothing is not stuck, if its entries are being sent."""

PD_REQUESTS_MAX = 64
"""Per election timeout. Other replicas ask the next time, or after ``abnormal-leader-missing-duration``."""


class StuckReplicas:
    """Looks at the awake replicas once per election timeout. Those that hibernate have nothing to do."""

    def __init__(self, election_ticks: int) -> None:
        self.region_ids: tuple[RegionId, ...] = ()
        """Ascending."""
        self._election_ticks = election_ticks
        self._ticks = 0
        self._polled_ms = 0
        self._waiting: dict[RegionId, tuple[int, int, int]] = {}
        """(applied index, the polls that count towards being stuck, all polls since it has changed)"""

    def tick(self, awake: Iterable[Peer], links: Links, now_ms: int) -> list[Effect]:
        """Count a tick. Returns requests to PD, and log lines about what has changed."""
        self._ticks += 1
        if self._ticks % self._election_ticks:
            return []
        effects: list[Effect] = []
        before, self._waiting = self._waiting, {}
        since_ms, self._polled_ms = self._polled_ms, now_ms
        for peer in filter(_is_waiting, awake):
            index, polls, age = before.get(peer.region.id, (0, 0, 0))
            polls, age = (polls + 1, age + 1) if index == peer.applied_index else (1, 1)
            if age < SENDING_MAX and links.has_progressed(peer.region.id, since_ms):
                polls = min(polls, 2)  # it has waited, but is not stuck
            self._waiting[peer.region.id] = (peer.applied_index, polls, age)
            is_due = polls % ASK_AFTER == 0 or (polls == LEARNER_ASKS_AFTER and peer.meta.role is PeerRole.LEARNER)
            if is_due and not peer.is_leader and len(effects) < PD_REQUESTS_MAX:
                effects.append(CheckRegion(peer.region.id, peer.region.start_key))
        stuck = tuple(sorted(region_id for region_id, (_, polls, _) in self._waiting.items() if polls >= STUCK_AFTER))
        if stuck and not self.region_ids:
            effects.append(Note(STUCK, (("count", len(stuck)), ("region_id", stuck[0])), "WARNING"))
        elif self.region_ids and not stuck:
            effects.append(Note(NOT_STUCK))
        self.region_ids = stuck
        return effects

    def has_waited(self, peer: Peer) -> bool:
        """True if the replica has got nowhere for an election timeout or more."""
        index, polls, _ = self._waiting.get(peer.region.id, (0, 0, 0))
        return polls > 1 and index == peer.applied_index


def _is_waiting(peer: Peer) -> bool:
    return peer.applied_index < peer.last_index if peer.is_leader else not peer.hears_leader()
