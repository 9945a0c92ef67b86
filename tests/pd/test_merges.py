"""When PD merges a region into a neighbour, and how the operator goes on."""

from dataclasses import replace
from typing import Any

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.model.bounds import bound_hash
from flaredb.model.cluster import StoreHealth, StoreProcess, StoreState
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.orders import MergeInto, SplitPolicy, TransferLeader
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.live_settings import LiveSettings
from flaredb.pd.cluster.messages import AskBatchSplit, PdError
from flaredb.pd.cluster.schedule_messages import MergeRegionOp, OperatorStatus
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.pd.cluster.state import CLUSTER_KEY, SCHEDULE_KEY, PdState
from flaredb.pd.schedule import admin
from flaredb.pd.schedule.builder import BuildError
from flaredb.pd.schedule.checkers import check_region
from flaredb.pd.schedule.merges import merge_operator
from flaredb.pd.schedule.operator import Operator, Priority
from flaredb.pd.schedule.splitter import split_operator
from flaredb.pd.schedule.steps import MergeRegion
from flaredb.wire.pd_states import ClusterRecord, ScheduleRecord
from tests.pd.helpers import cluster_of
from tests.pd.rig import MIB, NOW_MS, Rig

HOUR_MS = 3_600_000
ON = {"max_merge_region_size": 54}


def rig(**settings: Any) -> Rig:
    made = Rig(**{**ON, **settings})
    for store in made.stores:
        store.meta = replace(store.meta, process=StoreProcess(1, 1, "0.1.0"))
        store.stats = replace(store.stats, split_size_bytes=256 * MIB, split_keys=2_560_000)
    return made


def report(made: Rig, region_id: int, stores: Any = (1, 2, 3), **says: Any) -> Any:
    record = made.region(region_id, stores, **{"size_mib": 10, **says})
    made.scheduling.on_region(record.region.id)
    return record


def hear(made: Rig, now_ms: int) -> None:
    for store in made.stores:
        store.heard_at_ms = now_ms
    made.at(now_ms)


def planned(made: Rig, region_id: int) -> Operator | None:
    record = made.regions.by_id(RegionId(region_id))
    assert record is not None
    finding = check_region(made.view, record)
    return finding.operator if finding is not None else None


def test_a_small_region_is_merged_into_its_smaller_neighbour() -> None:
    made = rig()
    for region_id, size_mib in ((1, 60), (2, 10), (3, 59)):
        report(made, region_id, size_mib=size_mib)
    assert planned(made, 2) is None, "it may have been split just now"
    hear(made, NOW_MS + HOUR_MS)
    operator = planned(made, 2)
    assert operator is not None
    assert operator.merges_into == 3
    assert planned(made, 1) is None, "it is not small"


@pytest.mark.parametrize(
    ("settings", "says"),
    [
        ({"max_merge_region_size": 0}, {}),
        ({"merge_schedule_limit": 0}, {}),
        ({"max_merge_region_keys": 9}, {"keys": 10}),
        ({}, {"pending": [2]}),
        ({}, {"down": [2]}),
    ],
)
def test_a_region_is_not_merged(settings: dict[str, Any], says: dict[str, Any]) -> None:
    made = rig(**settings)
    report(made, 1, **says)
    report(made, 2, size_mib=100)
    hear(made, NOW_MS + HOUR_MS)
    assert planned(made, 1) is None


def two_small(size_mib=10, **says):
    made = rig()
    report(made, 1, size_mib=size_mib, **says)
    report(made, 2, size_mib=size_mib, **says)
    hear(made, NOW_MS + HOUR_MS)
    assert planned(made, 1) is not None
    return made


def merges(made):
    hear(made, made.view.now_ms)
    return [planned(made, region_id) is not None for region_id in (1, 2)]


@pytest.mark.parametrize(
    "says",
    [{"split_size_bytes": 39 * MIB}, {"split_keys": 399}, {"split_size_bytes": 0, "split_keys": 0}],
    ids=["by size", "by keys", "a store of 0.2"],
)
def test_nothing_is_merged_that_one_of_the_stores_might_split_again(says):
    made = two_small(keys=100)
    store = made.stores.get(StoreId(4))
    store.stats = replace(store.stats, **says)
    assert merges(made) == [False, False]


