"""What PD has heard of a region from its replica here, and when it hears more (heartbeat.py)."""

from __future__ import annotations

from dataclasses import dataclass

from flaredb.model.ids import PeerId
from flaredb.model.region import Peer as PeerMeta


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

    def sent(self, pending: tuple[PeerMeta, ...], size_bytes: int, next_ms: int) -> None:
        """Note a report."""
        self.size_bytes = size_bytes
        if not pending:
            self.missed_index = None
        self.pending, self.has_pending, self.next_ms = pending, bool(pending), next_ms

    def came_back(self, peer_id: PeerId, committed: int) -> None:
        """Report a replica as lagging until it has all that is committed now."""
        self.missed_index = {**(self.missed_index or {}), peer_id: committed}
        self.has_pending = True

    def members_changed(self) -> None:
        """Look for lagging replicas from now on."""
        self.has_pending = True
