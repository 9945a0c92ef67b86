"""Regions: contiguous key ranges, each replicated by its own Raft group."""

import dataclasses
from collections.abc import Container
from enum import IntEnum
from itertools import pairwise

from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.support.lazy_dataclasses import dataclass


class PeerRole(IntEnum):
    """Role of a replica in its Raft group; values as in metapb.PeerRole."""

    VOTER = 0
    LEARNER = 1
    INCOMING_VOTER = 2
    DEMOTING_VOTER = 3


@dataclass(frozen=True, slots=True)
class Peer:
    """One replica of a region on one store."""

    id: PeerId
    store_id: StoreId
    role: PeerRole = PeerRole.VOTER


@dataclasses.dataclass(frozen=True, slots=True, order=True)
class RegionEpoch:
    """Two counters that only grow: ``version`` with splits, ``conf_ver`` with membership changes (wire facts 4.6)."""

    version: int = 0
    conf_ver: int = 0

    def is_older_than(self, other: RegionEpoch) -> bool:
        """True if either counter is behind ``other``'s."""
        return self.version < other.version or self.conf_ver < other.conf_ver


FORCED_CONF_VER_STEP = 1 << 16
"""By how much conf_ver jumps when a region that has lost its majority goes on from one replica
(store/replicas/recovery.py). That is more than it grows while some of the members are away."""


class MergeRole(IntEnum):
    """What a region does in a merge."""

    TARGET = 0
    """It expects the other region, and takes its range in the end. Until then its own range and members stay."""

    SOURCE = 1
    """It is closed for good: nothing is read or written until the other region has its range."""


@dataclass(frozen=True, slots=True)
class Merge:
    """A merge that a region takes part in (store/ranges/merge.py)."""

    role: MergeRole
    region_id: RegionId
    """The other region."""

    epoch: RegionEpoch
    """The source's epoch before it was closed."""

    start_key: bytes
    end_key: bytes
    """The source's range."""

    index: int = 0
    """SOURCE: the last entry of its log that counts. Every replica has it."""


INITIAL_EPOCH = RegionEpoch(version=1, conf_ver=1)
"""Epoch of a region that has never split nor changed its members."""


@dataclass(frozen=True, slots=True)
class Region:
    """A key range [start_key, end_key) and its replicas. Empty start: from the first key; empty end: no bound."""

    id: RegionId
    start_key: bytes
    end_key: bytes
    epoch: RegionEpoch
    peers: tuple[Peer, ...]
    merge: Merge | None = None
    """Known to stores only: PD and clients see nothing of a merge but its result."""

    def contains(self, key: bytes) -> bool:
        """True if ``key`` lies in [start_key, end_key)."""
        return self.start_key <= key and (not self.end_key or key < self.end_key)

    def contains_as_end(self, key: bytes) -> bool:
        """True if ``key`` may be the exclusive upper bound of a range inside this region; b"" is no bound."""
        if not key:
            return not self.end_key
        return self.start_key < key and (not self.end_key or key <= self.end_key)

    def overlaps(self, other: Region) -> bool:
        """True if some key lies in both ranges."""
        return ranges_overlap(self.start_key, self.end_key, other.start_key, other.end_key)

    def peer_on(self, store_id: StoreId) -> Peer | None:
        """The replica on ``store_id``, if there is one."""
        for peer in self.peers:
            if peer.store_id == store_id:
                return peer
        return None

    def peer(self, peer_id: PeerId) -> Peer | None:
        """The replica with ``peer_id``, if it belongs to this region."""
        for peer in self.peers:
            if peer.id == peer_id:
                return peer
        return None


def has_majority(region: Region, living: Container[StoreId]) -> bool:
    """True if a majority of the region's voters is on living stores.

    In a joint configuration both the old and the new voters need a majority.
    """
    for absent in (PeerRole.INCOMING_VOTER, PeerRole.DEMOTING_VOTER):
        voters = [peer for peer in region.peers if peer.role not in (PeerRole.LEARNER, absent)]
        if sum(peer.store_id in living for peer in voters) <= len(voters) // 2:
            return False
    return True


def ranges_overlap(start_a: bytes, end_a: bytes, start_b: bytes, end_b: bytes) -> bool:
    """True if [start_a, end_a) and [start_b, end_b) share a key; an empty end is no bound."""
    return (not end_b or start_a < end_b) and (not end_a or start_b < end_a)


def covers(ranges: list[tuple[bytes, bytes]], start: bytes, end: bytes) -> bool:
    """True if the ascending ranges leave out no key of [start, end). An empty end means no upper bound."""
    if not ranges or ranges[0][0] > start:
        return False
    reaches_end = not ranges[-1][1] or b"" < end <= ranges[-1][1]
    return reaches_end and all(left[1] == right[0] for left, right in pairwise(ranges))
