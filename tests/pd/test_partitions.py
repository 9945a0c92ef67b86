"""Stores that reach PD but not their peers are replaced, and get no replicas meanwhile."""

from dataclasses import replace

import pytest

from flaredb.model.cluster import DownPeer, StoreHealth
from flaredb.pd.cluster.schedule_messages import SetScheduleConfig, Why
from flaredb.pd.schedule.checkers import check_region
from flaredb.pd.schedule.partitions import CONFIRM_MS
from tests.pd.rig import Rig
from tests.pd.test_survival import Watched, layout

DOWN_MS = 1_800_000


def report(rig, unheard, after_ms=0, silent=()):
    """``unheard``: the stores that each one misses."""
    rig.at(now_ms := rig.view.now_ms + after_ms)
    for store in (each for each in rig.stores if each.meta.id not in silent):
        health = StoreHealth(unheard_stores=unheard.get(store.meta.id, ()))
        store.heard_at_ms, store.stats = now_ms, replace(store.stats, health=health, region_count=1)
    rig.view.partitions.review(list(rig.stores), now_ms, DOWN_MS)


@pytest.mark.parametrize(
    "unheard", [{1: (3,), 2: (3,), 3: (1, 2)}, {3: (1, 2)}, {1: (3,), 2: (3,)}], ids=["both ways", "in", "out"]
)
def test_a_cut_off_store_is_replaced_as_late_as_a_dead_one(unheard):
    rig = Rig()
    record = rig.region(1, (1, 2, 3))
    rig.region(2, (3, 1, 2))
    for after_ms in 0, DOWN_MS - 1:
        report(rig, unheard, after_ms)
    assert list(rig.view.partitions.cut_off) == [3]
    assert "on store 3 does not respond" in rig.scheduling.why.region(record)
    report(rig, unheard, 1)
    assert check_region(rig.view, record).operator.change == "move peer: store 3 to 4"
    assert not check_region(rig.view, rig.regions.by_id(2)), "its leader is the one that is cut off"
    report(rig, {})
    assert not check_region(rig.view, record)
    assert not rig.view.partitions.cut_off


@pytest.mark.parametrize(("silent", "is_replaced"), [((), True), ((1,), False), ((3,), False)])
def test_an_old_report_of_a_down_replica_counts_only_while_both_stores_confirm_it(silent, is_replaced):
    rig = Rig()
    record = rig.region(1, (1, 2, 3))
    record.down_peers = (DownPeer(record.region.peer_on(3), DOWN_MS // 1000),)
    report(rig, {1: (3,)})
    assert not check_region(rig.view, record)
    report(rig, {1: (3,)}, CONFIRM_MS, silent)
    assert bool(check_region(rig.view, record)) == is_replaced


class Partitioned(Watched):
    """The stores in ``cut`` reach only PD and each other. As real ones, stores miss only those in their regions."""

    cut = frozenset()

    def _alive(self, peer, made):
        return peer.store_id not in self.cut and super()._alive(peer, made)

    def _catch_up(self, made):
        if not any(made.region.peer(each).store_id in self.cut for each in made.catches_up_at):
            super()._catch_up(made)

    def _known_to(self, at):
        regions = self.peers_on(at)
        return [made for made in regions if at not in self.cut or made.region.peer_on(at).id not in made.catches_up_at]

    def _region_count(self, store_id):
        return len(self._known_to(store_id))

    def report_store(self, fake):
        partners = {peer.store_id for made in self._known_to(fake.id) for peer in made.region.peers}
        unheard = (at for at in sorted(partners) if (at in self.cut) != (fake.id in self.cut))
        fake.fields["health"] = StoreHealth(unheard_stores=tuple(unheard))
        super().report_store(fake)


def partitioned(zones, sizes):
    cluster = Partitioned(layout(zones, sizes), regions=1)
    cluster.ask(SetScheduleConfig((("max-store-down-time", "30s"),)))
    cluster.needed["zone"], cluster.cut = 0, {at for at in cluster.stores if at // 10 == 3}
    assert cluster.peers_on(31)
    return cluster


@pytest.mark.thorough
@pytest.mark.parametrize("zones", ["----", "abca"])
def test_a_cut_off_machine_is_replaced_although_its_empty_stores_seem_the_best_places(zones):
    cluster = partitioned(zones, (1, 1, 4, 1))
    cluster.settle(3, cluster.cut)
    assert cluster.peers_on(41)
    assert "cut off" in cluster.ask(Why(store_id=34))
    if "c" in zones:
        cluster.cut = ()
        cluster.run_until(lambda: not cluster.peers_on(41) or not cluster.peers_on(11))


@pytest.mark.thorough
def test_one_of_three_machines_is_awaited():
    cluster = partitioned("---", (2, 2, 1))
    assert cluster.quiet_for(60_000)
    assert "cut off from the leader, but no store can" in cluster.ask(Why(region_id=cluster.first.region.id))
