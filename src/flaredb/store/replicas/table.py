"""The replicas of a store, by id and by range. Only this table adds, replaces and removes them."""

from collections.abc import Sequence
from typing import Protocol

from flaredb.model.ids import RegionId, StoreId
from flaredb.model.region import Region
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.replicas.peer import Peer
from flaredb.store.replicas.region_map import RegionMap


class PerRegion(Protocol):
    """An owner of state that is kept by region id, and must not outlive the replica."""

    def forget(self, region_id: RegionId) -> None:
        """Drop all that is kept for the region."""
        ...


class ReplicaTable:
    """Invariants: ``awake`` has exactly the Peers of ``peers``; after a step ``region_map`` has exactly the regions of
    the initialised ones, and nothing is reserved.
    """

    __slots__ = ("_has_new_members", "_per_region", "awake", "peers", "region_map", "reserved")

    def __init__(self, per_region: Sequence[PerRegion]) -> None:
        self._per_region = per_region
        self._has_new_members = True
        self.peers: dict[RegionId, Peer | Hibernated] = {}
        self.awake: dict[RegionId, Peer] = {}
        self.region_map = RegionMap()
        self.reserved: dict[RegionId, Region] = {}
        """Regions whose snapshots Raft has accepted in this step. From the next step on they are in the region map."""

    def add(self, peer: Peer) -> None:
        """Add a new replica. Pre: its range is free (asserted)."""
        if peer.is_initialised:
            self.region_map.insert(peer.region)
        self.peers[peer.region.id] = self.awake[peer.region.id] = peer
        self._has_new_members = True

    def remove(self, region: Region) -> None:
        """Remove a replica, and what other owners keep for it. ``region``: as the region map has it."""
        del self.peers[region.id]
        self.awake.pop(region.id, None)
        if region.peers:
            self.region_map.remove(region)
        self._has_new_members = True
        for owner in self._per_region:
            owner.forget(region.id)

    def change_region(self, before: Region, after: Region) -> None:
        """Follow a ``Peer.set_region`` whose batch is written. Pre: the new range is free (asserted)."""
        if before.peers:
            self.region_map.remove(before)
        self.region_map.insert(after)
        self._has_new_members |= before.peers != after.peers

    def hibernate(self, replica: Hibernated) -> None:
        """Put a hibernating replica in the place of its Peer."""
        self.peers[replica.region.id] = replica
        del self.awake[replica.region.id]
        if not self.awake:
            self.awake.clear()  # which frees its table

    def wake(self, peer: Peer) -> None:
        """Put a Peer in the place of its hibernating replica."""
        self.peers[peer.region.id] = self.awake[peer.region.id] = peer

    def reserve(self, region: Region) -> None:
        """Keep the range of an accepted snapshot free until the step's batch is written."""
        self.reserved[region.id] = region

    def end_reservations(self) -> None:
        """The step's batch is written."""
        self.reserved.clear()

    def take_member_stores(self) -> set[StoreId] | None:
        """The stores of all members of the regions here; None if no member has changed since the last call."""
        if not self._has_new_members:
            return None
        self._has_new_members = False
        return {meta.store_id for replica in self.peers.values() for meta in replica.region.peers}
