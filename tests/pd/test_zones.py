"""Replicas are spread over zones, and leaders go where leader-zones, weights and reject-leader say."""

from collections import Counter

import pytest
from bench.placement.fake_cluster import UNLIMITED, FakeCluster, cluster_with

from flaredb.engine.memory import MemoryEngine
from flaredb.model.cluster import StoreHealth
from flaredb.pd.cluster.live_settings import LiveSettings
from flaredb.pd.cluster.messages import PdError
from flaredb.pd.cluster.schedule_messages import (
    AddLearnerOp,
    AddOperator,
    AddScheduler,
    RemoveScheduler,
    RemoveStore,
    ScatterRegion,
    SetScheduleConfig,
    SetStoreLabels,
    SetStoreWeight,
    TransferLeaderOp,
    Why,
)
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.pd.cluster.state import CLUSTER_KEY, SCHEDULE_KEY, PdState
from flaredb.wire.pd_states import ClusterRecord, ScheduleRecord
from tests.pd import test_merges
from tests.pd.rig import NOW_MS


def labels(store_id, zone):
    return (("host", f"h{store_id}"), *((("zone", zone),) if zone != "-" else ()))


def zoned(zones, regions=12, replicas=3, **settings):
    """A store for each letter of ``zones``; "-" has no zone."""
    schedule = ScheduleConfig(store_limit=UNLIMITED, max_store_down_time_ms=30_000, **settings)
    keys = tuple(b"%04d" % index for index in range(1, regions))
    replication = ReplicationConfig(max_replicas=replicas)
    cluster = FakeCluster(schedule, initial_stores=len(zones), split_keys=keys, replication=replication)
    for store_id, zone in enumerate(zones, 1):
        cluster.add_store(store_id, labels(store_id, zone))
    cluster.start_regions([20] * regions)
    return cluster


def zone_of(cluster, store_id):
    return dict(cluster.stores[store_id].labels).get("zone", "-")


def spreads(cluster):
    """The zones of each region's voters, such as {"abc"}."""
    return {
        "".join(sorted(zone_of(cluster, peer.store_id) for peer in made.region.peers if peer.role.name != "LEARNER"))
        for made in cluster.regions.values()
    }


def leading(cluster):
    return Counter(zone_of(cluster, made.leader.store_id) for made in cluster.regions.values())


def settle(cluster):
    cluster.run_until(lambda: cluster.quiet_for(15_000), 120_000)


def prefer(cluster, zones):
    assert cluster.ask(SetScheduleConfig((("leader-zones", zones),))) is None


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("zones", "replicas", "allowed"),
    [
        ("aabbcc", 3, {"abc"}),
        ("aaaabc", 3, {"abc"}),
        ("aabb", 3, {"aab", "abb"}),
        ("abcd", 3, {"abc", "abd", "acd", "bcd"}),
        ("abc--", 3, {"abc"}),
        ("aaabbbc", 5, {"aabbc"}),
    ],
)
def test_a_new_cluster_is_spread_from_its_first_moment_and_stays_so(zones, replicas, allowed):
    cluster = zoned(zones, replicas=replicas)
    assert spreads(cluster) <= allowed
    cluster.run(2_000)
    cluster.ask(ScatterRegion(tuple(cluster.regions), "group"))
    settle(cluster)
    assert spreads(cluster) <= allowed


@pytest.mark.thorough
def test_a_zone_that_was_down_for_long_gets_its_replicas_and_leaders_back():
    cluster = zoned("aabbcc", leader_zones=("a",))
    cluster.run(1_000)
    for store_id in (1, 2):
        cluster.kill(store_id)
    cluster.run_until(lambda: spreads(cluster) <= {"bbc", "bcc"})
    for store_id in (1, 2):
        cluster.revive(store_id)
    settle(cluster)
    assert spreads(cluster) == {"abc"}
    assert leading(cluster) == {"a": 12}


def test_a_learner_does_not_stand_in_for_the_voter_of_its_zone():
    cluster = zoned("aabbccc", regions=1)
    cluster.run(1_000)
    (made,) = cluster.regions.values()
    cluster.ask(AddOperator(AddLearnerOp(made.region.id, 7)))
    cluster.run(2_000)
    cluster.ask(RemoveStore(5))
    settle(cluster)
    assert made.region.peer_on(5) is None
    assert spreads(cluster) == {"abc"}


@pytest.mark.parametrize(
    ("cluster_version", "record", "in_file", "expected"),
    [
        pytest.param(None, None, {}, ("zone", "host"), id="new"),
        pytest.param("8.5.0", ScheduleRecord(is_complete=True), {}, ("host",), id="saved by 0.3"),
        pytest.param("8.5.0", None, {}, ("host",), id="0.1"),
        pytest.param("8.5.0", None, {"location_labels": ("zone", "host")}, ("zone", "host"), id="0.1 with a file"),
        pytest.param("", None, {}, ("zone", "host"), id="rebuilt from the id"),
    ],
)
def test_only_an_older_cluster_keeps_its_labels(cluster_version, record, in_file, expected):
    state = PdState(MemoryEngine())
    if cluster_version is not None:
        state.put(CLUSTER_KEY, ClusterRecord(1, 3, cluster_version))
    if record is not None:
        state.put(SCHEDULE_KEY, record)
    for _ in range(2):
        state.write_staged()
        settings = LiveSettings(state, ScheduleConfig(), ReplicationConfig(**in_file))
        assert settings.replication.location_labels == expected


