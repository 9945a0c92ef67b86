"""Which followers a client's reads avoid, and how long they wait for the others (reads/replica_reads.py)."""

from __future__ import annotations

from flaredb.model.ids import PeerId, StoreId
from flaredb.model.region import Peer

WAIT_MS_MIN = 250
LEADER_TIMES = 4
"""A follower also gets so many times what leaders have lately needed. Overload and slow links delay all replicas, and
must not leave the leaders with all reads."""

PROBE_MS = 1_000
"""The pause after a store has failed a read or a probe."""

REPLICAS_MAX = 4_096
"""If more are avoided, they are all tried again."""


class ReplicaHealth:
    """A replica that fails a read is avoided until it has served a probe.

    If it did not respond at all, so are the other replicas of its store, until one of them has served a probe.
    """

    def __init__(self) -> None:
        self._replicas: set[PeerId] = set()
        self._stores: set[StoreId] = set()
        self._next_probe_ms: dict[StoreId, int] = {}
        self._leader_ms = 0.0

    @property
    def wait_ms(self) -> int:
        """How long a follower has for a read."""
        return max(WAIT_MS_MIN, int(LEADER_TIMES * self._leader_ms))

    def note_leader(self, took_ms: int) -> None:
        """Take the time of a read that a leader has served. A long one counts at once, and fades."""
        self._leader_ms = max(took_ms, self._leader_ms + (took_ms - self._leader_ms) / 8)

    def is_avoided(self, peer: Peer) -> bool:
        """True if no caller's read should go there."""
        return peer.id in self._replicas or peer.store_id in self._stores

    def note_failure(self, peer: Peer, now_ms: int, *, is_silent: bool) -> None:
        """Avoid a replica."""
        if len(self._replicas) >= REPLICAS_MAX:
            self._replicas.clear()
        self._replicas.add(peer.id)
        if is_silent:
            self._stores.add(peer.store_id)
        self._next_probe_ms[peer.store_id] = now_ms + PROBE_MS

    def begin_probe(self, peer: Peer, now_ms: int) -> bool:
        """True if the caller may probe a replica that is avoided. A store has one probe at a time."""
        if now_ms < self._next_probe_ms.get(peer.store_id, 0):
            return False
        self._next_probe_ms[peer.store_id] = now_ms + self.wait_ms + PROBE_MS
        return True

    def note_recovery(self, peer: Peer) -> None:
        """Use a replica and its store again."""
        self._replicas.discard(peer.id)
        self._stores.discard(peer.store_id)
        self._next_probe_ms.pop(peer.store_id, None)
