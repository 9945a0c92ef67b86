"""PD places replicas by the sizes of disks, and moves them off one that fills."""

from collections import deque

import pytest
from bench.placement.fake_cluster import UNLIMITED, FakeCluster

from flaredb.model.cluster import NO_SPLITS, SpaceState
from flaredb.model.limits import MIB
from flaredb.pd.cluster.schedule_messages import GetStoreStatus, SetStoreWeight
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.pd.schedule import space
from flaredb.pd.schedule.checkers import check_region
from flaredb.pd.schedule.filters import LEADER_TARGET, lasting_refusal, refusal
from flaredb.pd.schedule.operator import Kind
from flaredb.pd.schedule.space import region_weight
from tests.pd.rig import Rig

REGIONS, REGION_MIB = 24, 50
GIB = 1024 * MIB


class Disks(FakeCluster):
    """Stores 1, 2 ... on the disks named. A replica's space returns 20 s after it has left."""

    def __init__(self, sizes_mib, disks=None, zones="", *, is_old=False):
        stores = range(1, len(sizes_mib) + 1)
        super().__init__(
            ScheduleConfig(store_limit=UNLIMITED, max_merge_region_size=0),
            replication=ReplicationConfig(location_labels=("zone",) if zones else ()),
            split_keys=tuple(b"%02d" % number for number in range(1, REGIONS)),
            initial_stores=len(stores),
        )
        self.sizes_mib, self.disk_of = dict(enumerate(sizes_mib, 1)), dict(zip(stores, disks or stores, strict=True))
        self.foreign_mib, self.is_old = {}, is_old
        self.used_mib = {store_id: deque([0], 20) for store_id in stores}
        self.least_free_mib = dict(self.sizes_mib)
        for store_id in stores:
            self.add_store(store_id, [("zone", zones[store_id - 1])] if zones else ())
        self.start_regions([REGION_MIB] * REGIONS)
        self.settle()

    def report_store(self, fake):
        self.used_mib[fake.id].append(self.sizes()[fake.id])
        disk = self.disk_of[fake.id]
        taken_mib = sum(max(self.used_mib[other]) for other, its_disk in self.disk_of.items() if its_disk == disk)
        free_mib = max(self.sizes_mib[fake.id] - taken_mib - self.foreign_mib.get(disk, 0), 0)
        self.least_free_mib[fake.id] = min(self.least_free_mib[fake.id], free_mib)
        fake.fields = {
            "capacity_bytes": self.sizes_mib[fake.id] * MIB,
            "available_bytes": free_mib * MIB,
            "used_size_bytes": max(self.used_mib[fake.id]) * MIB,
        }
        if not self.is_old:
            fake.fields |= {"reserve_bytes": 50 * MIB, "is_full": free_mib < 50, "disk_id": disk}
        super().report_store(fake)

    def settle(self):
        assert any(self.quiet_for(25_000) for _ in range(8)), "replicas keep moving"

    def counts(self):
        return [len(self.peers_on(store_id)) for store_id in self.stores]

    def leave_free(self, store_id, free_mib):
        """Let another program take the rest of the store's disk."""
        self.foreign_mib[self.disk_of[store_id]] = self.stores[store_id].fields["available_bytes"] // MIB - free_mib

    def state(self, store_id):
        return self.ask(GetStoreStatus(store_id))[0].space


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("sizes_mib", "disks", "is_old", "shares"),
    [
        ((2_000, 4_000, 4_000, 4_000, 4_000), None, False, (8, 16, 16, 16, 16)),
        ((2_000, 4_000, 4_000, 4_000, 4_000), None, True, (8, 16, 16, 16, 16)),
        ((4_000,) * 5, (1, 1, 2, 3, 4), False, (9, 9, 18, 18, 18)),
        ((4_000,) * 4, (1, 1, 1, 1), False, (18,) * 4),
    ],
    ids=["sizes", "stores of 0.3", "a shared disk", "one disk for all"],
)
def test_stores_fill_in_proportion(sizes_mib, disks, is_old, shares):
    assert Disks(sizes_mib, disks, is_old=is_old).counts() == pytest.approx(shares, abs=1)


def test_equal_disks_have_equal_shares_however_full_they_are():
    rig = Rig(())
    for store_id in (1, 2, 3):
        rig.store(store_id, capacity_bytes=(100 + store_id) * GIB, available_bytes=30 * store_id * GIB)
    assert [region_weight(rig.view, store_id) for store_id in (1, 2, 3)] == [1, 1, 1]


def test_a_store_that_does_not_name_its_disk_ends_the_division_of_shared_ones():
    rig = Rig(())
    for store_id, disk_id in ((1, 7), (2, 7), (3, 0)):
        rig.store(store_id, capacity_bytes=GIB, available_bytes=GIB, disk_id=disk_id)
    assert [region_weight(rig.view, store_id) for store_id in (1, 2, 3)] == [1, 1, 1]


