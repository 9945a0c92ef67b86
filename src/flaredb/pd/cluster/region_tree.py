"""The region directory: an ordered map of key ranges, kept up to date by the leaders' reports.

If two reports cover the same keys, the one with the larger epoch is valid (wire facts 4.4, 4.6). The directory may have
holes for a short time: after a split, until all resulting regions have been reported.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from dataclasses import field
from itertools import pairwise, takewhile

from flaredb.model.cluster import DownPeer, RegionHeartbeat, RegionRoute
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.region import Peer, PeerRole, Region
from flaredb.pd.cluster.store_tally import Tallies
from flaredb.support.lazy_dataclasses import dataclass

_MIB = 1024 * 1024
EPOCH_JUMP_MAX = 1 << 24
"""Largest plausible growth of an epoch between two reports, even after PD was restored from an old backup."""

UNCONFIRMED_MS = 3 * 60_000
"""Leaders report every minute. A region that was not reported for this long may be replaced by an older epoch."""


class StaleRegion(Exception):
    """The report is older than what is known; the message names both."""


@dataclass(slots=True)
class RegionRecord:
    """A region, and its leader's last report."""

    region: Region
    leader: Peer | None = None
    """None until a leader reports; always one of region.peers."""

    term: int = 0
    """Raft term of the last report; 0: not known."""

    down_peers: tuple[DownPeer, ...] = ()
    pending_peers: tuple[Peer, ...] = ()
    approximate_size_bytes: int = 0
    approximate_keys: int = 0
    bytes_written: int = 0
    keys_written: int = 0
    bytes_read: int = 0
    keys_read: int = 0
    interval_s: int = 0
    """The period covered by the bytes and keys written and read."""

    is_reported: bool = False
    """True if its leader has reported since PD's start; otherwise it is known from disk or from a split report."""

    heard_at_ms: int | None = None
    """Core time of its leader's last report; None: not since PD's start."""

    known_at_ms: int = 0
    """Core time at which it entered the directory, from whatever source."""

    @property
    def size_mib(self) -> int:
        """Approximate size, rounded up; at least 1, as PD counts (wire facts 4.4)."""
        return max(1, -(-self.approximate_size_bytes // _MIB))

    def is_healthy(self) -> bool:
        """True if the leader has reported, and every replica is a voter that is neither down nor pending."""
        return (
            self.leader is not None
            and self.is_reported
            and not self.down_peers
            and not self.pending_peers
            and all(peer.role == PeerRole.VOTER for peer in self.region.peers)
        )

    def is_pending(self, peer_id: PeerId) -> bool:
        """True if the leader reports that the replica lags."""
        return any(peer.id == peer_id for peer in self.pending_peers)

    def is_down(self, peer_id: PeerId) -> bool:
        """True if the leader reports that it cannot reach the replica."""
        return any(down.peer.id == peer_id for down in self.down_peers)

    def down_ms(self, store_id: StoreId) -> int:
        """For how long the leader has not heard the replica on the store; 0 unless it reports it as down."""
        return max((1000 * down.down_seconds for down in self.down_peers if down.peer.store_id == store_id), default=0)

    def route(self) -> RegionRoute:
        """The route as known; without a leader if none has reported."""
        return RegionRoute(self.region, self.leader, self.down_peers, self.pending_peers)

    def best_route(self) -> RegionRoute:
        """The route with a leader in any case; a guess, the first voter, if none has reported."""
        if self.leader is not None:
            return self.route()
        voters = [peer for peer in self.region.peers if peer.role != PeerRole.LEARNER]
        return RegionRoute(self.region, (voters or self.region.peers)[0])


@dataclass(slots=True)
class TreeChange:
    """The changes that a report made to the directory."""

    region_changed: bool = False
    """True if range, epoch or peers changed, so that the region must be saved."""

    leader_changed: bool = False
    removed: list[RegionId] = field(default_factory=list)
    """Other regions that the reported one replaced."""

    led_by: StoreId | None = None
    """The store that had reported the region before."""


class RegionTree:
    """Regions by range and by id.

    Invariants: no two ranges overlap; _starts and _records are parallel and sorted by start key; _by_id holds the same
    records.
    """

    def __init__(self) -> None:
        self._starts: list[bytes] = []
        self._records: list[RegionRecord] = []
        self._by_id: dict[RegionId, RegionRecord] = {}
        self._replaced: dict[RegionId, RegionRecord] = {}
        """Regions that others have lately replaced, in that order. A late report of one must not fill a hole."""
        self.now_ms = self.started_at_ms = 0
        """Core time of this step, and of the first one, from which the regions on disk count as known."""
        self.tallies = Tallies()
        """Number and size of the replicas on each store, updated with every change of the records."""

    def __len__(self) -> int:
        return len(self._records)

    def __iter__(self) -> Iterator[RegionRecord]:
        """By start key."""
        return iter(self._records)

    def is_all_reported(self) -> bool:
        """True if the regions cover the whole key space and all their leaders have reported since PD's start."""
        if not self._records or self.tallies.reported < len(self._records):
            return False
        regions = [record.region for record in self._records]
        return (
            not regions[0].start_key
            and not regions[-1].end_key
            and all(left.end_key == right.start_key for left, right in pairwise(regions))
        )

    def by_id(self, region_id: RegionId) -> RegionRecord | None:
        """The region with that id; None if it is not known."""
        return self._by_id.get(region_id)

    def by_key(self, key: bytes) -> RegionRecord | None:
        """The region that holds ``key``; None if there is a hole."""
        index = bisect_right(self._starts, key) - 1
        if index < 0 or not self._records[index].region.contains(key):
            return None
        return self._records[index]

    def neighbours(self, region: Region) -> list[RegionRecord]:
        """The regions before and after this one, as far as they are known."""
        before = self.before(region.start_key) if region.start_key else None
        after = self.by_key(region.end_key) if region.end_key else None
        return [each for each in (before, after) if each is not None]

    def before(self, key: bytes) -> RegionRecord | None:
        """The region just before the one that holds ``key``; None if there is none or a hole lies between."""
        index = bisect_right(self._starts, key) - 1
        if index < 1 or not self._records[index].region.contains(key):
            return None
        left = self._records[index - 1]
        return left if left.region.end_key == self._records[index].region.start_key else None

    def scan(self, start: bytes, end: bytes, limit: int = 0) -> list[RegionRecord]:
        """Regions that overlap [start, end), ascending. An empty ``end`` means no upper bound, ``limit`` 0 no limit."""
        low, high = self._overlap_bounds(start, end)
        return self._records[low : min(high, low + limit) if limit else high]

    def learn(self, region: Region, leader: Peer | None = None) -> TreeChange:
        """Add or update a region from another source than its leader's report: disk, the initial layout or a split.

        Errors: StaleRegion.
        """
        old = self._by_id.get(region.id)
        record = RegionRecord(region, leader, old.term if old else 0)
        return self._replace(record)

    def report(self, heartbeat: RegionHeartbeat) -> TreeChange:
        """Add or update a region from its leader's report.

        Pre:    heartbeat.leader is one of heartbeat.region.peers.
        Errors: StaleRegion if the region or its leader is known to be out of date; nothing changes.
        """
        old = self._by_id.get(heartbeat.region.id)
        if old is not None and 0 < heartbeat.term < old.term and self._is_confirmed(old):
            raise StaleRegion(
                f"region {heartbeat.region.id}: report of term {heartbeat.term}, but term {old.term} is known"
            )
        record = _record_of(heartbeat, old)
        record.heard_at_ms = self.now_ms
        return self._replace(record)

    def _replace(self, record: RegionRecord) -> TreeChange:
        region = record.region
        old = self._by_id.get(region.id)
        low, high = self._overlap_bounds(region.start_key, region.end_key)
        overlapped = self._records[low:high]
        self._check_not_stale(region, old or self._replaced.get(region.id), overlapped)
        record.known_at_ms = self.now_ms
        change = TreeChange(
            region_changed=old is None or old.region != region,
            leader_changed=(old.leader if old else None) != record.leader,
            removed=[other.region.id for other in overlapped if other is not old],
            led_by=old.leader.store_id if old and old.is_reported and old.leader else None,
        )
        if len(overlapped) == 1 and overlapped[0] is old:
            self.tallies.replace(old, record)
            self._starts[low] = region.start_key
            self._records[low] = self._by_id[region.id] = record
            return change
        for other in overlapped:
            del self._by_id[other.region.id]
            self.tallies.remove(other)
            self._replaced[other.region.id] = other
        self._replaced.pop(region.id, None)
        for outdated in list(takewhile(lambda other: not self._is_confirmed(other), self._replaced.values())):
            del self._replaced[outdated.region.id]
        del self._starts[low:high]
        del self._records[low:high]
        if region.id in self._by_id:
            self._remove(self._by_id[region.id])
            low = bisect_left(self._starts, region.start_key)
        self._insert(low, record)
        return change

    def _check_not_stale(self, region: Region, old: RegionRecord | None, overlapped: list[RegionRecord]) -> None:
        """Raise StaleRegion if the report is older than what is known.

        A known region that no leader confirms any more does not count: it may have come from a false report.
        """
        others = [other for other in overlapped if other is not old]
        newest = [other.region.epoch for other in (old, *others) if other is not None]
        if newest and (
            region.epoch.version > max(epoch.version for epoch in newest) + EPOCH_JUMP_MAX
            or region.epoch.conf_ver > max(epoch.conf_ver for epoch in newest) + EPOCH_JUMP_MAX
        ):
            raise StaleRegion(f"{_name(region)} is impossible: its epoch is far above that of all regions in its range")
        if old is not None and self._is_confirmed(old) and region.epoch.is_older_than(old.region.epoch):
            raise StaleRegion(f"{_name(region)} is out of date: {_name(old.region)} is known")
        for other in others:
            if self._is_confirmed(other) and other.region.epoch.version > region.epoch.version:
                raise StaleRegion(f"{_name(region)} is out of date: it overlaps the newer {_name(other.region)}")

    def _is_confirmed(self, record: RegionRecord) -> bool:
        return self.now_ms - max(record.known_at_ms, self.started_at_ms) < UNCONFIRMED_MS

    def _insert(self, index: int, record: RegionRecord) -> None:
        self._starts.insert(index, record.region.start_key)
        self._records.insert(index, record)
        self._by_id[record.region.id] = record
        self.tallies.add(record)

    def _remove(self, record: RegionRecord) -> None:
        index = bisect_left(self._starts, record.region.start_key)
        assert self._records[index] is record
        del self._starts[index], self._records[index], self._by_id[record.region.id]
        self.tallies.remove(record)

    def _overlap_bounds(self, start: bytes, end: bytes) -> tuple[int, int]:
        """Indexes [low, high) of the regions that overlap [start, end)."""
        low = bisect_right(self._starts, start) - 1
        if low < 0 or (self._records[low].region.end_key and self._records[low].region.end_key <= start):
            low += 1
        high = bisect_left(self._starts, end) if end else len(self._starts)
        return low, max(low, high)


def _record_of(heartbeat: RegionHeartbeat, old: RegionRecord | None) -> RegionRecord:
    size_bytes = heartbeat.approximate_size_bytes
    if size_bytes == 0 and old is not None:  # 0 is "unknown" (wire facts 4.4)
        size_bytes = old.approximate_size_bytes
    return RegionRecord(
        heartbeat.region,
        heartbeat.leader,
        heartbeat.term or (old.term if old else 0),
        tuple(down for down in heartbeat.down_peers if down.peer.id != heartbeat.leader.id),
        tuple(heartbeat.pending_peers),
        size_bytes,
        heartbeat.approximate_keys,
        heartbeat.bytes_written,
        heartbeat.keys_written,
        heartbeat.bytes_read,
        heartbeat.keys_read,
        max(0, heartbeat.interval_end_s - heartbeat.interval_start_s),
        True,
    )


def _name(region: Region) -> str:
    """Describe a region without its keys: stores log PD's refusals, and keys are users' data."""
    epoch = region.epoch
    return f"region {region.id} at version {epoch.version}, conf_ver {epoch.conf_ver}"
