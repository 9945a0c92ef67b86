"""No step that PD plans lowers the number of machines or zones that a region can lose, and repairs still end."""

from itertools import combinations
from random import Random

import pytest
from bench.placement.fake_cluster import UNLIMITED, FakeCluster

from flaredb import __version__
from flaredb.model.cluster import StoreState
from flaredb.model.region import PeerRole, has_majority
from flaredb.pd.cluster import schedule_messages as m
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.pd.schedule.builder import BuildError
from flaredb.pd.schedule.checkers import check_region
from flaredb.pd.schedule.operator import Kind, Priority
from flaredb.pd.schedule.planning import planned
from flaredb.store.replication.conf_change import change_region
from tests.pd.rig import L, Rig, V


def layout(zones, sizes):
    """The labels of each store. Machine h1 has the stores 11, 12 and so on; "-" is no zone."""
    return {
        10 * machine + number: {"host": f"h{machine}", **({} if zone == "-" else {"zone": zone})}
        for machine, (zone, size) in enumerate(zip(zones, sizes, strict=True), 1)
        for number in range(1, size + 1)
    }


def survived(region, labels, kind):
    """How many machines or zones the region can lose, found by trying all losses."""
    domains = {each.get(kind) for each in labels.values()}
    for count in range(1, len(domains)):
        for lost in combinations(domains, count):
            if not has_majority(region, {at for at, each in labels.items() if each.get(kind) not in lost}):
                return count - 1
    return len(domains) - 1


