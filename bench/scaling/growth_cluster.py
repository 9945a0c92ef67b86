"""The cluster of ``bench growth``."""

from __future__ import annotations

from bench.harness.flare_cluster import FlareCluster


class GrowingCluster(FlareCluster):
    """Has the conditions that end the phases."""

    def is_caught_up(self) -> bool:
        """True if no leader reports a replica that lags or is silent."""
        return not any(region.pending or region.down for region in self.pd.regions())

    def replicas(self) -> list[int]:
        """Of each store, as PD knows."""
        return [store.regions for store in self.pd.stores()]

    def is_even(self) -> bool:
        """True if nothing moves, and the store with the least data lacks at most a tenth of the mean, or what whole
        regions cannot even out, and leads half of its share.
        """
        stores = self.pd.stores()
        sizes, leaders = [store.region_mib for store in stores], [store.leaders for store in stores]
        if min(leaders) < sum(leaders) // (2 * len(self.children)):
            return False
        mean, largest = sum(sizes) / len(self.children), max(region.size_mib for region in self.pd.regions())
        is_shared = len(sizes) == len(self.children) and min(sizes) >= mean - max(mean / 10, 1.25 * largest)
        return is_shared and not self.pd.operators("region")

    def __str__(self) -> str:
        leaders = [store.leaders for store in self.pd.stores()]
        return f"{len(self.pd.regions())} regions, replicas {self.replicas()}, leaders {leaders}, {super().__str__()}"
