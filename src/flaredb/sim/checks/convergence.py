"""Checks after the faults: the cluster must converge, serve requests, and have lost nothing.

Converged means: PD's regions cover the key space without overlap. Each has one leader that all its replicas follow, all
replicas have applied the same entries and hold the same rows, and no store has a replica that PD does not know. Then
every key is read, and one key of each region is written. The results are checked together with the whole history, which
shows lost writes.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING
from zlib import crc32

from flaredb.engine.base import CF_EXPIRY
from flaredb.model.commands import DATA_CFS
from flaredb.model.errors import ConfigError
from flaredb.model.layout import validate_layout
from flaredb.model.region import PeerRole, Region
from flaredb.sim.checks.history import Outcome
from flaredb.sim.workloads.expiring import ExpiringClient
from flaredb.sim.workloads.workload import SimClient
from flaredb.sim.world import SECOND, Violation
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.invariants import check_store
from flaredb.store.replicas.peer import Peer

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster
    from flaredb.sim.machines.store_node import StoreNode

POLL_EVERY_US = SECOND // 5
READERS = 8
WATCH_SECONDS = 30
EXPIRY_SECONDS = 60


class Convergence:
    """Waits until a healed cluster has converged, and checks it."""

    def __init__(self, cluster: SimCluster) -> None:
        self.cluster = cluster
        self.world = cluster.world

    def run(self) -> None:
        """Run all checks. Errors: Violation if one fails, or if the cluster does not converge in time."""
        limit_us = self.world.now_us + self.cluster.options.heal_seconds * SECOND
        self._await_convergence(limit_us)
        self._serve(limit_us)
        if self.cluster.expiry.of_key:
            self._await_expiry()
        self._await_convergence(limit_us + 10 * SECOND)
        self._compare_rows()
        self.cluster.range_records.compare()
        self._await_watchers()

    def _await_convergence(self, limit_us: int) -> None:
        while problem := self.problem():
            if self.world.now_us >= limit_us:
                raise Violation(f"not healed within {self.cluster.options.heal_seconds} s: {problem}")
            self.world.run_until(self.world.now_us + POLL_EVERY_US)

    def _await_watchers(self) -> None:
        """Wait until every watcher has seen the last value of each key that it knows."""
        limit_us = self.world.now_us + WATCH_SECONDS * SECOND
        while problem := self._missing_event():
            if self.world.now_us >= limit_us:
                raise Violation(f"an event is missing after {WATCH_SECONDS} s: {problem}")
            self.world.run_until(self.world.now_us + POLL_EVERY_US)

    def _missing_event(self) -> str:
        """A difference between a watcher and the rows as they are now: a write whose client gave up may still come."""
        if not self.cluster.watchers:
            return ""
        rows: dict[bytes, bytes] = {}
        for node in self.cluster.stores:
            rows.update(node.disk.engine.scan(DATA_CFS[0], b"", None))
        return next(filter(None, (watcher.missing(rows) for watcher in self.cluster.watchers)), "")

    def _await_expiry(self) -> None:
        """Wait until no store has a row that expires, then read every key that could have one."""
        limit_us = self.world.now_us + EXPIRY_SECONDS * SECOND
        while problem := self._expiring_row():
            if self.world.now_us >= limit_us:
                if self.cluster.wall_clocks.used_error_ms > EXPIRY_SECONDS * 1000:
                    break  # clocks without a majority keep values longer, by their difference (docs/design/pd.md)
                raise Violation(f"a row that expires is still there after {EXPIRY_SECONDS} s: {problem}")
            self.world.run_until(self.world.now_us + POLL_EVERY_US)
        waiting = list(self.cluster.expiry.of_key)
        reader = ExpiringClient(self.cluster, "e-end")
        for key in list(waiting):
            reader.read(key, partial(waiting.remove, key))
        self.world.run_until(limit_us + 10 * SECOND, lambda: not waiting)

    def _expiring_row(self) -> str:
        """A row with an expiry, in words; empty if there is none."""
        for node in self.cluster.stores:
            engine = node.disk.engine
            for key, _ in engine.scan(CF_EXPIRY, b"", None):
                if engine.get(DATA_CFS[0], key) is None:
                    raise Violation(f"{node.name} knows when {key!r} expires, but not its value")
                return f"{key!r} on {node.name}"
        return ""

    # ------------------------------------------------ convergence

    def problem(self) -> str:
        """The first thing that has not converged yet, in words; empty if there is none."""
        core = self.cluster.pd.core
        if core is None:
            return "PD is down"
        for node in self.cluster.stores:
            if node.store is None:
                return f"{node.name} is down"
            check_store(node.store)
        regions = [record.region for record in core.regions]
        try:
            validate_layout(regions, {node.store_id for node in self.cluster.stores})
        except ConfigError as error:
            return f"PD's regions: {error}"
        for region in regions:
            wrong = self._region_problem(region)
            if wrong:
                return f"region {region.id}: {wrong}"
        voters = min(self.cluster.options.replicas, len(self.cluster.stores))
        for region in regions:
            if [peer.role for peer in region.peers] != [PeerRole.VOTER] * voters:
                return f"region {region.id} should have {voters} voters and nobody else: {region.peers}"
        for operator in core.scheduling.controller:
            if operator.merges_into is not None:
                return f"region {operator.region_id} waits for the step '{operator.step}'"
        return self._orphans(regions)

    def _region_problem(self, region: Region) -> str:
        peers = []
        for meta in region.peers:
            peer = self._peer(region, meta.store_id)
            if peer is None:
                return f"no replica on store {meta.store_id}"
            if peer.region != region:
                return f"store {meta.store_id} has {peer.region}, PD has {region}"
            peers.append(peer)
        leaders = [peer for peer in peers if peer.is_leader]
        if len(leaders) != 1:
            return f"{len(leaders)} leaders"
        leader = leaders[0]
        followed = {peer.leader_id for peer in peers}
        if followed != {leader.meta.id}:
            return f"peer {leader.meta.id} leads, but {followed} are followed"
        last = leader.last_index
        applied = [peer.applied_index for peer in peers]
        if any(index != last for index in applied):
            return f"applied {applied} of {last}"
        if any(isinstance(peer, Peer) and peer.install is not None for peer in peers):
            return "a replica installs a snapshot"
        return ""

    def _peer(self, region: Region, store_id: int) -> Peer | Hibernated | None:
        for node in self.cluster.stores:
            if node.store_id == store_id and node.store is not None:
                return node.store.peers.get(region.id)
        return None

    def _orphans(self, regions: list[Region]) -> str:
        known = {(region.id, peer.store_id) for region in regions for peer in region.peers}
        for node in self.cluster.stores:
            assert node.store is not None
            for region_id in node.store.peers:
                if (region_id, node.store_id) not in known:
                    return f"{node.name} has a replica of region {region_id} that PD does not know"
            if files := node.disk.snapshot_files("*.snap"):
                return f"{node.name} keeps {len(files)} received snapshots"
            receiver = node.server._snapshots.receiver
            if receiver._coming_bytes and not receiver.count:
                return f"{node.name} reserves {receiver._coming_bytes} bytes for snapshots, and receives none"
        return ""

    def _compare_rows(self) -> None:
        core = self.cluster.pd.core
        assert core is not None
        for record in core.regions:
            region = record.region
            sums = {peer.store_id: self._checksum(region, peer.store_id) for peer in region.peers}
            if len(set(sums.values())) > 1:
                raise Violation(f"replicas of region {region.id} differ: checksums by store {sums}")
        for node in self.cluster.stores:
            self._check_no_strangers(node)

    def _check_no_strangers(self, node: StoreNode) -> None:
        """Check that every row of a store belongs to one of its regions."""
        assert node.store is not None
        regions = node.store.region_map.regions()
        for cf in DATA_CFS:
            for key, _ in node.disk.engine.scan(cf, b"", None):
                if not any(region.contains(key) for region in regions):
                    raise Violation(f"{node.name} holds the row {key!r}, which belongs to no region of it")

    def _checksum(self, region: Region, store_id: int) -> int:
        checksum = 0
        node = next(node for node in self.cluster.stores if node.store_id == store_id)
        for cf in DATA_CFS:
            for key, value in node.disk.engine.scan(cf, region.start_key, region.end_key or None):
                checksum = crc32(value, crc32(key, checksum))
        return checksum

    # ------------------------------------------------ service

    def _serve(self, limit_us: int) -> None:
        """Read every key that clients have used, and write one key of each region."""
        cluster = self.cluster
        keys = sorted({record.key for record in cluster.history.records})
        core = cluster.pd.core
        assert core is not None
        news = [record.region.start_key or b"a" for record in core.regions]
        news = list(dict.fromkeys(key + b"\0" if key in cluster.expiry.of_key else key for key in news))
        waiting = len(keys) + len(news)
        first = len(cluster.history.records)

        def done() -> None:
            nonlocal waiting
            waiting -= 1

        for number in range(READERS):
            client = SimClient(cluster, f"f{number}")
            self._chain(client, keys[number::READERS], news[number::READERS], done)
        self.world.run_until(limit_us + 10 * SECOND, lambda: waiting == 0)
        failed = [record for record in cluster.history.records[first:] if record.outcome is not Outcome.DONE]
        if failed:
            record = failed[0]
            raise Violation(f"{len(failed)} operations fail after healing, one of them on key {record.key!r}")

    def _chain(self, client: SimClient, keys: list[bytes], news: list[bytes], done: Callable[[], None]) -> None:
        """Run a client's operations one after the other."""

        def next_one() -> None:
            done()
            self._chain(client, keys, news, done)

        if keys:
            client.read(keys.pop(0), next_one)
        elif news:
            target = news.pop(0)
            client.write(target, b"%b:%b" % (client.name.encode(), target), next_one)
