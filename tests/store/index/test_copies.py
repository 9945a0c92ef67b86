"""Moves and splits leave no pass over the rows for later, and no garbage or expiry is forgotten for that."""

import pytest

from flaredb.model.commands import PUT_EXPIRING, Write
from flaredb.model.orders import ChangeKind, ChangePeers, PeerChange, TransferLeader
from flaredb.model.region import Peer
from flaredb.sim.checks.indexes import disagreements
from flaredb.store.messages import SafePointRaised
from flaredb.store.txn import garbage
from flaredb.txn.rows import encode_key
from tests.store.harness import CONFIG, Cluster, region
from tests.store.snapshots.test_head_start import Transfer
from tests.store.txn.test_garbage import raise_safe_point

from .test_costs import HOUR_MS, collect, fill, next_period, put, rows_read, started
from .test_kept import WAYS, Movable, index_rows

NEW = Peer(99, 4)


@pytest.mark.parametrize("way", WAYS)
def test_only_keys_with_older_versions_are_searched_for_garbage(way, monkeypatch):
    rig, searched, command = Movable(100), set(), garbage.CollectScattered
    monkeypatch.setattr(garbage, "CollectScattered", lambda ts, keys: searched.update(keys) or command(ts, keys))
    fill(rig, 200)
    between = rig.take_ts()
    next_period(rig)
    put(rig, [b"row000007"])
    way(rig)
    raise_safe_point(rig, between)
    rig.run_for(300)
    collect(rig)
    assert searched == {b"row000007"}
    assert not rig.rows(rig.leader.id, "txn-history")


@pytest.mark.parametrize("change", ["move", "split"])
def test_long_values_are_not_read_after(change):
    rig = Movable(100)
    fill(rig, 200, value=bytes(300))
    rig.nodes[4].inbox.append(SafePointRaised(rig.take_ts()))
    collect(rig)

    def work():
        rig.lead_from_a_snapshot() if change == "move" else rig.split(rig.region, encode_key(b"row000100"))
        next_period(rig)
        collect(rig)

    assert rows_read(rig, work) < (400 if change == "move" else 0) + 50


def test_a_deletion_whose_entry_is_lost_is_repeated_when_its_store_leads_again():
    rig = started()
    for _ in range(2):
        put(rig, [b"a"])
    next_period(rig)
    old = rig.leader
    rig.drop = lambda envelope: old.id in (envelope.from_store, envelope.to_store)
    old.inbox.append(SafePointRaised(rig.take_ts()))
    rig.run_until(lambda: rig.leader_of(1) not in (None, old))
    rig.drop = lambda _: False
    rig.run_for(500)
    assert (index_rows(old), len(rig.rows(old.id, "txn-history"))) == (0, 1)
    rig.order(1, TransferLeader((rig.region.peer_on(old.id),)))
    rig.run_until(lambda: not rig.rows(old.id, "txn-history"))


class Arriving(Movable):
    """Store 4 has indexed a snapshot with expiries, but has not installed it."""

    def __init__(self):
        config = CONFIG.changed(sweep_interval_ms=100, bulk_load_bytes_min=0)
        Cluster.__init__(self, [region(1, b"", b"x"), region(2, b"x", stores=(2, 3, 4))], stores=4, config=config)
        self.leader = self.await_leader(1)
        for _ in range(2):
            put(self, [b"a"], ttl_ms=HOUR_MS)
        self.do(Write([(PUT_EXPIRING, 0, b"far", b"v", HOUR_MS), (PUT_EXPIRING, 0, b"near", b"v", 700)], 9))
        order = ChangePeers((PeerChange(ChangeKind.ADD_LEARNER_NODE, NEW),))
        self.transfer = Transfer(self, lambda: self.order(1, order))
        self.transfer.arrive()

    def far_rows(self):
        return [key for key, _ in self.nodes[4].engine.scan("meta", b"\x0f\x02", b"\x0f\x03") if key.endswith(b"far")]


def test_expiries_outlast_the_sweeps_and_the_pruning_during_their_transfer():
    rig = Arriving()
    store = rig.nodes[4].store
    store.index.add_stale(b"", b"", store.engine.batch())
    rig.run_for(1_000)
    rig.transfer.end()
    rig.run_until(lambda: rig.rows(4, "txn-latest"))
    assert not store.index.missing
    assert not list(disagreements(store))
    assert [key for key in store.index.due_expiries(1 << 60, 9) if key.endswith(b"near")]


@pytest.mark.parametrize("crashes", [False, True])
def test_the_expiries_of_a_failed_transfer_are_pruned(crashes):
    rig = Arriving()
    assert rig.far_rows()
    rig.carry = lambda *_: None
    if crashes:
        rig.crash(4, "all")
        rig.restart(4)
    else:
        rig.transfer.end(succeeds=False)
    rig.run_until(lambda: not rig.far_rows())


def test_a_moved_leader_collects_what_has_arrived_after_its_stores_pass():
    rig = Movable(100)
    for _ in range(2):
        put(rig, [b"a"])
    next_period(rig)
    rig.nodes[4].inbox.append(SafePointRaised(rig.take_ts()))
    rig.run_for(300)
    rig.lead_from_a_snapshot()
    rig.run_until(lambda: not rig.rows(4, "txn-history"))


def test_an_installation_on_a_full_disk_leaves_the_index_to_the_backfill(monkeypatch):
    rig = Movable(100)
    for _ in range(2):
        put(rig, [b"a"])
    store = rig.nodes[4].store
    run_slice = type(store.installer).run_slice
    monkeypatch.setattr(type(store.installer), "run_slice", lambda it, now_ms, _is_full: run_slice(it, now_ms, True))
    monkeypatch.setattr(type(store.index), "write_copied", lambda *_: pytest.fail("it has no room for that"))
    rig.lead_from_a_snapshot()
    rig.run_until(lambda: index_rows(rig.nodes[4]))
