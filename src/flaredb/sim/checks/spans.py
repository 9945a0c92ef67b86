"""Checks of the range locks and range tombstones of all replicas, and counts of what has happened to them.

See docs/design/txn.md#ranges.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.sim.world import Violation
from flaredb.store.replicas.peer import Peer, Replica
from flaredb.store.store import Store
from flaredb.store.txn.spans import load_spans
from flaredb.txn.spans import NO_SPANS, Span, Spans, rounded

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster
    from flaredb.sim.machines.store_node import StoreNode


class SpanChecks:
    """At one index of its log all replicas of a region have the same spans: inside it, in memory as on disk."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._is_on = False
        """A replica has had spans. Until then the checks cost next to nothing."""
        self._at_index: dict[tuple[RegionId, int], Spans | None] = {}
        self._last: dict[tuple[str, RegionId], tuple[Spans | None, Region, int]] = {}
        self._installing: set[tuple[str, RegionId]] = set()
        self.counts = Counter[str]()
        """Each replica counts."""

    def after_step(self, node: StoreNode, store: Store) -> None:
        """Check the replicas that a step has handled. Errors: Violation."""
        for region_id in store.handled:
            peer = store.awake.get(region_id)
            if peer is None:
                continue
            self._is_on |= peer.spans is not None
            if peer.install is not None:
                self._installing.add((node.name, region_id))
            elif self._is_on and peer.region.peers and peer.applied_index:
                self._follow(node, peer)

    def _follow(self, node: StoreNode, peer: Peer) -> None:
        spans, region, key = peer.spans, peer.region, (node.name, peer.region.id)
        before, was, index = self._last.get(key, (None, region, 0))
        if index == peer.applied_index and before is spans:
            return
        self._last[key] = spans, region, peer.applied_index
        known = self._at_index.setdefault((region.id, peer.applied_index), spans)
        if known is not spans and _listed(known) != _listed(spans):
            raise Violation(
                f"{node.name} region {region.id}: its spans at index {peer.applied_index} are {_listed(spans)}, "
                f"and those of another replica {_listed(known)}"
            )
        if spans is not before or region is not was:
            self._check_stored(node, peer)
        if key in self._installing:
            self._installing.remove(key)
            self.counts["snapshots with spans"] += spans is not None
        elif region.epoch.version > was.epoch.version and (before or spans):
            is_split = region.start_key > was.start_key or b"" < region.end_key < (was.end_key or b"\xff")
            self.counts["splits with spans" if is_split else "merges with spans"] += 1
        elif before is not None and before.tombstones and not (spans or NO_SPANS).tombstones:
            self.counts["collections of tombstones"] += 1

    def _check_stored(self, node: StoreNode, replica: Replica) -> None:
        region, spans = replica.region, _listed(replica.spans)
        if (stored := _listed(load_spans(node.disk.engine, region.id))) != spans:
            raise Violation(f"{node.name} region {region.id}: its spans are {spans}, but {stored} on disk")
        low, high = rounded(region.start_key, region.end_key)
        for span in spans:
            if not low <= span.start < span.end <= high:
                raise Violation(f"{node.name}: one of its spans lies outside {region}: {span}")

    def compare(self) -> None:
        """Check all replicas, also those that hibernate. Pre: the cluster has converged. Errors: Violation."""
        known: dict[RegionId, list[Span]] = {}
        for node in self._cluster.stores:
            for replica in node.store.peers.values() if node.store is not None else ():
                self._check_stored(node, replica)
                if known.setdefault(replica.region.id, _listed(replica.spans)) != _listed(replica.spans):
                    raise Violation(f"replicas of region {replica.region.id} differ in their spans")

    def left(self, locks_only: bool) -> str:
        """A span that some replica has, in words; empty if there is none."""
        for node in self._cluster.stores:
            for replica in node.store.peers.values() if node.store is not None else ():
                for span in (replica.spans or NO_SPANS).locks() if locks_only else _listed(replica.spans):
                    return f"{node.name} region {replica.region.id}: {span}"
        return ""


def _listed(spans: Spans | None) -> list[Span]:
    return (spans or NO_SPANS).all()