@pytest.mark.thorough
def test_a_weight_takes_the_place_of_the_disks_size():
    cluster = Disks((4_000, 4_000, 4_000, 4_000, 8_000))
    cluster.ask(SetStoreWeight(5, 1.0, 0.5))
    cluster.settle()
    assert cluster.counts() == pytest.approx((16, 16, 16, 16, 8), abs=1)


@pytest.mark.thorough
@pytest.mark.parametrize("is_old", [False, True])
def test_as_many_replicas_leave_as_must_and_they_return_only_after_a_while(is_old, monkeypatch):
    monkeypatch.setattr(space, "CALM_MS", 120_000)
    cluster = Disks((2_000,) * 4, is_old=is_old)
    cluster.leave_free(1, 350)
    assert cluster.quiet_for(15_000)
    assert cluster.state(1) is SpaceState.LOW
    cluster.foreign_mib[1] += 150
    cluster.run(3_000)
    assert cluster.state(1) is SpaceState.MOVING
    cluster.settle()
    assert (cluster.counts()[0], cluster.state(1)) == (14, SpaceState.ENOUGH)
    cluster.foreign_mib.clear()
    assert cluster.quiet_for(30_000)
    cluster.run_until(lambda: cluster.counts()[0] > 14, 120_000)


@pytest.mark.thorough
def test_replicas_leave_a_disk_that_fills_slowly_before_it_is_full():
    cluster = Disks((2_000,) * 4)
    cluster.leave_free(1, 400)
    while cluster.peers_on(1):
        assert cluster.least_free_mib[1] >= 50
        cluster.foreign_mib[1] += 8
        cluster.run(1_000)


@pytest.mark.thorough
def test_stores_on_one_disk_lose_replicas_together_and_give_each_other_none():
    cluster = Disks((4_000,) * 6, (1, 1, 2, 3, 4, 5))
    before = cluster.counts()
    cluster.leave_free(1, 500)
    cluster.settle()
    left = sum(before[:2]) - sum(cluster.counts()[:2])
    assert 6 <= left <= 8
    assert cluster.core.scheduling.controller.events["move-off-full-disk", "create"] == left


@pytest.mark.thorough
def test_a_store_on_the_same_disk_is_no_relief_even_if_it_reports_more_room():
    cluster = Disks((4_000,) * 4, (1, 1, 2, 3), zones="aabc")
    cluster.sizes_mib[2] += 1_000
    cluster.leave_free(1, 100)
    cluster.run(5_000)
    assert cluster.state(1) is SpaceState.BLOCKED
    assert ("move-off-full-disk", "create") not in cluster.core.scheduling.controller.events


@pytest.mark.thorough
def test_a_store_is_not_filled_beyond_its_mark_by_the_replicas_of_another():
    cluster = Disks((2_000,) * 4)
    for store_id in (2, 3, 4):
        cluster.leave_free(store_id, 520)
    cluster.run(2_000)
    cluster.leave_free(1, 0)
    cluster.settle()
    assert cluster.counts() == [12, 20, 20, 20]
    assert min(cluster.least_free_mib[store_id] for store_id in (2, 3, 4)) >= 400
    assert cluster.state(1) is SpaceState.BLOCKED


@pytest.mark.thorough
def test_replicas_stay_in_their_zone():
    cluster = Disks((2_000,) * 5, zones="aabbc")
    cluster.leave_free(1, 0)
    cluster.leave_free(5, 0)
    cluster.foreign_mib[1] = 2_000
    cluster.settle()
    assert cluster.counts() == [0, 24, 12, 12, 24]
    assert cluster.state(5) is SpaceState.BLOCKED
    assert "cannot be moved" in cluster.core.scheduling.why.store(cluster.core.stores.get(5))


def test_a_large_disk_with_few_regions_and_many_free_bytes_keeps_its_replicas():
    cluster = Disks((1_000_000,) * 4)
    cluster.leave_free(1, 50_000)
    assert cluster.quiet_for(15_000)
    assert cluster.state(1) is SpaceState.ENOUGH


def test_the_reserve_and_the_size_of_the_region_count():
    rig = Rig()
    small, large = rig.region(1, (1, 2, 3), size_mib=1), rig.region(2, (1, 2, 3), size_mib=20)
    store = rig.store(4, capacity_bytes=100 * MIB, available_bytes=50 * MIB, reserve_bytes=30 * MIB)
    assert not lasting_refusal(rig.view, small, store)
    assert "too little room" in lasting_refusal(rig.view, large, store)
    store.stats.available_bytes = 39 * MIB
    assert "reserve" in lasting_refusal(rig.view, small, store)


