"""What PD has heard of a region from its replica here, and when it hears more (heartbeat.py)."""

from __future__ import annotations

from dataclasses import dataclass

from flaredb.model.region import Peer as PeerMeta


@dataclass(slots=True)
class Reports:
    """A leader reports at intervals, and at once when other replicas begin or cease to lag."""

    next_ms: int
    pending: tuple[PeerMeta, ...] = ()
    """The lagging replicas that the last report named."""

    has_pending: bool = False
    """True if it named any, or members have changed since."""

    def sent(self, pending: tuple[PeerMeta, ...], next_ms: int) -> None:
        """Note a report."""
        self.pending, self.has_pending, self.next_ms = pending, bool(pending), next_ms

    def members_changed(self) -> None:
        """Look for lagging replicas from now on."""
        self.has_pending = True
