"""Checks of the range locks and range tombstones of all replicas, and counts of what has happened to them.

See docs/design/txn.md#ranges.
"""

from collections import Counter
from typing import TYPE_CHECKING

from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.sim.world import Violation
from flaredb.store.replicas.peer import Peer, Replica
from flaredb.store.store import Store
from flaredb.store.txn.range_records import load_range_records
from flaredb.txn.range_records import NO_RANGE_RECORDS, RangeRecord, RangeRecords, rounded

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster
    from flaredb.sim.machines.store_node import StoreNode


class RangeRecordChecks:
    """At one index of its log all replicas of a region have the same range records: inside it, in memory as on disk."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._is_on = False
        """A replica has had range records. Until then the checks cost next to nothing."""
        self._at_index: dict[tuple[RegionId, int], RangeRecords | None] = {}
        self._last: dict[tuple[str, RegionId], tuple[RangeRecords | None, Region, int]] = {}
        self._installing: set[tuple[str, RegionId]] = set()
        self.counts = Counter[str]()
        """Each replica counts."""

    def after_step(self, node: StoreNode, store: Store) -> None:
        """Check the replicas that a step has handled. Errors: Violation."""
        for region_id in store.handled:
            peer = store.awake.get(region_id)
            if peer is None:
                continue
            self._is_on |= peer.range_records is not None
            if peer.install is not None:
                self._installing.add((node.name, region_id))
            elif self._is_on and peer.region.peers and peer.applied_index:
                self._follow(node, peer)

    def _follow(self, node: StoreNode, peer: Peer) -> None:
        records, region, key = peer.range_records, peer.region, (node.name, peer.region.id)
        before, was, index = self._last.get(key, (None, region, 0))
        if index == peer.applied_index and before is records:
            return
        self._last[key] = records, region, peer.applied_index
        known = self._at_index.setdefault((region.id, peer.applied_index), records)
        if known is not records and _listed(known) != _listed(records):
            raise Violation(
                f"{node.name} region {region.id}: its range records at index {peer.applied_index} "
                f"are {_listed(records)}, "
                f"and those of another replica {_listed(known)}"
            )
        if records is not before or region is not was:
            self._check_stored(node, peer)
        if key in self._installing:
            self._installing.remove(key)
            self.counts["snapshots with range records"] += records is not None
        elif region.epoch.version > was.epoch.version and (before or records):
            is_split = region.start_key > was.start_key or b"" < region.end_key < (was.end_key or b"\xff")
            self.counts["splits with range records" if is_split else "merges with range records"] += 1
        elif before is not None and before.tombstones and not (records or NO_RANGE_RECORDS).tombstones:
            self.counts["collections of tombstones"] += 1

    def _check_stored(self, node: StoreNode, replica: Replica) -> None:
        region, records = replica.region, _listed(replica.range_records)
        if (stored := _listed(load_range_records(node.disk.engine, region.id))) != records:
            raise Violation(f"{node.name} region {region.id}: its range records are {records}, but {stored} on disk")
        low, high = rounded(region.start_key, region.end_key)
        for record in records:
            if not low <= record.start < record.end <= high:
                raise Violation(f"{node.name}: one of its range records lies outside {region}: {record}")

    def compare(self) -> None:
        """Check all replicas, also those that hibernate. Pre: the cluster has converged. Errors: Violation."""
        known: dict[RegionId, list[RangeRecord]] = {}
        for node in self._cluster.stores:
            for replica in node.store.peers.values() if node.store is not None else ():
                self._check_stored(node, replica)
                if known.setdefault(replica.region.id, _listed(replica.range_records)) != _listed(
                    replica.range_records
                ):
                    raise Violation(f"replicas of region {replica.region.id} differ in their range records")

    def left(self, locks_only: bool) -> str:
        """A range record that some replica has, in words; empty if there is none."""
        for node in self._cluster.stores:
            for replica in node.store.peers.values() if node.store is not None else ():
                for record in (
                    (replica.range_records or NO_RANGE_RECORDS).locks()
                    if locks_only
                    else _listed(replica.range_records)
                ):
                    return f"{node.name} region {replica.region.id}: {record}"
        return ""


def _listed(records: RangeRecords | None) -> list[RangeRecord]:
    return (records or NO_RANGE_RECORDS).all()
