"""Writers that offer more than the links carry: those of all stores, or only the leader's."""

import pytest

from flaredb.model.commands import PUT, Request, Write
from flaredb.model.limits import KIB
from flaredb.model.outcomes import Cause
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.options import SimOptions, split_keys
from flaredb.sim.system.network import LinkSpeed, Weather
from flaredb.sim.world import MS, SECOND, World
from flaredb.store.health.report import health_of
from flaredb.store.replication import incoming

pytestmark = pytest.mark.thorough

FAST, SLOW, SHARED, CRIPPLED = (LinkSpeed(mbit * 125_000) for mbit in (1_000, 10, 5, 2))


class Writers:
    """They write to the regions that one store leads at first, wherever these are led later."""

    def __init__(self, speed, regions=1, balances=False, replicas=3, seed=1, trip_ms=0):
        schedule = ScheduleConfig(halt_scheduling=not balances, max_merge_region_size=0)
        pd = PdConfig(
            split_keys=split_keys(regions),
            initial_stores=replicas,
            schedule=schedule,
            replication=ReplicationConfig(max_replicas=replicas),
        )
        options = SimOptions(seed, stores=replicas, replicas=replicas, regions=regions, pd=pd, links=speed)
        if trip_ms:
            options.weather = Weather(trip_ms * MS // 2, trip_ms * MS // 2 + MS)
        self.world = World(seed, options.events_max, None)
        self.cluster = SimCluster(self.world, options)
        self.cluster.start()
        self.world.run_until(60 * SECOND, self.cluster.is_formed)
        self.run(1)
        self.first = max(self.cluster.stores, key=lambda node: node.store.led_count)
        self.regions = [key for key, replica in self.first.store.peers.items() if replica.is_leader]
        self.is_on = True

    def run(self, seconds, until=lambda: False):
        self.world.run_until(self.world.now_us + seconds * SECOND, until)

    def limit(self, node, speed, spared=None):
        """Give the links from a store to the other stores this speed."""
        for other in self.cluster.stores:
            if other is not spared:
                self.cluster.network.speeds[node.name, other.name] = speed

    def terms(self):
        return [replica.term for replica in self.first.store.peers.values()]

    def start(self, count, size_bytes, region_id=None):
        """Returns a list that gets (answer, seconds) of each request."""
        results = []
        for number in range(count):
            self._write(region_id or self.regions[number % len(self.regions)], bytes(size_bytes), results)
        return results

    def _write(self, region_id, value, results):
        store = max((node.store for node in self.cluster.stores), key=lambda each: each.peers[region_id].is_leader)
        replica, began_us = store.peers[region_id], self.world.now_us

        def done(answer):
            assert answer is None or answer.cause is not Cause.UNDETERMINED_RESULT
            results.append((answer, (self.world.now_us - began_us) / SECOND))
            self.world.at(self.world.now_us + 300 * MS, lambda: self.is_on and self._write(region_id, value, results))

        write = Write([(PUT, 0, replica.region.start_key + b"!%d" % len(value), value)], len(value))
        request = Request(None, write, region_id, replica.region.epoch.version, replica.meta.id, store.store_id)
        self.cluster.call_store("o0", request, done, 60_000)


@pytest.mark.parametrize("regions", [1, pytest.param(24, marks=pytest.mark.thorough)])
def test_links_that_are_all_slow_stay_full_and_keep_their_leaders(regions):
    writers = Writers(SLOW, regions)
    terms, large, small = writers.terms(), writers.start(24, 512 * KIB), writers.start(1, 10)
    writers.run(8)
    assert sum(answer is None for answer, _ in large) * 512 * KIB > 0.8 * 8 * SLOW.bytes_per_s
    assert any(answer and answer.cause is Cause.SERVER_IS_BUSY and answer.estimated_wait_ms for answer, _ in large)
    writers.is_on = False
    writers.run(5)
    assert not writers.first.store.waiting_requests
    assert max(seconds for _, seconds in large) < 5
    assert all(answer is None and seconds < 2.5 for answer, seconds in small)
    assert writers.terms() == terms


def test_a_load_that_slow_links_carry_within_the_default_timeout_is_not_refused():
    writers = Writers(SLOW)
    large = writers.start(9, 512 * KIB)
    writers.run(8)
    assert {answer for answer, _ in large} == {None}


def test_a_burst_on_fast_links_is_not_refused_and_fills_them():
    writers = Writers(FAST)
    writers.is_on = False
    large = writers.start(24, 512 * KIB)
    writers.run(1)
    assert [answer for answer, _ in large] == [None] * 24
    assert large[-1][1] < 1.3 * 24 * 512 * KIB / FAST.bytes_per_s


def test_a_leader_with_crippled_links_does_not_wait_for_its_log():
    writers = Writers(FAST)
    writers.limit(writers.first, CRIPPLED)
    writers.is_on = False
    large = writers.start(8, 512 * KIB)
    writers.run(3)
    assert not writers.first.store.led_count
    assert len(large) == 8
    assert not writers.first.store.speed.has_slow_disk
    assert health_of(writers.first.store).is_slow


def test_followers_that_ignore_probes_get_no_leaders(monkeypatch):
    monkeypatch.setitem(incoming.HANDLERS, incoming.ProbeHop, lambda *_: None)  # as before 0.7
    writers = Writers(FAST)
    writers.limit(writers.first, CRIPPLED)
    writers.start(8, 512 * KIB)
    writers.run(4)
    assert writers.first.store.led_count


def test_leaders_of_lasting_writes_return_only_when_the_links_are_repaired():
    writers = Writers(FAST, 12, balances=True)
    store = writers.first.store
    writers.limit(writers.first, CRIPPLED)
    writers.start(2, 256 * KIB)
    writers.run(5)
    for speed in (CRIPPLED, SHARED):
        writers.limit(writers.first, speed)
        writers.run(30, lambda: store.led_count)
        assert not store.led_count
        assert health_of(store).is_slow is (speed is CRIPPLED)
    writers.limit(writers.first, FAST)
    writers.run(40, lambda: store.led_count)
    assert store.led_count
    assert not store.speed.own.is_slow


@pytest.mark.parametrize(("count", "kib"), [(1, 20), (8, 20), (1, 200), (3, 400), (1, 1500)])
def test_uploads_leave_another_region_half_of_the_link(count, kib):
    writers = Writers(SLOW, 4)
    uploads = writers.start(2, 7000 * KIB, writers.regions[0])
    writers.run(2)
    rows = writers.start(count, kib * KIB, writers.regions[1])
    writers.run(10)
    assert {answer for answer, _ in rows} == {None}
    assert max(seconds for _, seconds in rows) < 0.3 + 2.2 * count * kib * KIB / SLOW.bytes_per_s
    assert any(answer is None for answer, _ in uploads)


@pytest.mark.parametrize(("mbit", "trip_ms", "kib"), [(25, 2, 512), (4.7, 2, 512), (1.4, 100, 128), (0.45, 300, 32)])
def test_leaders_leave_supported_links_that_limit_them_without_an_alarm(mbit, trip_ms, kib):
    """Two links may share 10 Mbit/s. The lower rates are what a loss of 1% leaves to TCP."""
    writers = Writers(FAST, trip_ms=trip_ms)
    writers.limit(writers.first, LinkSpeed(int(mbit * 125_000)))
    store = writers.first.store
    writers.start(8, kib * KIB)
    writers.run(15, lambda: not store.led_count)
    assert not store.led_count
    writers.is_on = False
    writers.run(20, lambda: health_of(store).is_slow)
    assert (store.led_count, health_of(store).has_slow_links, health_of(store).is_slow) == (0, True, False)


def test_slower_links_that_carry_their_load_keep_their_leaders():
    writers = Writers(FAST)
    writers.limit(writers.first, SHARED)
    terms = writers.terms()
    writers.start(4, 20 * KIB)
    writers.run(10)
    assert writers.terms() == terms


@pytest.mark.parametrize("number", range(4))
def test_leaders_of_five_replicas_leave_a_crippled_zone_at_once(number):
    writers = Writers(FAST, replicas=5, seed=number)
    others = [node for node in writers.cluster.stores if node is not writers.first]
    neighbour = others.pop(number)
    writers.limit(writers.first, CRIPPLED, neighbour)
    writers.limit(neighbour, CRIPPLED, writers.first)
    writers.start(4, 256 * KIB)
    writers.run(3, lambda: neighbour.store.led_count)
    assert any(node.store.led_count for node in others)
