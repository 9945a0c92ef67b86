"""The log that a leader keeps follows the size of its region, and is longer for a replica that catches up."""

import pytest

from flaredb.model.orders import ChangePeers, PeerChange
from flaredb.raft import MessageType
from flaredb.store import settings
from tests.store.move_rig import LEARNER, NEW, R1, cluster, fill, follower_of

ENTRIES_MIN = 20


@pytest.fixture(autouse=True)
def short_logs(monkeypatch):
    monkeypatch.setattr(settings, "LOG_BYTES_MIN", ENTRIES_MIN * settings.LOG_BYTES_PER_ENTRY)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("region_bytes", "given", "snapshots"),
    [(0, {}, 1), (1_000_000, {}, 0), (1_000_000, {"raft_log_gc_count_limit": ENTRIES_MIN}, 1)],
)
def test_a_store_that_was_down_gets_a_large_region_from_the_log(region_bytes, given, snapshots):
    made = cluster(stores=3, raft_log_gc_threshold=5, raft_log_gc_tick_interval_ms=100, **given)
    made.put(made.newest(1), b"large", bytes(region_bytes // 2 + 1))
    made.put(made.newest(1), b"larger", bytes(region_bytes // 2 + 1))
    fill(made, 10)
    made.run_for(1_000)
    slow = follower_of(made, 1)
    made.crash(slow.store_id)
    fill(made, 60)
    made.run_for(10_000)
    made.restart(slow.store_id)
    made.await_caught_up(1, slow)
    assert made.snapshots_sent == snapshots


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("written", "afterwards", "snapshots"), [(5 * ENTRIES_MIN, 0, 1), (5 * ENTRIES_MIN, 5 * ENTRIES_MIN, 2)]
)
def test_what_is_written_while_a_snapshot_travels_is_kept_for_its_receiver(written, afterwards, snapshots):
    made = cluster(raft_log_gc_threshold=5, raft_log_gc_tick_interval_ms=100)
    fill(made, 5)
    held, carry = [], made.carry
    made.carry = lambda *each: held.append(each)
    made.order(1, ChangePeers((PeerChange(LEARNER, NEW),)))
    made.run_until(lambda: held)
    fill(made, written)
    made.drop = lambda each: each.to_store == NEW.store_id and each.message.msg_type is MessageType.MsgAppend
    made.carry = carry
    carry(*held[0])
    fill(made, afterwards)
    made.run_for(1_000)
    made.drop = lambda _: False
    made.await_caught_up(1, NEW)
    leader = made.await_leader(1)
    assert made.rows(NEW.store_id) == made.rows(leader.id)
    assert made.snapshots_sent == snapshots
    made.run_until(lambda: leader.store.peers[R1].storage.apply_state.truncated_index > written)
