"""Splits by load, moves and merges with the real cores of stores and PD. Only the CPU times are a model."""

from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from flaredb.model.commands import Request, Scan
from flaredb.model.cpu_load import PERIOD_MS, CpuLoad
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.pd_member.config import GroupConfig
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.options import SimOptions
from flaredb.sim.workloads.workload import ClientKind, SimClient
from flaredb.sim.world import MS, SECOND, World
from flaredb.store.config import StoreConfig
from flaredb.store.messages import RequestsReceived

ROUND_MS = 100
SCANS_PER_CORE = 10
"""In a round."""


class Loaded:
    """One region on four stores with a core each, and default intervals. Clients scan as fast as the busiest store
    answers."""

    def __init__(self, seed, pd_members=1):
        pd = PdConfig(initial_stores=4, schedule=ScheduleConfig(split_merge_interval_ms=20_000))
        store = StoreConfig().changed(raft_base_tick_interval_ms=200)
        options = SimOptions(seed, 4, 3, 1, store=store, pd=pd, pd_members=pd_members, store_heartbeat_ms=10_000)
        options = replace(options, step_delay_us=5_000, pd_group=GroupConfig(tick_ms=500, election_ms=2_000))
        self.world = World(seed, options.events_max, None)
        self.cluster = SimCluster(self.world, options)
        self.cluster.start()
        self.world.run_until(60 * SECOND, self.cluster.is_formed)
        self.client = SimClient(self.cluster, "o0", ClientKind.ONCE)
        self.rng = Random(seed)
        self.rounds = self.answered = 0
        self.scans = Counter()

    def leaders(self):
        stores = [node for node in self.cluster.stores if node.store is not None]
        found = [(node, peer) for node in stores for peer in node.store.peers.values() if peer.is_leader]
        return sorted(found, key=lambda each: each[1].region.start_key)

    def run(self, seconds, key_of=None, until=lambda: False):
        """Returns the scans a second."""
        before = self.answered
        for _ in range(seconds * 1000 // ROUND_MS):
            if key_of is not None:
                self.send(key_of)
            self.rounds += 1
            if self.rounds % (PERIOD_MS // ROUND_MS) == 0:
                self.measure()
                self.client.write(self.any_key(), b"%d" % self.rounds, lambda: None)
            self.world.run_until(self.world.now_us + ROUND_MS * MS)
            if until():
                break
        return (self.answered - before) / seconds

    def any_key(self):
        return b"%05d" % self.rng.randrange(20_000)

    def send(self, key_of):
        leaders, batches = self.leaders(), {}
        while all(len(batch) < SCANS_PER_CORE for batch in batches.values()):
            key = key_of()
            node, peer = next((each for each in leaders if each[1].region.contains(key)), (None, None))
            if node is None:
                break
            region, scan = peer.region, Scan(0, key, b"", 256)
            request = Request((self, 0), scan, region.id, region.epoch.version, peer.meta.id, node.store_id)
            batches.setdefault(node, []).append(request)
        for node, batch in batches.items():
            node.submit(RequestsReceived(batch))  # behind gRPC, which would take most of the test's time
            self.scans[node] += len(batch)

    def answer(self, _slot, result):
        self.answered += isinstance(result, list)

    def flush(self):
        pass

    def measure(self):
        for node in self.cluster.stores:
            load = self.scans.pop(node, 0) / SCANS_PER_CORE * ROUND_MS / PERIOD_MS
            if node.store is not None:
                node.store.load.end_period(CpuLoad(load, 4 - load, load, node.store_id))

    def leading_stores(self):
        return {node for node, _ in self.leaders()}


@pytest.fixture(autouse=True)
def short_memory(monkeypatch):
    monkeypatch.setattr("flaredb.pd.cluster.region_loads.KEPT_MS", 60_000)
    monkeypatch.setattr("flaredb.server.store.cpu_meter.CpuMeter.start", lambda *_: None)


@pytest.mark.thorough
def test_a_full_core_is_relieved_within_30_s_and_the_regions_merge_long_after_the_load():
    loaded = Loaded(1)
    loaded.run(11)  # PD can plan only with stores that have reported a measured load once
    alone = loaded.run(10, loaded.any_key)
    loaded.run(20, loaded.any_key, until=lambda: len(loaded.leading_stores()) == 4)
    assert len(loaded.leading_stores()) == 4
    assert loaded.run(5, loaded.any_key) > 2 * alone
    loaded.run(70, loaded.any_key)
    loaded.run(40)
    assert len(loaded.leading_stores()) == 4
    loaded.run(90, until=lambda: [peer.region.end_key for _, peer in loaded.leaders()] == [b""])
    assert len(loaded.leaders()) == 1
    loaded.cluster.history.check()


@pytest.mark.nightly
def test_lasting_load_spreads_over_the_stores_and_then_stays_there():
    loaded = Loaded(2)
    alone = loaded.run(10, loaded.any_key)
    loaded.run(200, loaded.any_key)
    assert len(loaded.leading_stores()) == 4
    placed = [(peer.region.start_key, peer.term) for _, peer in loaded.leaders()]
    assert loaded.run(90, loaded.any_key) > 2.5 * alone
    assert [(peer.region.start_key, peer.term) for _, peer in loaded.leaders()] == placed
    loaded.run(200)
    assert len(loaded.leaders()) == 1
    loaded.cluster.history.check()


@pytest.mark.thorough
def test_a_new_leader_of_pd_goes_on_after_a_split():
    loaded = Loaded(5, pd_members=3)
    loaded.run(30, loaded.any_key, until=lambda: len(loaded.leaders()) > 1)
    for node in loaded.cluster.pd.nodes:
        node.die("all", "the test ends it")
        node.start()
    loaded.run(60, loaded.any_key, until=lambda: len(loaded.leading_stores()) > 1)
    assert len(loaded.leading_stores()) > 1
    loaded.run(150)
    assert len(loaded.leaders()) == 1


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["one key", "appends"])
def test_load_that_no_key_divides_stays_in_one_region(kind):
    loaded = Loaded(6)
    before = [(peer.region, peer.term) for _, peer in loaded.leaders()]
    loaded.run(45, lambda: b"k" if kind == "one key" else b"%09d" % (loaded.rounds * 10 + loaded.rng.randrange(10)))
    assert [(peer.region, peer.term) for _, peer in loaded.leaders()] == before
