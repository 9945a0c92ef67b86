"""Tells when reads by lease may be stale because clock rates differ by more than leases allow.

A leader detects that by the heartbeats of other stores (store/reads/clock_watch.py), which takes some of them. Until it
does, and as long after that as the last lease can be valid, stale reads are not violations. Checks of a whole run that
rest on such reads, as of serializability, sums and database watches, are left out then (``missed_us``).
"""

from typing import TYPE_CHECKING

from flaredb.model.limits import CLOCK_RATE_PERCENT
from flaredb.sim.world import MS

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster
    from flaredb.sim.machines.store_node import StoreNode
    from flaredb.store.store import Store

RATIO_MAX = (100 + CLOCK_RATE_PERCENT) / (100 - CLOCK_RATE_PERCENT)


class Drift:
    """Compares the true rates of all clocks, which the stores cannot know."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        options = cluster.options
        self._is_possible = (
            options.store.raftstore.reads_by_lease and options.clock_drift_max > CLOCK_RATE_PERCENT / 100
        )
        self._grace_us = int(options.store.raftstore.lease_ms * MS / max(1 - options.clock_drift_max, 0.1))
        self._until_us = -1
        self.missed_us = 0
        """When a store last used leases although another store's clock was too fast."""

    def check(self, node: StoreNode, store: Store) -> None:
        """Check the clocks before and after a step of a store."""
        if self._is_possible and store.lease_clock.is_trusted and self._is_slow(node, store):
            self.missed_us = self._cluster.world.now_us
            self._until_us = self.missed_us + self._grace_us

    def _is_slow(self, node: StoreNode, store: Store) -> bool:
        """True if a lease of this store may depend on a promise of a store with a clock that is too fast."""
        bound = node.clock.rate * RATIO_MAX
        fast = {other.store_id for other in self._cluster.stores if other.clock.rate > bound}
        if not fast:
            return False
        partners = {meta.store_id for peer in store.peers.values() for meta in peer.region.peers}
        return any(not store.liveness.is_silent(store_id) for store_id in fast & partners)

    def taints(self, invoked_us: int) -> bool:
        """True if a read that began at ``invoked_us`` and ends now may be stale."""
        return invoked_us <= self._until_us
