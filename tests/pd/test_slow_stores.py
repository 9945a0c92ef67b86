"""What PD makes of stores that report a slow disk, and of operators that get nowhere."""

from dataclasses import replace

from flaredb.model.cluster import DownPeer, StoreHealth
from flaredb.pd.cluster.schedule_messages import OperatorStatus, TransferLeaderOp
from flaredb.pd.schedule import admin
from flaredb.pd.schedule.checkers import check_region
from flaredb.pd.schedule.filters import (
    BALANCE_TARGET,
    LEADER_SOURCE,
    LEADER_TARGET,
    REGION_SOURCE,
    REGION_TARGET,
    refusal,
)
from flaredb.server.pd.pages.facts import move_of
from flaredb.wire.pd_convert import stats_from_pb, stats_to_pb
from tests.pd.rig import NOW_MS, Rig

SLOW = StoreHealth(True, (7, 8), (3,))


def slow_down(store):
    store.stats = stats_from_pb(stats_to_pb(replace(store.stats, health=SLOW)))
    assert store.stats.health == SLOW


def transfer(rig):
    rig.region(1, (1, 2, 3))
    return admin.start(rig.view, rig.scheduling.scatterer, TransferLeaderOp(1, 2))


def test_a_slow_store_only_gives_unless_most_are_slow():
    rig = Rig()
    store = rig.stores.get(2)
    slow_down(store)
    assert all("slow" in refusal(filters, rig.view, store) for filters in (LEADER_TARGET, REGION_TARGET))
    assert not refusal(LEADER_SOURCE + REGION_SOURCE, rig.view, store)
    for other in rig.stores:
        slow_down(other)
    rig.view.start_step(rig.view.now_ms)
    assert not refusal(LEADER_TARGET + REGION_TARGET, rig.view, store)
    assert "slow" in refusal(BALANCE_TARGET, rig.view, store)


def test_a_transfer_ends_when_its_target_becomes_slow():
    rig = Rig()
    operator = transfer(rig)
    slow_down(rig.stores.get(2))
    rig.at(NOW_MS + 5_000)
    rig.scheduling.run()
    assert operator.status is not OperatorStatus.RUNNING
    assert "slow" in operator.reason


def test_status_learns_of_a_stalled_step_before_it_times_out():
    operator = transfer(Rig())
    late_ms = operator.deadline_ms() - 1_000
    assert move_of(operator.view(NOW_MS + 20_000)).stalled_s == 0
    assert move_of(operator.view(late_ms)).stalled_s == (late_ms - NOW_MS) // 1_000


def test_replicas_on_a_hanging_disk_are_replaced_as_late_as_those_of_a_dead_store():
    rig = Rig()
    record = rig.region(1, (1, 2, 3))

    def planned(down_s):
        record.down_peers = (DownPeer(record.region.peer_on(2), down_s),)
        finding = check_region(rig.view, record)
        return finding and finding.operator

    assert not planned(1_800)
    slow_down(rig.stores.get(2))
    assert not planned(1_799)
    assert planned(1_800).desc == "replace-down-replica"
