"""One snapshot fills a replica, whatever happens to its region while it travels."""

from dataclasses import replace
from typing import Any

import pytest

from flaredb.model.orders import SplitOrder, SplitPolicy, TransferLeader
from flaredb.raft import MessageType, ProgressState
from flaredb.store.messages import SendSnapshot, SnapshotReceived, SnapshotSent
from flaredb.store.snapshots.aborts import reason_to_abort
from tests.store.harness import Cluster, Node, cut_chunks
from tests.store.move_rig import LEARNER, NEW, R1, REMOVE, cluster, fill, follower_of

SHORT_LOG = {"raft_log_gc_count_limit": 30, "raft_log_gc_threshold": 5}


class SlowMove:
    """A new learner whose first snapshot travels until ``arrive``. Others are refused meanwhile, or are held too."""

    def __init__(self, holds_others: bool = False, **config: Any) -> None:
        self.made: Cluster = cluster(**config)
        self.held: list[tuple[Node, SendSnapshot, list[bytes]]] = []
        self._holds_others = holds_others
        fill(self.made, 10)
        self.made.carry = self._carry
        self.made.change(1, (LEARNER, NEW))
        self.made.run_until(lambda: self.held)

    def _carry(self, node: Node, effect: SendSnapshot) -> None:
        chunks = cut_chunks(effect)
        if self.held and not self._holds_others:
            node.inbox.append(SnapshotSent(effect.envelope.region_id, effect.envelope.to_peer, False))
        else:
            self.held.append((node, effect, chunks))

    def arrive(self) -> None:
        sender, effect, chunks = self.held[0]
        receiver = self.made.nodes[NEW.store_id]
        receiver.inbox.append(SnapshotReceived(effect.envelope, receiver.files.save(chunks)))
        sender.inbox.append(SnapshotSent(R1, NEW.id, True))

    def change_leader(self) -> None:
        made, heir = self.made, follower_of(self.made, 1)
        made.order(1, TransferLeader((heir,)))
        made.run_until(lambda: made.leader_of(1) is made.nodes[heir.store_id])

    def why_abort(self) -> str | None:
        sender, effect, _ = self.held[0]
        return reason_to_abort(sender.store, effect.envelope)

    def leader(self) -> Any:
        return self.made.await_leader(1).store.peers[R1]

    def check_filled(self) -> None:
        made = self.made
        made.await_caught_up(1, NEW)
        made.run_until(lambda: made.rows(4) == made.rows(made.await_leader(1).id))


def test_the_snapshot_of_a_former_leader_fills_the_replica() -> None:
    move = SlowMove()
    move.change_leader()
    fill(move.made, 20, value_bytes=11)
    move.arrive()
    move.check_filled()


def test_a_new_leader_does_not_wait_for_its_own_snapshot_once_the_log_will_do() -> None:
    move = SlowMove(holds_others=True)
    move.change_leader()
    fill(move.made, 20, value_bytes=11)
    move.made.run_until(lambda: move.leader().node.progress[NEW.id].state is ProgressState.Snapshot)
    move.arrive()
    move.check_filled()


@pytest.mark.thorough
def test_a_new_leader_keeps_its_log_for_the_snapshot_of_the_former_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flaredb.store.settings.LOG_BYTES_MIN", 30 * 1024)
    move = SlowMove(raft_log_gc_threshold=5)
    move.change_leader()
    fill(move.made, 80, value_bytes=11)
    move.made.run_for(2_000)
    move.arrive()
    move.check_filled()


@pytest.mark.thorough
def test_the_log_outlasts_its_limits_until_the_receiver_has_caught_up() -> None:
    move = SlowMove(**SHORT_LOG)
    made = move.made
    fill(made, 200, value_bytes=11)
    made.drop = lambda envelope: envelope.to_store == 4 and envelope.message.msg_type is MessageType.MsgAppend
    move.arrive()
    made.run_for(2_000)
    made.drop = lambda envelope: False
    move.check_filled()
    made.run_until(lambda: move.leader().storage.apply_state.truncated_index > 200)


