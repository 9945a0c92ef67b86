"""A machine is drained as a whole, and only if the others can take its replicas."""

import pytest
from bench.placement.fake_cluster import MIB, UNLIMITED, FakeCluster

from flaredb.engine.base import CF_META
from flaredb.model.orders import ChangeKind, ChangePeers
from flaredb.pd.cluster.messages import PdError, PdErrorKind
from flaredb.pd.cluster.schedule_messages import (
    CancelDrain,
    CancelRemoveStore,
    DrainMachine,
    ListMachines,
    RemoveStore,
    SetScheduleConfig,
    SetStoreLabels,
    Why,
)
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.pd.cluster.state import DRAINS_KEY
from flaredb.pd.schedule.machines import check_drain, find_machine
from tests.pd.rig import Rig


def labels(store_id, zones):
    zone = zones[store_id // 10 - 1]
    return {"host": f"h{store_id // 10}", **({} if zone == "-" else {"zone": zone})}


def store_ids(zones):
    return [10 * machine + number for machine in range(1, len(zones) + 1) for number in (1, 2)]


def machines(zones="----", **settings):
    """A machine for each letter, "-" without a zone. h1 has stores 11 and 12, and so on."""
    schedule = ScheduleConfig(store_limit=UNLIMITED, **settings)
    keys = tuple(b"%d" % index for index in range(7))
    cluster = FakeCluster(schedule, initial_stores=2 * len(zones), split_keys=keys, store_disconnected_ms=3_000)
    for store_id in store_ids(zones):
        cluster.add_store(store_id, labels(store_id, zones).items())
    cluster.start_regions([20] * 8)
    cluster.run(1_000)
    return cluster


def states(cluster):
    return {each.name.split()[0]: each.state for each in cluster.ask(ListMachines())}


def finish(cluster):
    seen = set()
    cluster.run_until(lambda: seen.add(states(cluster)["h1"]) or "drained" in seen, 60_000)
    assert seen <= {"draining", "drained"}
    for made in cluster.regions.values():
        hosts = [peer.store_id // 10 for peer in made.region.peers]
        assert 1 not in hosts
        assert len(set(hosts)) >= 3


def refused(cluster, call):
    before, error = states(cluster), cluster.ask(call)
    assert isinstance(error, PdError)
    assert states(cluster) == before
    return error.message


def kill(cluster, *stores):
    for store_id in stores:
        cluster.kill(store_id)
    cluster.run(6_000)


def test_no_replica_goes_to_a_sibling_even_one_that_joins_under_the_next_leader():
    cluster = machines()
    cluster.run_until(cluster.is_quiet)
    cluster.order_log.clear()
    assert cluster.ask(DrainMachine("H1")).stores == (11, 12)
    assert cluster.engine.get(CF_META, DRAINS_KEY) == b"\x01\x81\xa2h1\xc2", "the format of 0.7"
    held = {peer.id for made in cluster.regions.values() for peer in made.region.peers}
    cluster.restart_pd()
    cluster.add_store(13, [("host", "h1")])
    assert states(cluster)["h1"] == "draining"
    assert cluster.ask(DrainMachine("h1")).stores == (11, 12, 13)
    finish(cluster)
    changes = [
        each for order in cluster.order_log if isinstance(order.step, ChangePeers) for each in order.step.changes
    ]
    added = [each.peer for each in changes if each.kind == ChangeKind.ADD_LEARNER_NODE and each.peer.id not in held]
    assert min(peer.store_id for peer in added) > 20
    assert cluster.ask(DrainMachine("h1")).state == "drained"
    assert "drained already" in refused(cluster, CancelDrain("h1"))
    cluster.add_store(14, [("host", "h1")])
    assert states(cluster)["h1"] == "Up", "its name can be used again"


def test_an_empty_store_waits_for_its_siblings_so_that_a_cancel_keeps_all():
    cluster = machines(halt_scheduling=True)
    cluster.add_store(13, [("host", "h1")])
    cluster.ask(DrainMachine("h1"))
    cluster.run(3_000)
    assert "waits for the other stores" in cluster.ask(Why(store_id=13))
    assert cluster.ask(CancelDrain("h1")).stores == (11, 12, 13)
    cluster.add_store(14, [("host", "h1")])
    assert states(cluster)["h1"] == "Up"
    assert "not draining" in refused(cluster, CancelDrain("h1"))


def test_single_stores_are_removed_and_kept_without_regard_to_their_machine():
    cluster = machines()
    cluster.ask(DrainMachine("h1"))
    cluster.ask(CancelRemoveStore(11))
    assert states(cluster)["h1"] == "Mixed"
    cluster.ask(RemoveStore(11))
    cluster.add_store(13, [("host", "h1")])
    cluster.run_until(lambda: states(cluster)["h1"] == "Up", 60_000)


def test_a_dead_machine_is_drained_long_before_it_counts_as_down():
    cluster = machines()
    kill(cluster, 11, 12)
    assert "2 would remain (h1 is unavailable)" in refused(cluster, DrainMachine("h2"))
    cluster.ask(DrainMachine("h1"))
    finish(cluster)


def test_refusals():
    cluster = machines()
    assert 'no machine is called "h9": there are "h1", "h2"' in refused(cluster, DrainMachine("h9"))
    assert "several machines" in refused(cluster, DrainMachine("127.0.0.1"))
    for wrong in ((), (("host", "h1"), ("zone", "a"))):
        cluster.ask(SetStoreLabels(12, wrong, replace_all=True))
        assert "store 12 seems to run there too" in refused(cluster, DrainMachine("h1"))
    cluster.ask(SetStoreLabels(12, (("zone", ""),)))
    cluster.restart_pd()
    assert cluster.ask(DrainMachine("h1")).kind == PdErrorKind.NOT_BOOTSTRAPPED
    cluster.run(1_000)
    cluster.ask(DrainMachine("h1"))
    assert "2 would remain (h1 is leaving)" in refused(cluster, DrainMachine("h2"))
    kill(cluster, 21, 22, 31, 32)
    assert "no majority" in refused(cluster, DrainMachine("h2"))


def test_the_last_machine_of_a_zone_goes_only_on_demand():
    cluster = machines("abcc")
    assert "loss of a zone" in refused(cluster, DrainMachine("h1"))
    cluster.ask(DrainMachine("h1 in a", ignores_zones=True))
    finish(cluster)
    assert "leader-zones" in refused(machines("abcd", leader_zones=("a",)), DrainMachine("h1"))


@pytest.mark.thorough
@pytest.mark.parametrize(("zones", "reason"), [("----", "loss of a machine"), ("aabbc", "loss of a zone")])
def test_a_drain_waits_rather_than_weaken_a_region(zones, reason):
    cluster = machines(zones, halt_scheduling=True)
    cluster.ask(DrainMachine("h1"))
    for store_id in (21, 22):
        cluster.stores[store_id].fields["available_bytes"] = 0
    cluster.run(1_000)
    cluster.ask(SetScheduleConfig((("halt-scheduling", "false"),)))
    cluster.run(6_000)
    assert reason in cluster.ask(Why(store_id=11)) + cluster.ask(Why(store_id=12))
    for store_id in (21, 22):
        cluster.stores[store_id].fields["available_bytes"] = 1024**4
    finish(cluster)


@pytest.mark.parametrize(
    ("zones", "room_mib", "change", "takers"),
    [
        ("----", (900, 900, 110), "", ""),
        ("----", (900, 900, 60), "", "h4"),
        ("----", (0, 0, 60), "own disks", ""),
        ("----", (0, 0, 60), "compressed", ""),
        ("----", (10, 10, 10), "one disk", ""),
        ("-----", (0, 0, 60, 60), "", ""),
        ("-----", (0, 0, 900, 60), "h2 leaves", "h5"),
        ("-----", (0, 0, 110, 110), "h2 leaves", ""),
        ("abcab", (900, 900, 60, 900), "", "zone a"),
        ("abcab", (0, 0, 110, 0), "", ""),
    ],
)
def test_room_counts_once_for_each_disk_and_only_where_the_replicas_may_go(zones, room_mib, change, takers):
    """100 MiB are on h1, h2 and h3. ``room_mib`` begins with h2."""
    rig = Rig(())
    for store_id in store_ids(zones):
        rig.store(
            store_id,
            labels=labels(store_id, zones),
            capacity_bytes=10_000 * MIB,
            available_bytes=(2_000 + (0, *room_mib)[store_id // 10 - 1]) * MIB,
            used_size_bytes=(50 if change == "compressed" else 100) * MIB * (store_id in (11, 21, 31)),
            disk_id={"own disks": store_id, "one disk": 1}.get(change, store_id // 10),
        )
    for region_id in range(1, 11):
        rig.region(region_id, (11, 21, 31), size_mib=10)
    if change == "h2 leaves":
        rig.stores.begin_drain("h2", keeps_zones=False)
    if takers:
        with pytest.raises(PdError, match=f"100 MiB would have to move to .*{takers}, with room for 60 MiB"):
            check_drain(rig.view, *find_machine(rig.view, "h1"), ignores_zones=False)
    else:
        assert check_drain(rig.view, *find_machine(rig.view, "h1"), ignores_zones=False) == ("a" in zones)
