"""The promise of store/health/slow_links.py, on drawn links, layouts and loads."""

from random import Random

import pytest

from flaredb.model.commands import PUT, Request, Write
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.schedule_messages import SplitRegions
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.options import SimOptions, split_keys
from flaredb.sim.system.network import LinkSpeed, Weather
from flaredb.sim.world import MS, SECOND, World
from flaredb.store.health.report import health_of
from flaredb.store.replication import incoming

pytestmark = pytest.mark.thorough

MBIT = 125_000


class Case:
    """One store has slow links. Loads are shares of what one of them carries, and do not wait for their answers."""

    def __init__(self, seed, **fixed):
        rng = self.rng = Random(seed)
        drawn = {
            "mbit": rng.choice((0.5, 1, 2, 5)),
            "downlink": rng.choice((1, 1.5, 100)),
            "regions": rng.choice((3, 6, 12)),
            "replicas": rng.choice((3, 3, 5)),
            "trip_ms": rng.choice((1, 20, 100)),
            "has_zones": rng.random() < 0.6,
        }
        vars(self).update(drawn | fixed)
        schedule = ScheduleConfig(leader_zones=("a",) if self.has_zones else (), max_merge_region_size=0)
        replication = ReplicationConfig(max_replicas=self.replicas)
        keys = split_keys(self.regions)
        pd = PdConfig(split_keys=keys, initial_stores=self.replicas, schedule=schedule, replication=replication)
        options = SimOptions(seed, stores=self.replicas, replicas=self.replicas, regions=self.regions, pd=pd)
        options.zones, options.check_every = self.replicas * self.has_zones, 100_000
        options.weather = Weather(self.trip_ms * MS // 2, self.trip_ms * MS // 2 + MS)
        self.world = World(seed, options.events_max, None)
        self.cluster = SimCluster(self.world, options)
        self.cluster.start()
        self.world.run_until(60 * SECOND, self.cluster.is_formed)
        self.run(20)
        self.slow = max(self.cluster.stores, key=lambda node: node.store.led_count)
        self.led = self.slow.store.led_count
        self.own, self.other = (
            [each.region.start_key + b"!" for each in self.slow.store.peers.values() if each.is_leader is is_own]
            for is_own in (True, False)
        )
        self.limit(self.mbit)

    def limit(self, mbit):
        for other in self.cluster.stores:
            self.cluster.network.speeds[self.slow.name, other.name] = LinkSpeed(int(mbit * MBIT))
            self.cluster.network.speeds[other.name, self.slow.name] = LinkSpeed(int(mbit * MBIT * self.downlink))

    def run(self, seconds, until=lambda: False):
        """True if the condition came true in time."""
        for _ in range(4 * seconds):
            self.world.run_until(self.world.now_us + SECOND // 4)
            if until():
                return True
        return False

    def write(self, share, keys):
        """Begin a load. Returns the function that ends it."""
        pause_ms, keys = self.rng.choice((250, 500)), self.rng.sample(keys, min(len(keys), self.rng.choice((1, 3))))
        value = bytes(int(share * self.mbit * MBIT * pause_ms / 1_000))

        def write():
            if keys:
                self._put(self.rng.choice(keys), value)
                self.world.after(pause_ms * MS, write)

        write()
        return keys.clear

    def _put(self, key, value):
        for store in filter(None, (node.store for node in self.cluster.stores)):
            region = store.region_map.find(key)
            if region and (replica := store.peers[region.id]).is_leader:
                write = Write([(PUT, 0, key, value)], len(value))
                request = Request(None, write, region.id, region.epoch.version, replica.meta.id, store.store_id)
                self.cluster.call_store("o0", request, lambda _: None, 60_000)

    def overload(self, share):
        """Begin a load, and wait until the leaders have left."""
        end = self.write(share, self.own)
        assert self.run(40, lambda: not self.slow.store.led_count), "the leaders stay"
        return end

    def stays_away(self, seconds):
        store = self.slow.store
        return not self.run(seconds, lambda: store.led_count or not health_of(store).has_slow_links)

    def has_caught_up(self):
        """But for a second of a light load."""
        own = self.slow.store.peers
        others = (each for node in self.cluster.stores for each in node.store.peers.values())
        return all(each.applied_index - own[each.region.id].applied_index <= 4 for each in others)

    def returns(self):
        """Without zones, PD is content with one leader less."""
        assert self.run(120, self.has_caught_up)
        wanted = self.led if self.has_zones else max(self.led - 1, 1)
        return self.run(60, lambda: self.slow.store.led_count >= wanted)


@pytest.fixture
def draw():
    cases = []
    yield lambda seed, **fixed: cases.append(Case(seed, **fixed)) or cases[-1]
    for case in cases:
        case.world.close()


@pytest.mark.parametrize("seed", range(4))
def test_leaders_stay_away_during_an_overload_and_return_beside_a_light_load(draw, seed):
    case = draw(seed)
    case.write(case.rng.uniform(0.01, 0.45), case.own)
    end = case.overload(case.rng.uniform(1.2, 1.5))
    assert case.stays_away(35)
    end()
    assert case.returns()
    assert not case.run(15, lambda: health_of(case.slow.store).has_slow_links)


def test_writes_with_short_pauses_count_as_lasting(draw):
    case = draw(0, mbit=1, downlink=100, regions=3, replicas=3)
    end = case.overload(2)
    for _ in range(3):
        end()
        assert case.stays_away(case.rng.randrange(10, 20))
        end = case.write(2, case.own)
        assert case.stays_away(4)


def test_leaders_return_after_each_of_many_imports(draw):
    case = draw(0, mbit=0.5, downlink=100, regions=3, replicas=3, has_zones=True)
    for _ in range(4):
        case.overload(3)()
        assert case.returns()
        case.run(15)


def test_writes_to_the_keys_of_other_leaders_do_not_count(draw):
    case = draw(1, mbit=1, downlink=100, regions=6, has_zones=False)
    case.write(3, case.other)
    case.overload(2)()
    assert case.run(40, lambda: not health_of(case.slow.store).has_slow_links)


def test_writes_count_that_a_slow_downlink_hides(draw):
    case = draw(2, mbit=10, downlink=0.3, regions=3, replicas=3, has_zones=True)
    case.own = case.own[:1]
    end = case.overload(1.3)
    assert case.stays_away(40)
    end()
    case.downlink = 100
    case.limit(case.mbit)
    assert case.returns()


def test_writes_count_after_their_region_has_split(draw):
    case = draw(3, mbit=1, regions=3, replicas=3, has_zones=True)
    case.own = case.own[:1]
    case.overload(2)()
    (key,) = case.own
    region_id = case.slow.store.region_map.find(key).id
    case.cluster.pd.call("admin", SplitRegions((key + b"!",)), lambda _: None, 5_000)
    assert case.run(10, lambda: case.slow.store.region_map.find(key).id != region_id)
    case.write(2, case.own)
    assert case.stays_away(40)


def test_a_restart_costs_one_more_visit(draw):
    case = draw(4, mbit=1, downlink=100, regions=3, replicas=3, has_zones=True)
    end = case.overload(2)
    case.slow.die("synced", "killed")
    assert case.run(60, lambda: case.slow.store and case.slow.store.led_count)
    assert case.run(20, lambda: not case.slow.store.led_count)
    assert case.stays_away(40)
    end()
    assert case.returns()


@pytest.mark.parametrize(("mbit", "share"), [(8, 2), (1_000, 20)])
def test_leaders_return_to_links_that_have_become_fast_enough(draw, mbit, share):
    case = draw(5, mbit=1, downlink=100, regions=3, replicas=3, trip_ms=1, has_zones=True)
    case.overload(share)
    case.limit(mbit)
    assert case.returns()


def test_leaders_do_not_return_to_links_that_deliver_no_probe(draw):
    case = draw(6, mbit=1, regions=3, replicas=3, has_zones=True)
    case.overload(2)()
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(incoming.HANDLERS, incoming.ProbeHop, lambda *_: None)
        assert case.stays_away(40)
    assert case.returns()