@pytest.mark.thorough
@pytest.mark.parametrize(("zones", "preferred"), [("aabbcc", "a"), ("abcde", "e"), ("abcd", "A,b"), ("aab--", "b")])
def test_leaders_go_to_the_leader_zones_and_are_balanced_there(zones, preferred):
    cluster = zoned(zones)
    cluster.run(1_000)
    prefer(cluster, preferred)
    settle(cluster)
    near = [count for at, count in cluster.leaders().items() if zone_of(cluster, at) in preferred.lower()]
    assert sum(near) == 12
    assert max(near) - min(near) <= 2


@pytest.mark.thorough
def test_scatter_a_drain_and_an_eviction_keep_leaders_in_their_zone():
    cluster = zoned("aaabbcc", replicas=5, leader_zones=("a",))
    cluster.run(2_000)
    cluster.ask(SetScheduleConfig((("enable-location-replacement", "false"),)))
    for order in (ScatterRegion(tuple(cluster.regions), "group"), RemoveStore(1)):
        cluster.ask(order)
        settle(cluster)
        assert leading(cluster) == {"a": 12}
    assert ("move-leader-to-zone", "create") not in cluster.core.scheduling.controller.events
    cluster.ask(AddScheduler("evict-leader-scheduler", 2))
    settle(cluster)
    assert cluster.leaders()[2] == 0
    assert cluster.leaders()[3] == len(cluster.peers_on(3))


@pytest.mark.parametrize(("teller", "health"), [(1, StoreHealth(is_slow=True)), (2, StoreHealth(unheard_stores=(1,)))])
def test_leaders_stay_away_from_a_sick_store_and_return_once_it_has_settled(teller, health):
    cluster = zoned("abc", regions=1, leader_zones=("a",))
    cluster.stores[teller].fields["health"] = health
    cluster.run(2_000)
    (made,) = cluster.regions.values()
    cluster.ask(AddOperator(TransferLeaderOp(made.region.id, 2)))
    cluster.run(30_000)
    assert leading(cluster) == {"b": 1}
    why = cluster.ask(Why(region_id=made.region.id))
    assert "outside the leader-zones" in why
    assert ("Store 1 gets no leaders: its disk is slow" in why) == health.is_slow
    del cluster.stores[teller].fields["health"]
    assert 9_000 <= cluster.run_until(lambda: leading(cluster) == {"a": 1}) <= 13_000


@pytest.mark.thorough
@pytest.mark.parametrize(("zones", "near"), [("abc", 0), ("aab", 4)])
def test_a_full_store_in_a_leader_zone_gets_no_leader_until_it_has_room(zones, near):
    cluster = zoned(zones, regions=4, leader_zones=("a",))
    cluster.run(15_000)
    cluster.stores[1].fields["is_full"] = True
    cluster.run(2_000)
    for made in cluster.regions.values():  # the store hands its regions over at their next writes
        made.leader, made.term, made.must_report = made.region.peer_on(zones.index("b") + 1), made.term + 1, True
    for _ in range(40):
        cluster.run(1_000)
        assert not cluster.leaders()[1]
    assert leading(cluster)["a"] == near
    assert len(cluster.peers_on(1)) == 4
    del cluster.stores[1].fields["is_full"]
    cluster.run_until(lambda: cluster.leaders()[1] and leading(cluster) == {"a": 4}, 60_000)


def test_a_leader_that_leaves_again_and_again_returns_ever_later():
    cluster = zoned("abc", regions=1, leader_zones=("a",))
    cluster.run(15_000)
    (made,) = cluster.regions.values()
    away_s = []
    for _ in range(4):
        made.leader, made.term, made.must_report = made.region.peer_on(2), made.term + 1, True
        away_s.append(cluster.run_until(lambda: made.leader.store_id == 1) / 1000)
    assert away_s == pytest.approx([1, 10, 20, 40], abs=1.5)


def test_a_zone_that_no_store_is_in_is_refused():
    cluster = zoned("abc")
    refused = cluster.ask(SetScheduleConfig((("leader-zones", "a,x"),)))
    assert isinstance(refused, PdError)
    assert "zone=x: the zones are a, b, c" in str(refused)


def test_reject_leader_empties_a_store_even_in_a_leader_zone_and_without_balance():
    cluster = zoned("abc", leader_zones=("a",))
    cluster.run(1_000)
    cluster.ask(RemoveScheduler("balance-leader-scheduler"))
    cluster.ask(SetStoreLabels(1, (("reject-leader", "true"),)))
    settle(cluster)
    assert cluster.leaders()[1] == 0


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("weights", "expected"),
    [((1, 0.01, 0.01), [12, 0, 0]), ((100, 1, 1), [12, 0, 0]), ((0.2, 0.1, 0.1), [6, 3, 3]), ((1, 2, 3), [2, 4, 6])],
)
def test_leaders_follow_the_ratio_of_the_weights(weights, expected):
    cluster = cluster_with(3, [20] * 12)
    cluster.run(1_000)
    for store_id, weight in enumerate(weights, 1):
        cluster.ask(SetStoreWeight(store_id, weight, 1))
    settle(cluster)
    assert list(cluster.leaders().values()) == expected


@pytest.mark.parametrize(
    ("stores", "leader", "merges"), [((2, 3, 4), 2, True), ((1, 2, 3), 1, False), ((2, 3, 4), 3, False)]
)
def test_a_merge_neither_narrows_the_spread_nor_takes_the_leader_away(stores, leader, merges):
    rig = test_merges.rig(leader_zones=("a",))
    for store, zone in zip(rig.stores, "aabc", strict=True):
        rig.stores.set_labels(store, (("zone", zone),), replace_all=True)
    test_merges.report(rig, 1, (1, 3, 4))
    test_merges.report(rig, 2, stores, leader=leader)
    test_merges.hear(rig, NOW_MS + test_merges.HOUR_MS)
    assert (test_merges.planned(rig, 1) is not None) == merges
