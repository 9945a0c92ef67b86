"""Writers that offer more than the links carry: those of all stores, or only the leader's."""

import pytest

from flaredb.model.commands import PUT, Request, Write
from flaredb.model.errors import RegionError, ServerIsBusy, UndeterminedResult
from flaredb.model.limits import KIB
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.links import LinkSpeed
from flaredb.sim.options import SimOptions, split_keys
from flaredb.sim.world import MS, SECOND, World
from flaredb.store.replication import incoming

FAST, SLOW, CRIPPLED = (LinkSpeed(mbit * 125_000) for mbit in (1_000, 10, 2))


class Writers:
    """They write to the regions that one store leads at first, wherever these are led later."""

    def __init__(self, speed, regions=1, balances=False):
        schedule = ScheduleConfig(halt_scheduling=not balances, max_merge_region_size=0)
        pd = PdConfig(split_keys=split_keys(regions), initial_stores=3, schedule=schedule)
        options = SimOptions(1, regions=regions, pd=pd, links=speed)
        self.world = World(1, options.events_max, None)
        self.cluster = SimCluster(self.world, options)
        self.cluster.start()
        self.world.run_until(60 * SECOND, self.cluster.is_formed)
        self.run(1)
        self.first = max(self.cluster.stores, key=lambda node: node.store.led_count)
        self.regions = [key for key, replica in self.first.store.peers.items() if replica.is_leader]
        self.is_on = True

    def run(self, seconds, until=lambda: False):
        self.world.run_until(self.world.now_us + seconds * SECOND, until)

    def terms(self):
        return [replica.term for replica in self.first.store.peers.values()]

    def start(self, count, size_bytes):
        """Returns a list that gets (answer, seconds) of each request."""
        results = []
        for number in range(count):
            self._write(self.regions[number % len(self.regions)], bytes(size_bytes), results)
        return results

    def _write(self, region_id, value, results):
        store = max((node.store for node in self.cluster.stores), key=lambda each: each.peers[region_id].is_leader)
        replica, began_us = store.peers[region_id], self.world.now_us

        def done(answer):
            assert answer is None or isinstance(answer, RegionError)
            assert not isinstance(answer, UndeterminedResult)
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
    assert any(isinstance(answer, ServerIsBusy) and answer.estimated_wait_ms for answer, _ in large)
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
    writers.first.links.speed, writers.is_on = CRIPPLED, False
    large = writers.start(8, 512 * KIB)
    writers.run(3)
    assert not writers.first.store.led_count
    assert len(large) == 8
    assert not writers.first.store.speed.has_slow_disk


def test_followers_that_ignore_probes_get_no_leaders(monkeypatch):
    monkeypatch.setattr(incoming, "take_probe", lambda *_: False)  # as before 0.7
    writers = Writers(FAST)
    writers.first.links.speed = CRIPPLED
    writers.start(8, 512 * KIB)
    writers.run(4)
    assert writers.first.store.led_count


@pytest.mark.thorough
def test_leaders_return_only_when_the_links_are_repaired():
    writers = Writers(FAST, 12, balances=True)
    store = writers.first.store
    writers.first.links.speed = CRIPPLED
    writers.start(2, 512 * KIB)
    writers.run(3)
    writers.is_on = False
    writers.run(45, lambda: store.led_count)
    assert not store.led_count
    writers.first.links.speed = FAST
    writers.run(40, lambda: store.led_count)
    assert store.led_count
    assert not store.speed.own.is_slow
