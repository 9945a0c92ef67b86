"""The index stays complete through all that happens to a replica, and does not grow for ever."""

import msgspec
import pytest

from flaredb.model.commands import PUT, PUT_EXPIRING, Write
from flaredb.model.keys import CHANGES_PREFIX, INDEX_END, UNINDEXED_KEY, apply_state_key
from flaredb.model.orders import ChangeKind, TransferLeader
from flaredb.model.region import Peer
from flaredb.store.messages import SafePointRaised
from flaredb.store.txn import garbage
from flaredb.txn import garbage as decisions
from flaredb.txn.commands import BatchRollback
from flaredb.txn.rows import encode_key
from flaredb.wire.records import dump_record, load_record
from tests.store.harness import CONFIG, Cluster, region
from tests.store.ranges.test_merge import merge
from tests.store.txn.rig import Rig, write

from .test_costs import HOUR_MS, collect, events, fill, next_period, put, started


class Movable(Rig):
    def __init__(self, sweep_interval_ms):
        Cluster.__init__(self, [region(1)], stores=4, config=CONFIG.changed(sweep_interval_ms=sweep_interval_ms))
        self.leader = self.await_leader(1)

    def lead_from_a_snapshot(self):
        to = Peer(99, 4)
        self.change(1, (ChangeKind.ADD_LEARNER_NODE, to))
        self.await_caught_up(1, to)
        self.change(1, (ChangeKind.ADD_NODE, to))
        self.order(1, TransferLeader((to,)))
        self.leader = self.run_until(lambda: self.leader_of(1) is self.nodes[4] and self.nodes[4])

    def run_as_release_0_4(self):
        """It writes no index rows, and drops the last field of the apply state."""
        for store in (1, 2, 3):
            self.nodes[store].engine.sync()
            self.crash(store)
            self.restart(store)
            engine = self.nodes[store].engine
            batch = engine.batch()
            batch.delete_range("meta", UNINDEXED_KEY, b"\x10")
            state = load_record(engine.get("raft", apply_state_key(1)), list[msgspec.Raw])
            batch.put("raft", apply_state_key(1), dump_record(state[:3]))
            engine.write(batch)
            for _ in range(2):  # the second start must still know what is missing
                self.nodes[store].engine.sync()
                self.crash(store)
                self.restart(store)
        self.leader = self.await_leader(1)


def index_rows(node):
    return len(list(node.engine.scan("meta", CHANGES_PREFIX, INDEX_END)))


WAYS = [Movable.lead_from_a_snapshot, Movable.run_as_release_0_4]


@pytest.mark.thorough
@pytest.mark.parametrize("way", WAYS)
def test_a_watch_completes_the_index_of_its_own_range(way):
    rig = Movable(HOUR_MS)
    ts = rig.take_ts()
    fill(rig, 600)
    put(rig, [b"a", b"z"], ttl_ms=100)
    rig.run_for(200)
    put(rig, [b"a"])
    way(rig)
    assert events(rig, ts, b"a", b"b") == [b"a"] * 3
    assert (index_rows(rig.leader) < 10) == (way is Movable.run_as_release_0_4)
    assert len(events(rig, ts)) == 605
    assert not rig.leader.store.index.missing_in(encode_key(b""), b"")


@pytest.mark.thorough
@pytest.mark.parametrize("way", WAYS)
def test_young_garbage_and_expiries_that_came_without_an_index_are_collected(way):
    rig = Movable(100)
    early = rig.take_ts()
    for _ in range(2):
        put(rig, [b"a"])
    put(rig, [b"b"], ttl_ms=4_000)
    rig.do(write(BatchRollback([b"c"], rig.take_ts())))
    rig.do(Write([(PUT_EXPIRING, 0, b"raw", b"v", 4_000)], 4))
    due_ms = rig.now_ms + 4_000
    way(rig)
    rig.leader.inbox.append(SafePointRaised(early))
    rig.run_until(lambda: rig.now_ms > due_ms + 500)
    collect(rig)
    left = {cf: len(rig.rows(rig.leader.id, cf)) for cf in ("txn-latest", "txn-history", "default")}
    assert left == {"txn-latest": 1, "txn-history": 0, "default": 0}