def rig_of(labels, **settings):
    rig = Rig((), **settings)
    for store_id, each in labels.items():
        rig.store(store_id, labels=each)
    return rig


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(8))
def test_every_safe_goal_has_safe_steps_and_every_other_is_refused_or_warned_of(seed):
    rng, zones, replicas = Random(seed), ("---", "-----", "aabbcc", "abcde")[seed % 4], (3, 5)[seed // 4]
    labels = layout(zones, [rng.randint(2, 4) for _ in zones])
    rig, verdicts = rig_of(labels, max_replicas=replicas), set()
    for region_id in range(1, 50):
        now = rng.sample(sorted(labels), replicas)
        first = rng.choice([at for at in labels if at not in now])
        avoided = rng.choice((now, ()))
        goal = sorted(labels, key=lambda at: (at != first, at in avoided, rng.random()))[:replicas]
        record = rig.region(region_id, now)
        given = rig.view, record, "move", dict.fromkeys(goal, V), Priority.BALANCE
        order = planned(*given, Kind.ADMIN, rng.choice([None, *goal]))
        path = [record.region]
        for step in (each for each in order.steps if each.conf_ver_delta):
            path.append(change_region(path[-1], step.order()))
        assert {peer.store_id: peer.role for peer in path[-1].peers} == dict.fromkeys(goal, V)
        levels = [[survived(region, labels, kind) for region in path] for kind in ("host", "zone")]
        assert all(min(each) == min(each[0], each[-1]) for each in levels), order.steps
        is_weaker = any(each[-1] < each[0] for each in levels)
        verdicts.add(is_weaker)
        assert bool(order.warning) == is_weaker
        if is_weaker:
            with pytest.raises(BuildError, match="no longer survive"):
                planned(*given)
        else:
            assert planned(*given).steps
    assert verdicts == {True, False}


class Watched(FakeCluster):
    """A cluster that checks each configuration against ``needed``: the failures to survive, by label."""

    def __init__(self, labels, replicas=3, regions=4, **settings):
        super().__init__(
            ScheduleConfig(store_limit=UNLIMITED, max_store_down_time_ms=6_000, **settings),
            initial_stores=len(labels),
            split_keys=tuple(b"%d" % index for index in range(1, regions)),
            replication=ReplicationConfig(max_replicas=replicas),
            store_disconnected_ms=3_000,
        )
        self.labels, self.release, self.heartbeat_ms = labels, __version__, 2_000
        for store_id, each in labels.items():
            self.add_store(store_id, each.items())
        self.start_regions([20] * regions)
        self.first = next(iter(self.regions.values()))
        self.needed = {kind: survived(self.first.region, labels, kind) for kind in ("host", "zone")}
        self.zones_left = {}
        self.run(1_000)

    def _change(self, made, changes):
        before = made.region
        super()._change(made, changes)
        living = {at: each for at, each in self.labels.items() if self.stores[at].alive}
        gone = {peer.store_id for peer in before.peers if peer.role == PeerRole.VOTER and peer not in made.region.peers}
        if gone - living.keys() and len(made.region.peers) < len(before.peers):
            # A lost surplus replica goes at once, and with it the zone that it only promised.
            self.zones_left[before.id] = survived(before, living, "zone")
        for kind, needed in self.needed.items():
            least = min(needed, self.zones_left.get(before.id, needed)) if kind == "zone" else needed
            assert survived(made.region, self.labels, kind) >= least, (kind, made.region.peers)

    def settle(self, replicas, without=()):
        def is_settled():
            found = [[peer.role for peer in made.region.peers] for made in self.regions.values()]
            return found == [[PeerRole.VOTER] * replicas] * len(found) and not any(map(self.peers_on, without))

        self.run_until(lambda: is_settled() and self.is_quiet(), 300_000)


def run_drawn_operators(seed):
    """Returns the names of the operators that ran."""
    rng = Random(seed)
    zones, replicas = rng.choice((("---", 3), ("----", 3), ("abc", 3), ("aabbcc", 3), ("------", 5), ("aabbcc", 5)))
    cluster = Watched(layout(zones, [rng.randint(3, 4) for _ in zones]), replicas)
    gone, events = [], ["scatter", "scatter", "merge", "merge", "remove", "kill", "drain", "resize", "fill"]
    for event in rng.sample(events, len(events)):
        ids = [record.region.id for record in cluster.core.regions]
        if event == "scatter":
            cluster.ask(m.ScatterRegion(tuple(ids), ""))
        elif event == "merge":
            cluster.ask(m.AddOperator(m.MergeRegionOp(*rng.sample(ids[:2], 2))))
        elif event == "remove":
            cluster.ask(m.RemoveStore(11))
            gone.append(11)
        elif event == "kill":
            cluster.kill(21)
            gone.append(21)
        elif event == "fill":
            cluster.stores[31].fields |= {"available_bytes": 0, "used_size_bytes": 1024**4, "is_full": True}
        elif event == "drain":
            gone += getattr(cluster.ask(m.DrainMachine("h4")), "stores", ())
        else:
            replicas = 8 - replicas
            cluster.needed["host"] = 1
            cluster.ask(m.SetScheduleConfig((("max-replicas", replicas),)))
        for _ in range(3):
            cluster.run(100 * rng.randint(1, 15))
            if (dice := rng.random()) < 0.15:
                cluster.restart_pd()
            elif dice < 0.4:
                cluster.ask(m.CancelOperator(rng.choice(ids)))
    cluster.settle(replicas, gone)
    zones = (survived(made.region, cluster.labels, "zone") for made in cluster.regions.values())
    assert min(zones) >= cluster.needed["zone"]
    return {dict(note.fields)["operator"] for note in cluster.notes if note.event == "operator created"}


@pytest.mark.thorough
@pytest.mark.parametrize("seeds", [range(16), pytest.param(range(16, 200), marks=pytest.mark.nightly)])
def test_every_step_of_drawn_operators_is_safe_although_they_are_interrupted(seeds):
    assert set().union(*map(run_drawn_operators, seeds)) >= {
        *("scatter-region", "merge-region", "move-off-full-disk", "leave-joint-state"),
        *("replace-down-replica", "replace-offline-replica", "make-up-replica", "remove-extra-replica"),
    }


@pytest.mark.parametrize("joint", [True, False])
def test_three_machines_go_to_five_replicas_and_back(joint):
    cluster = Watched(layout("---", (2, 2, 2)), regions=1, enable_joint_consensus=joint)
    cluster.needed["host"] = int(joint)
    for replicas in (5, 3):
        cluster.ask(m.SetScheduleConfig((("max-replicas", replicas),)))
        cluster.settle(replicas)
        assert survived(cluster.first.region, cluster.labels, "host") == 1


def test_a_replica_waits_for_its_machine_until_that_is_removed_and_other_repairs_go_on():
    cluster = Watched(layout("---", (1, 3, 2)), regions=1)
    cluster.copy_ms = 12_000
    cluster.ask(m.RemoveStore(21))
    cluster.kill(11)
    cluster.settle(3, [21])
    assert "no longer survive the loss of a machine" in cluster.ask(m.Why(region_id=cluster.first.region.id))
    cluster.copy_ms = 300
    cluster.ask(m.RemoveStore(31))
    cluster.settle(3, [31])
    cluster.needed.clear()
    cluster.ask(m.RemoveStore(11))
    cluster.settle(3, [11])


@pytest.mark.parametrize(
    ("sizes", "replicas", "lost"), [((4,), 3, [11]), ((1, 3), 3, [11]), ((1, 1, 2, 2, 2), 5, [11, 21])]
)
def test_repairs_share_a_machine_where_no_region_comes_to_depend_on_it(sizes, replicas, lost):
    cluster = Watched(layout("-" * len(sizes), sizes), replicas, regions=1)
    cluster.needed["host"] = int(replicas == 5)
    for store_id in lost:
        cluster.kill(store_id)
    cluster.settle(replicas, lost)


def test_a_left_over_learner_does_not_become_the_fourth_voter():
    rig = rig_of(layout("---", (2, 2, 2)), max_replicas=5)
    assert check_region(rig.view, rig.region(1, {11: V, 21: V, 31: V, 12: L})).operator.desc == "remove-extra-learner"


@pytest.mark.parametrize(("role", "desc"), [(L, "remove-extra-down-replica"), (V, None)])
def test_a_lost_learner_that_cannot_be_replaced_makes_way_for_two_voters_but_a_lost_voter_waits(role, desc):
    labels = layout("---", (2, 2, 2) if role == L else (1, 2, 1))
    rig = rig_of(labels, max_replicas=5, max_store_down_time_ms=60_000)
    rig.store(22, labels=labels[22], heard_ms_ago=900_000)
    operator = check_region(rig.view, rig.region(1, {11: V, 21: V, 31: V, 22: role}, down=(22,))).operator
    assert (operator and operator.desc) == desc


def test_only_living_voters_count_while_a_store_is_silent():
    labels = layout("abcd", (2, 2, 2, 2))
    rig = rig_of(labels, max_replicas=5)
    rig.store(12, labels=labels[12], heard_ms_ago=60_000)
    with pytest.raises(BuildError, match="loss of a machine"):
        planned(
            rig.view,
            rig.region(1, (11, 12, 21, 31, 41)),
            "move",
            dict.fromkeys((11, 12, 21, 22, 31), V),
            Priority.BALANCE,
        )


def test_a_safe_goal_waits_if_the_way_there_is_unsafe():
    rig = rig_of(layout("-----", (2,) * 5), max_replicas=5)
    record = rig.region(1, (11, 21, 31, 41, 51), down=(41, 51))
    with pytest.raises(BuildError, match="loss of 2 machines"):
        planned(rig.view, record, "move", dict.fromkeys((12, 22, 32, 41, 51), V), Priority.BALANCE)


def test_empty_location_labels_switch_the_rule_off():
    rig = rig_of(layout("---", (2, 2, 2)), location_labels=())
    assert planned(rig.view, rig.region(1, (11, 21, 31)), "move", dict.fromkeys((11, 12, 21), V), Priority.BALANCE)


def test_a_manual_order_warns_and_is_finished_by_the_next_leader():
    cluster = Watched(layout("---", (2, 2, 2)), regions=1, halt_scheduling=True)
    cluster.needed.clear()
    assert "loss of a machine" in cluster.ask(m.AddOperator(m.TransferPeerOp(cluster.first.region.id, 31, 12))).warning
    cluster.restart_pd()
    cluster.settle(3, [31])


def test_a_drain_that_waits_for_a_missing_replica_lets_it_be_added():
    rig = rig_of(layout("----", (2, 2, 2, 1)), max_replicas=5)
    rig.store(41, labels={"host": "h4"}, state=StoreState.OFFLINE)
    assert check_region(rig.view, rig.region(1, (11, 21, 31, 41))).operator.desc == "make-up-replica"
    assert check_region(rig.view, rig.region(2, (11, 12, 21, 31, 41))).operator.desc == "replace-offline-replica"


def test_a_lost_replica_does_not_make_a_sound_one_surplus():
    rig = Rig((1, 2), max_store_down_time_ms=60_000)
    rig.store(3, state=StoreState.OFFLINE)
    rig.store(4, heard_ms_ago=900_000)
    rig.settings.set_limits(4, 1, 1)
    findings = []
    for region_id in range(1, 9):
        findings.append(finding := check_region(rig.view, rig.region(region_id, (1, 2, 3, 4), down=(4,))))
        if finding.operator:
            rig.controller.add(finding.operator)
    assert {each.operator and each.operator.desc for each in findings} == {"remove-extra-down-replica", None}


def test_a_full_disk_is_relieved_while_a_lost_machine_is_awaited():
    cluster = Watched(layout("---", (2, 2, 1)), regions=1)
    cluster.kill(31)
    cluster.run(10_000)
    cluster.stores[21].fields |= {"available_bytes": 0, "used_size_bytes": 1024**4, "is_full": True}
    cluster.settle(3, [21])


def test_replicas_move_apart_while_another_waits_for_its_store_limit(monkeypatch):
    rig = rig_of(layout("---", (2, 2, 1)))
    rig.store(21, labels={"host": "h2"}, state=StoreState.OFFLINE)
    monkeypatch.setattr(rig.view.limits, "allows", lambda store_id, *_: store_id != 21)
    assert check_region(rig.view, rig.region(1, (11, 12, 21))).operator.desc == "move-to-better-location"


@pytest.mark.parametrize(("zones", "replicas"), [("ab-", 3), ("a-b-", 3), ("abc--", 5)])
def test_a_missing_zone_puts_no_two_replicas_on_one_machine(zones, replicas):
    cluster = Watched(layout(zones, [2] * len(zones)), replicas)
    for made in cluster.regions.values():
        assert len({peer.store_id // 10 for peer in made.region.peers}) == replicas


@pytest.mark.parametrize(("stores", "is_moved"), [((11, 12, 21), True), ((11, 21, 31), False)])
def test_a_replica_that_shares_its_machine_moves_to_one_without_a_zone(stores, is_moved):
    rig = rig_of(layout("ab-", (2, 1, 1)))
    assert bool(check_region(rig.view, rig.region(1, stores))) == is_moved
