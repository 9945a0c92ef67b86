"""The routine work of docs/operations.md on a healthy cluster, through the HTTP and gRPC services that commands use."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from flaredb.rpc.admin import StoreAdmin
from flaredb.sim.machines.server import ServerProcess
from flaredb.sim.system.process import Process
from flaredb.sim.world import SECOND, Violation
from flaredb.status.gather import gather
from flaredb.status.pd_answers import Region
from flaredb.status.pd_http import Pd, PdRefused
from flaredb.status.store_pages import ask_store, status_addresses
from flaredb.status.verdict import judge
from flaredb.status.why import explain
from flaredb.txn.rows import encode_key
from flaredb.wire.admin import CompareReplicas

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

PATIENCE_SECONDS = 90
STORE_PAGES = ("/ready", "/metrics", "/slow", "/clients", "/contention", "/lock-holders")
PD_PAGES = ("/ready", "/metrics", "/metrics/targets")


class Maintenance(Process):
    """An administrator's shell. Its methods run inside ``loop.entered()``, and raise Violation."""

    def __init__(self, cluster: SimCluster, wait: Callable[[int], None]) -> None:
        """``wait`` runs the world for so many microseconds."""
        super().__init__(cluster.network, "status")
        self._cluster, self._wait, self._rng = cluster, wait, self.world.rng("maintenance")
        self.stopped: list[ServerProcess] = []
        """The servers that it has told to stop."""
        self.task = self._rng.choice((self._rolling_restart, self._drain, self._split_and_merge, self._monitoring))

    def trouble(self) -> str:
        """What ``flaredb status`` says if it fails; empty if the cluster is healthy."""
        try:
            verdict = judge(gather(Pd(self._cluster.pd.leader_address())))
        except PdRefused as refusal:  # as while PD's leadership returns to the leader-zones
            return str(refusal)
        self.world.trace("all", "status", verdict.sentence)
        return verdict.sentence if verdict.level else ""

    def _any_member(self) -> Pd:
        return Pd(self._rng.choice(self._cluster.pd.addresses))

    def _until(self, what: str, is_done: Callable[[], Any]) -> None:
        limit_us = self.world.now_us + PATIENCE_SECONDS * SECOND
        while not is_done():
            if self.world.now_us > limit_us:
                raise Violation(f"{what} takes more than {PATIENCE_SECONDS} s. {self.trouble()}")
            self._wait(SECOND // 2)
            self.loop.now_us = self.world.now_us

    def _rolling_restart(self) -> None:
        members = self._cluster.pd.nodes
        for node in (*(members if len(members) > 1 else ()), *self._cluster.stores):
            self.stopped.append(node)
            self._until(f"the stop of {node.name}", node.terminate().done)
            self._until(f"the return of {node.name}", lambda: self.stopped[-1].is_up and not self.trouble())

    def _drain(self) -> None:
        """Replace the first store by a new one, which is in the same zone."""
        cluster, pd = self._cluster, self._any_member()
        cluster.add_store()
        old, new = cluster.stores[0], cluster.stores[-1]
        self._until("the start of a store", lambda: new.store and new.store.is_started and not self.trouble())
        self.stopped.append(old)
        pd.delete(f"/store/{old.store_id}")
        explain(pd, f"/why/store/{old.store_id}")
        self._until("a drain", lambda: all(store.id != old.store_id for store in pd.stores()))
        cluster.retire(old)
        pd.delete("/stores/remove-tombstone")

    def _split_and_merge(self) -> None:
        pd, key = self._any_member(), encode_key(b"k%03d/" % self._rng.randrange(1_000))
        count, left = len(pd.regions()), pd.region_of(key).start_key
        pd.post("/regions/split", {"split_keys": [key.hex()]})
        self._until("a split", lambda: len(pd.regions()) > count and not pd.operators() and not self.trouble())
        source, target = pd.regions_between(left, b"", 2)
        order = {"name": "merge-region", "source_region_id": source.id, "target_region_id": target.id}

        def is_accepted() -> bool:
            """A follower of a healthy cluster can lag for a moment."""
            try:
                pd.post("/operators", order)
            except PdRefused as refusal:
                if "lag or do not vote" not in str(refusal):
                    raise
                return False
            return True

        self._until("the order of a merge", is_accepted)
        self._until("a merge", lambda: len(pd.regions()) == count)

    def _monitoring(self) -> None:
        """Read what Prometheus, probes and ``flaredb top`` read, and compare replicas as ``flaredb ctl check`` does."""
        pd = self._any_member()
        pages = [(store, path) for store in status_addresses(pd.stores(), pd.hosts).values() for path in STORE_PAGES]
        for address, path in pages + [(member, path) for member in self._cluster.pd.addresses for path in PD_PAGES]:
            if not (page := ask_store(address, path)).answered:
                raise Violation(f"{address}{path} fails on a healthy cluster: {page.why}")
        for region in pd.regions():
            explain(pd, f"/why/region/{region.id}")
            if (result := self._compare_at_leader(pd, region)) != "equal":
                raise Violation(f"the sound replicas of region {region.id} count as {result}")

    def _compare_at_leader(self, pd: Pd, region: Region, attempts: int = 3) -> Any:
        """PD can move a leader meanwhile, and ``flaredb ctl check`` then asks again too."""
        comparison = self.loop.create_task(_compare(pd.store(region.leader_store_id).address, region.id))
        self._until("a comparison of replicas", comparison.done)
        if attempts == 1 or "is not led here" not in str(comparison.exception()):
            return comparison.result()
        self._until("the report of a new leader", lambda: not _has_same_leader(pd, region))
        return self._compare_at_leader(pd, pd.region_of(region.start_key), attempts - 1)


def _has_same_leader(pd: Pd, region: Region) -> bool:
    return pd.region_of(region.start_key).leader_store_id == region.leader_store_id


async def _compare(address: str, region_id: int) -> Any:
    async with StoreAdmin(address) as admin:
        return await admin.transfer(CompareReplicas(region_id))