@pytest.mark.parametrize("way", WAYS)
def test_a_backfill_reads_the_history_beyond_its_first_slice(way, monkeypatch):
    monkeypatch.setattr("flaredb.store.index.change_index.BACKFILL_ROWS", 3)
    rig = Movable(HOUR_MS)
    ts = rig.take_ts()
    for _ in range(6):
        put(rig, [b"a", b"b"])
    way(rig)
    assert events(rig, ts) == [b"a", b"b"] * 6


def test_a_split_and_a_merge_leave_the_index_as_it_is():
    rig = started()
    ts = rig.take_ts()
    put(rig, [b"a", b"z"])
    left, right = rig.split(rig.region, encode_key(b"m"))
    assert (events(rig, ts, b"", b"m", left), events(rig, ts, b"m", b"", right)) == ([b"a"], [b"z"])
    merge(rig, left.id, 1)
    rig.run_for(200)
    assert events(rig, ts) == [b"a", b"z"]
    assert [(index_rows(node), node.store.index.missing) for node in rig.live()] == [(2, [])] * 3


def test_all_replicas_drop_their_rows_and_a_new_leader_collects_what_they_led_to():
    rig = started()
    collect(rig)
    for _ in range(2):
        fill(rig, 200)
    old, safe_point = rig.leader, rig.take_ts()
    followers = [node for node in rig.live() if node is not old]
    for node in followers:
        node.inbox.append(SafePointRaised(safe_point))
    rig.run_until(lambda: not any(map(index_rows, followers)))
    rig.order(1, TransferLeader((rig.region.peer_on(followers[0].id),)))
    rig.run_until(lambda: not rig.rows(old.id, "txn-history"))
    old.inbox.append(SafePointRaised(safe_point))
    rig.run_until(lambda: not index_rows(old))


def test_a_record_below_the_safe_point_is_collected_by_the_next_pass():
    rig = started()
    late = rig.take_ts()
    next_period(rig)
    collect(rig)
    rig.do(write(BatchRollback([b"a"], late)))
    collect(rig)
    assert not rig.rows(rig.leader.id, "txn-history")


def test_a_key_with_more_garbage_than_a_command_removes_is_taken_again(monkeypatch):
    monkeypatch.setattr(decisions, "KEY_ROWS_MAX", 3)
    rig = started()
    collect(rig)
    for _ in range(20):
        put(rig, [b"a", b"b"])
    collect(rig)
    assert not rig.rows(rig.leader.id, "txn-history")


def test_after_a_refused_deletion_the_region_is_read_again(monkeypatch):
    rig = started()
    collect(rig)
    for _ in range(2):
        fill(rig, 200)
    with monkeypatch.context() as patch:
        patch.setattr(garbage, "WAIT_MS_MAX", 50)
        patch.setattr(garbage, "take_request", lambda *_: None)
        collect(rig)
    assert (len(rig.rows(rig.leader.id, "txn-history")), index_rows(rig.leader)) == (200, 0)
    collect(rig)
    assert not rig.rows(rig.leader.id, "txn-history")


def test_values_that_are_renewed_leave_no_rows_for_their_earlier_expiries():
    rig = started()
    for _ in range(10):
        put(rig, [b"a"], ttl_ms=HOUR_MS)
        rig.do(Write([(PUT_EXPIRING, 0, b"raw", b"v", HOUR_MS)], 4))
    next_period(rig)
    collect(rig)
    assert index_rows(rig.leader) == 2
    rig.do(Write([(PUT, 0, b"raw", b"v")], 4))
    assert index_rows(rig.leader) == 1


def test_an_expired_raw_row_is_not_forgotten_while_its_region_has_no_leader():
    rig = started()
    rig.do(Write([(PUT_EXPIRING, 0, b"raw", b"v", 3_000)], 4))
    rig.run_for(50)
    rig.drop = lambda _: True
    for _ in range(5):
        next_period(rig)
    assert all(rig.rows(store) for store in (1, 2, 3))
    rig.drop = lambda _: False
    rig.run_until(lambda: not any(rig.rows(node.id) or index_rows(node) for node in rig.live()), 30_000)
