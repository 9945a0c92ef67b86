"""PD remembers damage, and lets one store at a time be replaced."""

from dataclasses import replace

from bench.placement.fake_cluster import cluster_with

from flaredb.engine.memory import MemoryEngine
from flaredb.model.cluster import StoreState
from flaredb.model.damage import SOUND, DamageReport
from flaredb.pd.cluster.damage import KEPT_MS, UNREPORTED_MS, DamagedStores
from flaredb.pd.cluster.schedule_messages import AddOperator, RemovePeerOp, RemoveStore, SetScheduleConfig
from flaredb.pd.cluster.state import PdState
from tests.pd.rig import Rig


def leader(rig, state=None):
    rig.region(1, (1, 2, 3))
    return DamagedStores(state or PdState(MemoryEngine()), rig.stores, rig.regions, rig.settings)


def ask(pd, store_id, obstacle=""):
    return pd.report(DamageReport(1, store_id, "a bad\x1b block", obstacle), 1)


def replace_by_4(rig, store_id):
    record = rig.stores.get(store_id)
    record.meta = replace(record.meta, replaced_by=4)


def test_the_turn_outlasts_a_leader_and_ends_with_the_last_replica():
    rig, state = Rig(), PdState(MemoryEngine())
    assert ask(leader(rig, state), 1) == ""
    assert state.write_staged()
    pd = leader(rig, state)
    for now_ms in (0, 2 * UNREPORTED_MS):
        pd.hear_heartbeat(3, now_ms, 2)
    assert (ask(pd, 2), ask(pd, 1)) == ("store 1 is being replaced first", "")
    rig.region(1, (4, 2, 3), conf_ver=2)
    assert ask(pd, 2) == ""


def test_a_store_that_is_needed_gives_the_turn_back():
    pd = leader(Rig())
    assert [ask(pd, 1), ask(pd, 1, "needed"), ask(pd, 2)] == ["", "needed", ""]


def test_a_clean_check_ends_damage_and_turn_but_a_rebuilt_replica_does_not():
    pd = leader(Rig())
    ask(pd, 1)
    for obstacle, healed_ms in (("", 0), (SOUND, 5)):
        pd.report(DamageReport(1, 1, "a reason", obstacle, is_repaired=True), 5)
        assert (pd.records[1].healed_ms, bool(ask(pd, 2))) == (healed_ms, not healed_ms)


def test_a_lost_disk_is_refilled_first():
    pd = leader(rig := Rig())
    replace_by_4(rig, 3)
    assert ask(pd, 1) == "store 3 is being replaced first"


def test_damage_is_kept_for_a_while_after_its_store_has_gone_or_no_longer_reports_it():
    pd = leader(rig := Rig())
    ask(pd, 1)
    ask(pd, 2)
    rig.store(1, state=StoreState.TOMBSTONE)
    pd.hear_heartbeat(2, 0, 5)
    pd.hear_heartbeat(2, UNREPORTED_MS + 1, 6)
    assert [(each.reason, each.healed_ms) for each in pd.records.values()] == [("a bad  block", 5), ("a bad  block", 6)]
    pd.hear_heartbeat(2, KEPT_MS, KEPT_MS + 6)
    assert list(pd.records) == [2]


def test_the_new_store_inherits_labels_and_weights():
    pd = leader(rig := Rig())
    rig.store(1, labels={"zone": "a", "host": "old"})
    new = rig.store(4, labels={"host": "new"})
    rig.settings.set_weights(1, 2, 3)
    ask(pd, 1)
    replace_by_4(rig, 1)
    pd.pass_on_settings(4)
    assert (dict(new.meta.labels), rig.settings.weights(4)) == ({"zone": "a", "host": "new"}, (2, 3))


def test_no_order_removes_what_may_be_the_last_sound_replica():
    cluster = cluster_with(3, [8])
    cluster.run(1_000)
    ((region_id, made),) = cluster.regions.items()
    for store_id in (1, 2):
        ask(cluster.core._handlers.damage, store_id, "it is needed")
    assert "last sound one" in cluster.ask(AddOperator(RemovePeerOp(region_id, 3))).message
    cluster.add_store(4)
    cluster.ask(RemoveStore(3))
    cluster.run_until(lambda: not cluster.peers_on(3), 20_000)
    cluster.ask(SetScheduleConfig((("max-replicas", "1"),)))
    cluster.run_until(lambda: len(made.region.peers) == 1, 20_000)
    assert cluster.peers_on(4)