def test_a_full_store_gets_no_leaders_and_loses_a_replica_that_has_fallen_behind():
    rig = Rig()
    record = rig.region(1, (1, 2, 3), pending=(3,), down=(3,))
    store = rig.store(3, capacity_bytes=GIB, available_bytes=MIB, reserve_bytes=50 * MIB, is_full=True)
    assert refusal(LEADER_TARGET, rig.view, store) == "its disk is full"
    assert space.review_disks(rig.view)
    assert check_region(rig.view, record).operator.brief == "move peer: store 3 to 4"


def _disk(rig, store_id, free_mib, **more):
    rig.store(store_id, capacity_bytes=4 * GIB, available_bytes=free_mib * MIB, reserve_bytes=200 * MIB, **more)


@pytest.mark.parametrize(("next_free_mib", "leaves"), [(850, False), (550, True)], ids=["freed", "taken by others"])
def test_free_space_that_is_older_than_the_used_size_sends_no_replica_away(next_free_mib, leaves):
    """The marks are at 819 and 614 MiB. Three of six replicas of 100 MiB must leave."""
    rig = Rig()

    def must_leave_after(free_mib, used_mib):
        _disk(rig, 1, free_mib, used_size_bytes=used_mib * MIB)
        rig.scheduling.on_store(rig.stores.get(1).stats)
        rig.view.start_step(rig.view.now_ms)
        space.review_disks(rig.view)
        return space.must_leave(rig.view, 1)

    for region_id in range(1, 7):
        rig.region(region_id, [1, 2, 3], size_mib=100)
    assert must_leave_after(550, 600)
    for region_id in range(1, 4):
        rig.region(region_id, [4, 2, 3], size_mib=100)
    assert not must_leave_after(550, 600)
    assert not must_leave_after(550, 300)
    assert must_leave_after(next_free_mib, 300) == leaves


def test_a_store_gets_no_region_whose_snapshot_does_not_fit():
    rig = Rig()
    _disk(rig, 4, 3_000)
    refusals = [
        lasting_refusal(rig.view, rig.region(number, [1, 2, 3], size_mib=size_mib), rig.stores.get(4))
        for number, size_mib in enumerate((1_300, 1_500), 1)
    ]
    assert refusals == ["", "its disk has too little room for this region"]


@pytest.mark.parametrize(
    ("peers", "pending", "free_mib", "more", "splits"),
    [
        ([1, 2], (), 2_000, {}, True),
        ([1, 2], (), 3_500, {}, False),
        ([1, 2], (), 830, {}, False),
        ([1, 2, 3], (), 2_000, {}, False),
        ([1, 2, 3], (3,), 2_000, {}, True),
        ([1, 2, 3], (3,), 3_500, {}, False),
        ([1, 2, 3], (3,), 230, {}, False),
        ([1, 2, 3], (3,), 2_000, {"receiving_snap_count": 1}, False),
    ],
)
def test_a_region_is_halved_if_only_a_smaller_one_fits_where_it_must_go(peers, pending, free_mib, more, splits):
    rig = Rig(stores=(1, 2, 3))
    _disk(rig, 3, free_mib, **more)
    record = rig.region(1, peers, size_mib=1_500, keys=1_000, pending=pending)

    def is_split():
        finding = check_region(rig.view, record)
        return finding is not None and finding.operator is not None and Kind.SPLIT in finding.operator.kind

    assert is_split() == splits
    rig.store(1, split_size_bytes=NO_SPLITS)
    assert not is_split()


class Receiving(Disks):
    """A replica takes its room twice while it is on its way."""

    def report_store(self, fake):
        peers = ((made, made.region.peer_on(fake.id)) for made in self.peers_on(fake.id))
        coming_mib = sum(made.size_mib for made, peer in peers if peer.id in made.catches_up_at)
        disk = self.disk_of[fake.id]
        self.foreign_mib[disk] = self.foreign_mib.get(disk, 0) + coming_mib
        super().report_store(fake)
        self.foreign_mib[disk] -= coming_mib


@pytest.mark.thorough
def test_the_temporary_space_of_moves_sends_no_replica_away():
    cluster = Receiving((2_000,) * 3)
    cluster.copy_ms = 5_000
    cluster.sizes_mib[4], cluster.disk_of[4], cluster.foreign_mib[4] = 2_000, 4, 1_390
    cluster.used_mib[4], cluster.least_free_mib[4] = deque([0], 20), 2_000
    cluster.add_store(4)
    cluster.settle()
    assert cluster.least_free_mib[4] < 0.75 * 400
    assert not cluster.core.scheduling.view.disks.relieved_ms
    assert cluster.counts()[3] == 4
