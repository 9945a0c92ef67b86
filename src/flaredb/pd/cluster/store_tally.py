"""Number and size of the replicas on each store, updated with every change of the region directory."""

from collections import defaultdict
from collections.abc import Iterator, KeysView
from dataclasses import field
from random import Random
from typing import TYPE_CHECKING

from flaredb.model.ids import RegionId, StoreId
from flaredb.model.region import PeerRole
from flaredb.support.lazy_dataclasses import dataclass

if TYPE_CHECKING:
    from flaredb.pd.cluster.region_tree import RegionRecord


class RegionSet:
    """Set of region ids that supports picking a random one. Its order depends only on the changes, not on hashes."""

    __slots__ = ("_ids", "_places")

    def __init__(self) -> None:
        self._ids: list[RegionId] = []
        self._places: dict[RegionId, int] = {}

    def __len__(self) -> int:
        return len(self._ids)

    def __contains__(self, region_id: RegionId) -> bool:
        return region_id in self._places

    def __iter__(self) -> Iterator[RegionId]:
        return iter(self._ids)

    def among(self, region_ids: KeysView[RegionId]) -> set[RegionId]:
        """Those of the regions that are in the set. The cost follows the smaller of the two."""
        return self._places.keys() & region_ids

    def add(self, region_id: RegionId) -> None:
        """Add a region. Pre: it is not in the set."""
        self._places[region_id] = len(self._ids)
        self._ids.append(region_id)

    def remove(self, region_id: RegionId) -> None:
        """Remove a region. Pre: it is in the set."""
        place = self._places.pop(region_id)
        last = self._ids.pop()
        if last != region_id:
            self._ids[place] = last
            self._places[last] = place

    def pick(self, rng: Random) -> RegionId | None:
        """A random region; None if the set is empty."""
        return self._ids[rng.randrange(len(self._ids))] if self._ids else None


@dataclass(slots=True)
class StoreTally:
    """One store's replicas. Each is in ``leaders``, ``followers`` or ``learners``; lagging ones also in ``pending``."""

    leaders: RegionSet = field(default_factory=RegionSet)
    followers: RegionSet = field(default_factory=RegionSet)
    learners: RegionSet = field(default_factory=RegionSet)
    pending: RegionSet = field(default_factory=RegionSet)
    leader_mib: int = 0
    peer_mib: int = 0
    reported: int = 0
    """Number of replicas whose leader has reported since PD's start."""

    @property
    def peer_count(self) -> int:
        """Replicas of any role."""
        return len(self.leaders) + len(self.followers) + len(self.learners)


NOTHING = StoreTally()
"""The tally of a store without replicas; callers must not change it."""


class Tallies:
    """Tallies by store. Invariant: ``remove`` undoes exactly what ``add`` of the same record counted."""

    def __init__(self) -> None:
        self._stores: defaultdict[StoreId, StoreTally] = defaultdict(StoreTally)
        self.reported = 0
        """Number of regions whose leader has reported since PD's start."""

    def of(self, store_id: StoreId) -> StoreTally:
        """The store's tally; callers must not change it."""
        return self._stores.get(store_id, NOTHING)

    def add(self, record: RegionRecord) -> None:
        """Count a record that was added to the directory."""
        region_id, size_mib = record.region.id, record.size_mib
        self.reported += record.is_reported
        for peer in record.region.peers:
            tally = self._stores[peer.store_id]
            tally.peer_mib += size_mib
            tally.reported += record.is_reported
            self._role_set(tally, record, peer.id, peer.role).add(region_id)
            if record.leader is not None and peer.id == record.leader.id:
                tally.leader_mib += size_mib
        for peer in record.pending_peers:
            if region_id not in self._stores[peer.store_id].pending:
                self._stores[peer.store_id].pending.add(region_id)

    def replace(self, old: RegionRecord, new: RegionRecord) -> None:
        """Count a newer record of a region instead of the old one. Cheap if no counted value changed, as usual."""
        if (
            (old.region is not new.region and old.region != new.region)
            or old.leader != new.leader
            or old.pending_peers != new.pending_peers
            or old.size_mib != new.size_mib
            or old.is_reported != new.is_reported
        ):
            self.remove(old)
            self.add(new)

    def remove(self, record: RegionRecord) -> None:
        """Subtract a record that was removed from the directory."""
        region_id, size_mib = record.region.id, record.size_mib
        self.reported -= record.is_reported
        for peer in record.region.peers:
            tally = self._stores[peer.store_id]
            tally.peer_mib -= size_mib
            tally.reported -= record.is_reported
            self._role_set(tally, record, peer.id, peer.role).remove(region_id)
            if record.leader is not None and peer.id == record.leader.id:
                tally.leader_mib -= size_mib
        for peer in record.pending_peers:
            if region_id in self._stores[peer.store_id].pending:
                self._stores[peer.store_id].pending.remove(region_id)

    @staticmethod
    def _role_set(tally: StoreTally, record: RegionRecord, peer_id: int, role: PeerRole) -> RegionSet:
        if record.leader is not None and peer_id == record.leader.id:
            return tally.leaders
        return tally.learners if role == PeerRole.LEARNER else tally.followers