def test_a_bound_at_which_a_person_asks_for_a_split_is_spared_until_a_person_merges_there():
    made = two_small()
    made.scheduling.splitter.submit((b"000002",), 0, None, may_merge=True)
    assert merges(made) == [True, True]
    made.scheduling.splitter.submit((b"000002",), 0, None)
    assert merges(made) == [False, False]
    admin.start(made.view, made.scheduling.scatterer, MergeRegionOp(RegionId(1), RegionId(2)))
    assert b"000002" not in made.settings.kept_bounds


@pytest.mark.parametrize(("priority", "for_good"), [(None, True), (Priority.ADMIN, True), (Priority.BALANCE, False)])
def test_the_bound_of_a_split_that_is_not_by_size_or_load_is_spared(priority, for_good):
    made = two_small()
    if priority is not None:
        record = made.regions.by_id(RegionId(2))
        assert made.controller.add(split_operator(record, SplitPolicy.APPROXIMATE, priority=priority)) == ""
    made.scheduling.splitter.on_split_begun(RegionId(2), (bound_hash(b"000002"),))
    made.controller.cancel(RegionId(2), "it is done")
    assert merges(made) == [not for_good] * 2


def test_bounds_of_people_survive_a_power_cut():
    driver = cluster_of(3, split_keys=(b"m",))
    driver.now_ms += 60_000
    driver.ask(AskBatchSplit(driver.core.regions.by_key(b"a").region, 1, (bound_hash(b"c"),)))
    kept = driver.restart(power_cut=True).core.scheduling.view.settings.kept_bounds
    assert [key in kept for key in (b"c", b"d")] == [True, False]
    assert kept.is_initial(b"m")


def test_the_first_bounds_stay_until_a_size_of_merges_is_chosen():
    made = two_small()
    made.settings.kept_bounds.keep_initial([b"000002"])
    made.settings.change([("max-merge-region-size", 54)])
    assert merges(made) == [False, False]
    made.settings.change([("max-merge-region-size", 20)])
    assert merges(made) == [True, True]


@pytest.mark.parametrize(
    "rows",
    [
        {SCHEDULE_KEY: ScheduleRecord(is_complete=True)},
        {SCHEDULE_KEY: ScheduleRecord(), CLUSTER_KEY: ClusterRecord(1, 3, "")},
        {CLUSTER_KEY: ClusterRecord(1, 3, "")},
    ],
    ids=["of 0.2", "of 0.1", "rebuilt"],
)
def test_merges_stay_off_in_a_cluster_that_exists(rows):
    state = PdState(MemoryEngine())
    for key, record in rows.items():
        state.put(key, record)
    for _start in range(2):
        state.write_staged()
        assert LiveSettings(state, ScheduleConfig(), ReplicationConfig()).schedule.max_merge_region_size == 0


@pytest.mark.parametrize("size", [0, 54])
def test_a_new_cluster_keeps_the_setting_with_which_it_began(size):
    driver = cluster_of(3, schedule=ScheduleConfig(max_merge_region_size=size))
    assert driver.restart().core.scheduling.view.config.max_merge_region_size == size


def test_no_merge_begins_while_the_leaders_store_does_not_hear_a_replica():
    made = two_small()
    store = made.stores.get(StoreId(1))
    store.stats = replace(store.stats, health=StoreHealth(unheard_stores=(StoreId(3),)))
    assert merges(made) == [False, False]


def test_its_replicas_move_to_the_neighbours_stores_first() -> None:
    made = rig()
    source, target = report(made, 1, (1, 2, 3)), report(made, 2, (2, 3, 4), leader=4)
    operator = merge_operator(made.view, source, target, Priority.ADMIN)
    words = [str(step) for step in operator.steps]
    assert words[0].startswith("add learner")
    assert words[-1] == "merge into region 2"


