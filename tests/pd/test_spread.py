"""Stores that join a loaded cluster take their share of the load, and then nothing moves."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from flaredb.model.cpu_load import CpuLoad, Cut, RegionLoad
from flaredb.pd.schedule.forecast import Forecast
from flaredb.pd.schedule.schedulers.relieve_stores import relieve
from tests.pd.fake_cluster import cluster_with
from tests.pd.order_entry import OrderEntry

KEYS = 10**6


def key(number):
    return b"%06d" % number


class Loaded:
    """Clients use all keys alike, as fast as the busiest store allows. A write costs a follower half as much."""

    def __init__(self, write_share):
        self.cluster = cluster_with(3, [800])
        self.write_share, self.rng, self.rate = write_share, Random(1), 0.0

    def run(self, seconds):
        for _ in range(seconds // 5):
            self.measure()
            self.cluster.run(5_000)

    def measure(self):
        work, led = Counter(), {store_id: [] for store_id in self.cluster.stores}
        for made in self.cluster.regions.values():
            low, high = int(made.region.start_key or 0), int(made.region.end_key or KEYS)
            led[made.leader.store_id].append((high - low, low, made.region))
            for peer in made.region.peers:
                work[peer.store_id] += (high - low) / KEYS * (1 if peer == made.leader else self.write_share / 2)
        self.rate = 1 / max(work.values())
        for store_id, store in self.cluster.stores.items():
            load = min(1.0, work[store_id] * self.rate * self.rng.uniform(0.97, 1.03))
            regions = [self.region_load(load, *each) for each in sorted(led[store_id], reverse=True)]
            regions = tuple(region for region in regions if region.load >= 0.05)
            store.fields["cpu"] = CpuLoad(load, 4 - load, load, store_id, regions)

    def region_load(self, store_load, keys, low, region):
        load = keys / KEYS * self.rate
        eighths = range(1, 8) if store_load >= 0.8 and load >= store_load / 4 else ()
        cuts = tuple(Cut(key(low + keys * at // 8), at / 8, 1 - at / 8) for at in eighths)
        return RegionLoad(region.id, region.epoch.version, load, self.write_share, cuts, keys_per_s=load * 10_000)

    def share_of_even_spread(self):
        return self.rate * (1 + self.write_share) / len(self.cluster.stores)


QUICK = {(4, 0.0), (5, 1.0), (6, 0.5)}


@pytest.mark.parametrize(
    ("stores", "write_share"),
    [
        pytest.param(stores, share, marks=() if (stores, share) in QUICK else pytest.mark.thorough)
        for stores in (4, 5, 6, 9, 12)
        for share in (0.0, 0.5, 1.0)
    ],
)
def test_added_stores_take_load_and_then_nothing_moves(stores, write_share):
    loaded = Loaded(write_share)
    loaded.run(60)
    for store_id in range(4, stores + 1):
        loaded.cluster.add_store(store_id)
    orders = None
    for _ in range(10):
        loaded.run(75)
        if orders == (orders := len(loaded.cluster.order_log)):
            break
    else:
        pytest.fail("it does not come to rest")
    assert loaded.share_of_even_spread() >= 0.85
    assert len(loaded.cluster.regions) <= 2 * stores


def test_the_search_does_not_grow_with_the_number_of_stores(monkeypatch):
    estimates = Counter()
    after = Forecast.after
    monkeypatch.setattr(Forecast, "after", lambda self, *more: estimates.update([len(self.cpus)]) or after(self, *more))
    for stores in (12, 48):
        cluster = cluster_with(stores, [100] * 4 * stores)
        cluster.core.scheduling.schedulers.remove("balance-hot-region-scheduler")
        cluster.run(1_000)
        for store_id, store in cluster.stores.items():
            led = [made.region for made in cluster.regions.values() if made.leader.store_id == store_id]
            load = 1.0 if store_id % 2 else 0.5
            regions = tuple(RegionLoad(region.id, region.epoch.version, 0.6, 1.0) for region in led)
            store.fields["cpu"] = CpuLoad(load, 4 - load, load, store_id, regions)
        cluster.run(13_000)
        relieve(cluster.core.scheduling.view)
    assert 0 < estimates[48] <= 2 * estimates[12] <= 400


@pytest.mark.thorough
@pytest.mark.parametrize(("has_tenants", "gain_min"), [(True, 1.6), (False, 1.5)])
def test_an_application_grows_with_the_stores(has_tenants, gain_min):
    """With plain tables, the split on three stores lowers throughput and is undone."""
    application = OrderEntry(2, has_tenants=has_tenants)
    three = max(application.run(15), application.run(60), application.run(30))
    for store_id in (4, 5, 6):
        application.cluster.add_store(store_id)
    application.run(120)
    assert application.run(45) >= gain_min * three
    assert not has_tenants or all(len(bound) <= len(b"w00/") for bound in application.bounds)
