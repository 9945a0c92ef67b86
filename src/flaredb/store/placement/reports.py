"""What PD has heard of a region from its replica here, and when it hears more (heartbeat.py)."""

from flaredb.model.ids import PeerId
from flaredb.model.limits import MIB
from flaredb.model.region import Peer as PeerMeta
from flaredb.support.lazy_dataclasses import dataclass

LEARNER_LAG_MS = 2_000
"""A learner that is further behind is not ready to vote: commits that need it would wait for as long."""

SIZE_CHANGE_BYTES_MIN = 32 * MIB
"""A size that has changed by a quarter is reported at once, if that is at least so much."""


@dataclass(slots=True)
class Reports:
    """A leader reports at intervals, and at once when other replicas begin or cease to lag."""

    next_ms: int
    pending: tuple[PeerMeta, ...] = ()
    """The lagging replicas that the last report named."""

    has_pending: bool = False
    """True if it named any, or members have changed since."""

    size_bytes: int = 0
    """The size in the last report."""

    missed_index: dict[PeerId, int] | None = None
    """Replicas on stores that were away, and the index up to which they lag."""

    filling_until_ms: dict[PeerId, int] | None = None
    """Replicas that say that they are being filled, and until when that holds (snapshots/filling.py)."""

    commit_samples: tuple[int, int, int] = (0, 0, 0)
    """Two commit indexes, and the time of the later one."""

    def sample_commit(self, committed: int, now_ms: int) -> int:
        """Note the commit index. Returns one that is at least LEARNER_LAG_MS old."""
        _, later, at_ms = self.commit_samples
        if now_ms - at_ms >= LEARNER_LAG_MS:
            self.commit_samples = later, committed, now_ms
        return self.commit_samples[0]

    def is_due(self, now_ms: int, size_bytes: int) -> bool:
        """True if the interval is over, or PD would plan with a size that is far from this one."""
        change_bytes = abs(size_bytes - self.size_bytes)
        return now_ms >= self.next_ms or (change_bytes >= SIZE_CHANGE_BYTES_MIN and 4 * change_bytes > self.size_bytes)

    def sent(self, pending: tuple[PeerMeta, ...], size_bytes: int, next_ms: int) -> None:
        """Note a report."""
        self.size_bytes = size_bytes
        if not pending:
            self.missed_index = self.filling_until_ms = None
        self.pending, self.has_pending, self.next_ms = pending, bool(pending), next_ms

    def came_back(self, peer_id: PeerId, committed: int) -> None:
        """Report a replica as lagging until it has all that is committed now."""
        self.missed_index = {**(self.missed_index or {}), peer_id: committed}
        self.has_pending = True

    def note_filling(self, peer_id: PeerId, until_ms: int) -> None:
        """Report a replica as lagging until that time."""
        self.filling_until_ms = {**(self.filling_until_ms or {}), peer_id: until_ms}
        self.has_pending = True

    def note_filled(self, peer_id: PeerId) -> bool:
        """End that. False if the replica was not known to be filling."""
        return self.filling_until_ms is not None and self.filling_until_ms.pop(peer_id, None) is not None

    def is_filling(self, peer_id: PeerId, now_ms: int) -> bool:
        """True if the replica has acknowledged entries, but cannot serve yet."""
        return self.filling_until_ms is not None and now_ms < self.filling_until_ms.get(peer_id, 0)

    def members_changed(self) -> None:
        """Look for lagging replicas from now on."""
        self.has_pending = True