@pytest.mark.thorough
def test_the_log_is_not_kept_for_a_receiver_that_falls_further_behind() -> None:
    move = SlowMove(**SHORT_LOG)
    made = move.made
    fill(made, 100, value_bytes=11)
    made.drop = lambda envelope: envelope.to_store == 4 and envelope.message.msg_type is MessageType.MsgAppend
    move.arrive()
    fill(made, 40, value_bytes=12)
    made.run_until(lambda: move.leader().storage.apply_state.truncated_index > 100)


def test_a_snapshot_from_before_a_split_fills_all_pieces() -> None:
    move = SlowMove()
    made = move.made
    made.split(made.newest(1), b"key0003", b"key0006")
    for region_id, key in ((101, b"a"), (102, b"key0004"), (1, b"z")):
        assert made.put(made.newest(region_id), key, b"later") is None
    made.run_for(2_000)
    move.arrive()
    move.check_filled()
    assert made.snapshots_sent == 1


def test_the_pieces_get_snapshots_of_their_own_if_that_one_fails() -> None:
    move = SlowMove()
    made = move.made
    made.split(made.newest(1), b"key0003")
    made.run_for(500)
    del made.carry
    move.held[0][0].inbox.append(SnapshotSent(R1, NEW.id, False))
    move.check_filled()


@pytest.mark.thorough
def test_a_change_of_members_does_not_end_a_split_check(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flaredb.store.replicas.resampling.SLICE_ROWS", 1)
    made = cluster()
    fill(made, 100)
    made.await_leader(1).store.peers[R1].stats.sample.reopen()
    leader = made.order(1, SplitOrder(SplitPolicy.SCAN))
    made.change(1, (LEARNER, NEW))
    assert R1 in leader.store.split_checks.checks
    made.run_until(lambda: made.newest(101))


@pytest.mark.parametrize("end", ["sent", "receive"])
def test_a_transfer_is_aborted_when_either_of_its_replicas_is_removed(end: str) -> None:
    move = SlowMove()
    sender = move.leader().meta
    move.change_leader()
    move.made.split(move.made.newest(1), b"key0003")
    assert move.why_abort() is None
    move.made.change(1, (REMOVE, sender if end == "sent" else NEW))
    move.made.run_until(move.why_abort)
    assert f"{end} it was removed" in move.why_abort()


def test_a_transfer_is_aborted_if_its_log_fills_the_disk() -> None:
    move = SlowMove(raft_log_gc_size_limit_bytes=1_000)
    move.leader().storage.log_size_bytes += 1 << 20
    assert move.why_abort() is None
    space = move.held[0][0].store.space
    space.disk = replace(space.disk, capacity_bytes=9, available_bytes=1, reserve_bytes=1)
    assert "the disk needs the space" in move.why_abort()


@pytest.mark.thorough
def test_a_learner_is_pending_until_it_has_what_was_written_during_its_transfer() -> None:
    move = SlowMove()
    made = move.made
    fill(made, 20, value_bytes=11)
    made.run_for(5_000)
    made.drop = lambda envelope: envelope.to_store == 4 and envelope.message.msg_type is MessageType.MsgAppend
    move.arrive()
    made.run_for(5_000)
    assert move.leader().node.progress[NEW.id].matched
    assert move.leader().reports.pending == (NEW,)
    made.drop = lambda envelope: False
    made.run_until(lambda: not move.leader().reports.pending)


@pytest.mark.thorough
def test_a_piece_keeps_its_log_while_the_snapshot_of_its_parent_travels() -> None:
    move = SlowMove(**SHORT_LOG)
    made = move.made
    made.split(made.newest(1), b"key0003")
    for number in range(100):
        assert made.put(made.newest(101), b"a%d" % number, b"x") is None
    made.run_for(2_000)
    move.arrive()
    move.check_filled()
    made.run_until(lambda: made.await_leader(101).store.awake[101].storage.apply_state.truncated_index > 90)
