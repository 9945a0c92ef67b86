"""Writes that wait in front of the log: for more of them (proposing.py), for a backup (hold.py) or a merge."""

from __future__ import annotations

from collections.abc import Iterable

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.ids import RegionId
from flaredb.store.replicas.peer import Peer


@dataclass(frozen=True, slots=True)
class WriteDelay:
    """How long the writes of a region are delayed, and what they were checked against."""

    until_ms: int
    term: int
    version: int
    """Version of the region's epoch when the first of the writes was checked."""

    def passed_for(self, term: int, version: int) -> bool:
        """True if the writes were checked for this leadership and this range."""
        return self.term == term and self.version == version


class WriteDelays:
    """Which regions wait, and until when. Their requests stay with the replicas."""

    __slots__ = ("closing", "delayed", "held_txns", "held_until_ms", "riding")

    def __init__(self) -> None:
        self.delayed: dict[RegionId, WriteDelay] = {}
        """Regions whose raw writes wait, in the order in which the delays end."""
        self.held_until_ms = 0
        """All writes of the store wait until then."""
        self.closing: dict[RegionId, int] = {}
        """Regions whose writes wait so that a merge can close them (store/ranges/merging.py), and until when."""
        self.held_txns: set[RegionId] = set()
        """Regions whose transactional commands wait for either."""
        self.riding: dict[RegionId, int] = {}
        """Regions whose commands wait to share an entry (store/txn/riding.py), and until when, the earliest first."""

    def hold(self, until_ms: int) -> None:
        """Let all writes wait."""
        self.held_until_ms = until_ms

    def hold_region(self, region_id: RegionId, until_ms: int) -> None:
        """Let a region's writes wait."""
        self.closing[region_id] = until_ms

    def held_until(self, region_id: RegionId) -> int:
        """Until when a region's writes wait; a past time if they do not."""
        return max(self.held_until_ms, self.closing.get(region_id, 0))

    def release(self) -> Iterable[RegionId]:
        """End the hold early. Returns the regions whose raw writes waited."""
        self.held_until_ms = 0
        return self.delayed

    def delay(self, peer: Peer, until_ms: int) -> int:
        """Let a region's writes wait, unless they do already. Returns until when they wait."""
        delay = self.delayed.get(peer.region.id)
        if delay is None:
            delay = self.delayed[peer.region.id] = WriteDelay(until_ms, peer.term, peer.region.epoch.version)
        return delay.until_ms

    def hold_writes(self, peer: Peer) -> None:
        """Let a region's raw writes wait as long as the hold lasts."""
        delay = self.delayed.pop(peer.region.id, None)
        checked_for = (delay.term, delay.version) if delay is not None else (peer.term, peer.region.epoch.version)
        self.delayed[peer.region.id] = WriteDelay(self.held_until(peer.region.id), *checked_for)

    def hold_txns(self, region_id: RegionId) -> None:
        """Let a region's transactional commands wait as long as the hold lasts."""
        self.held_txns.add(region_id)

    def begin_ride(self, region_id: RegionId, until_ms: int) -> None:
        """Let a region's commands wait to share an entry, unless they do already."""
        self.riding.setdefault(region_id, until_ms)

    def end_ride(self, region_id: RegionId) -> None:
        """They wait no longer."""
        self.riding.pop(region_id, None)

    def mark_due(self, now_ms: int, touched: set[RegionId]) -> None:
        """Add the regions whose wait is over to ``touched``."""
        touched.update([region_id for region_id, delay in self.delayed.items() if delay.until_ms <= now_ms])
        if self.held_txns and now_ms >= self.held_until_ms:
            touched.update(self.held_txns)
            self.held_txns.clear()

    def end(self, peer: Peer) -> bool:
        """End a region's delay. True if its leader or range has changed meanwhile: the writes need a new check."""
        delay = self.delayed.pop(peer.region.id, None)
        return delay is not None and not (peer.is_leader and delay.passed_for(peer.term, peer.region.epoch.version))

    def forget(self, region_id: RegionId) -> None:
        """The replica is gone."""
        self.delayed.pop(region_id, None)
        self.closing.pop(region_id, None)
        self.held_txns.discard(region_id)
        self.riding.pop(region_id, None)