def test_the_operator_succeeds_when_the_neighbour_has_the_range() -> None:
    made = rig()
    report(made, 1)
    target = report(made, 2)
    admin.start(made.view, made.scheduling.scatterer, MergeRegionOp(RegionId(1), RegionId(2)))
    (sent,) = made.controller.sends
    assert sent.order.step == MergeInto(target.region)
    assert made.view.is_busy(RegionId(2)), "its members stay meanwhile"
    whole = replace(target.region, start_key=b"000001", epoch=replace(target.region.epoch, version=3))
    change = made.regions.learn(whole, target.leader)
    assert change.removed == [1]
    made.scheduling.on_region(whole.id, change.removed)
    ended = made.controller.last_ended(RegionId(1))
    assert ended is not None
    assert ended.status is OperatorStatus.SUCCESS
    assert not made.view.is_busy(RegionId(2))


def test_the_target_gets_no_other_operator_of_the_same_priority() -> None:
    made = rig()
    source, target = report(made, 1), report(made, 2)
    assert made.controller.add(merge_operator(made.view, source, target, Priority.BALANCE)) == ""
    third = report(made, 3)
    assert "merged into it" in made.controller.refusal(merge_operator(made.view, target, third, Priority.BALANCE))
    assert "an operator is running" in made.controller.refusal(
        merge_operator(made.view, third, target, Priority.BALANCE)
    )


def test_the_operator_ends_when_the_neighbour_moves() -> None:
    made = rig()
    source, target = report(made, 1), report(made, 2)
    made.controller.add(merge_operator(made.view, source, target, Priority.BALANCE))
    report(made, 2, (2, 3, 4), conf_ver=4)
    made.controller.on_report(RegionId(1))
    ended = made.controller.last_ended(RegionId(1))
    assert ended is not None
    assert "not on the same stores" in ended.reason


def test_a_request_for_regions_that_do_not_adjoin_is_refused() -> None:
    made = rig()
    for region_id in (1, 2, 3):
        report(made, region_id)
    with pytest.raises(PdError, match="is not adjacent"):
        admin.start(made.view, made.scheduling.scatterer, MergeRegionOp(RegionId(1), RegionId(3)))


def test_the_leader_need_not_be_moved_by_pd() -> None:
    made = rig()
    source, target = report(made, 1, leader=1), report(made, 2, leader=3)
    operator = merge_operator(made.view, source, target, Priority.BALANCE)
    assert not any(isinstance(step.order(), TransferLeader) for step in operator.steps)


def test_no_merge_begins_while_a_store_of_the_regions_is_silent():
    made = rig()
    source, target = report(made, 1), report(made, 2)
    made.stores.get(StoreId(3)).heard_at_ms = NOW_MS - 30_000
    with pytest.raises(BuildError, match="store 3, which does not answer"):
        merge_operator(made.view, source, target, Priority.ADMIN)


def test_a_merge_lets_go_of_a_target_that_is_left_in_a_joint_state():
    made = two_small()
    source, target = (made.regions.by_id(RegionId(number)) for number in (1, 2))
    step = MergeRegion(RegionId(2), made.regions)
    assert step.problem(source) == ""
    first, *others = target.region.peers
    target.region = replace(target.region, peers=(replace(first, role=PeerRole.INCOMING_VOTER), *others))
    assert "changing its members" in step.problem(source)


def test_no_merge_copies_onto_a_leaving_store():
    made = rig(enable_replace_offline_replica=False)
    source, target = report(made, 1), report(made, 2, (1, 2, 4))
    made.stores.set_state(made.stores.get(4), StoreState.OFFLINE)
    hear(made, NOW_MS + HOUR_MS)
    assert planned(made, 1) is None
    assert planned(made, 2).merges_into == 1
    with pytest.raises(BuildError, match="store 4, which is being removed"):
        merge_operator(made.view, source, target, Priority.ADMIN)


def test_regions_merge_while_their_replicas_cannot_leave_a_store():
    made = rig(stores=(1, 2, 3))
    for region_id in 1, 2:
        report(made, region_id)
    made.stores.set_state(made.stores.get(3), StoreState.OFFLINE)
    hear(made, NOW_MS + HOUR_MS)
    assert planned(made, 1).merges_into == 2
