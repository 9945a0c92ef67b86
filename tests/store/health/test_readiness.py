"""A replica that is far behind gets no leadership, and keeps its store from being ready. Others do not."""

import pytest

from flaredb.engine.base import Pressure
from flaredb.model.commands import PUT, Write
from flaredb.model.orders import TransferLeader
from flaredb.raft import MessageType
from flaredb.store.health.readiness import BEHIND_ELECTIONS, CHECK_ELECTIONS
from flaredb.store.health.report import health_of, lags_now, lasting_lags
from flaredb.store.messages import HEALTH_EVENTS, READINESS
from flaredb.store.replication import backlog, transfer_leader
from tests.store.harness import TICK_MS, put
from tests.store.move_rig import LEARNER, NEW, R1, cluster, fill, follower_of

pytestmark = pytest.mark.thorough

ELECTION_MS = 10 * TICK_MS
NOTICED_MS = (CHECK_ELECTIONS + BEHIND_ELECTIONS + 1) * ELECTION_MS
SHORT_LOG = {"raft_log_gc_count_limit": 30, "raft_log_gc_threshold": 10}


def is_ready(node):
    return not node.store.readiness.behind()


def all_ready(made):
    return all(map(is_ready, made.live()))


def started(**config):
    made = cluster(**{"stores": 3, **config})
    made.run_until(lambda: all_ready(made))
    return made, made.await_leader(1), follower_of(made, 1)


def stays_ready(made, duration_ms, each_tick=lambda: None):
    for _ in range(duration_ms // TICK_MS):
        each_tick()
        made.run_for(TICK_MS)
        assert all_ready(made)


def drop_to(made, meta, kind, region_id=None):
    made.drop = lambda each: (
        each.to_store == meta.store_id and each.message.msg_type is kind and region_id in (None, each.region_id)
    )


def rows(count):
    return Write([(PUT, 0, b"%03d" % number, b"v") for number in range(count)], 4 * count)


def with_backlog():
    """A follower that is back has stored the log, and needs six election timeouts to apply it."""
    made, leader, slow = started(apply_operations_max=1, raft_log_gc_threshold=1_000)
    made.crash(slow.store_id)
    for _ in range(20):
        made.call(leader, made.newest(1), rows(30))
    node, led = made.restart(slow.store_id), leader.store.peers[R1]
    made.run_until(lambda: led.node.progress[slow.id].matched == led.last_index)
    return made, leader, slow, node


def lag(made, node):
    return made.leader_of(1).store.peers[R1].applied_index - node.store.peers[R1].applied_index


def test_a_follower_with_a_backlog_is_reported_and_leads_only_once_it_has_applied_it():
    made, leader, slow, node = with_backlog()
    made.run_until(lambda: leader.reports[-1].heartbeat.pending_peers == [slow], ELECTION_MS)
    made.order(1, TransferLeader((slow,)))
    made.round()
    assert not leader.store.peers[R1].node.is_transferring
    made.run_until(lambda: not leader.reports[-1].heartbeat.pending_peers)
    assert lag(made, node) == 0
    made.order(1, TransferLeader((slow,)))
    made.run_until(lambda: made.leader_of(1) is node, TICK_MS)


def test_a_transfer_that_began_before_the_backlog_was_known_is_cancelled(monkeypatch):
    monkeypatch.setattr(backlog, "BACKLOG_BYTES_MAX", 1_000)
    made, leader, slow, _ = with_backlog()
    made.order(1, TransferLeader((slow,)))
    made.run_until(lambda: leader.store.peers[R1].node.is_transferring, TICK_MS)
    token = made.send(leader, made.newest(1), put(b"k", b"v"))
    made.run_until(lambda: token in leader.answers, ELECTION_MS - TICK_MS)
    assert leader.answers[token] is None


def test_no_transfer_begins_to_a_follower_that_lacks_few_but_large_entries(monkeypatch):
    monkeypatch.setattr(transfer_leader, "LAG_BYTES_MAX", 1_000)
    made, leader, slow = started()
    drop_to(made, slow, MessageType.MsgAppend)
    for _ in range(3):
        made.put(made.newest(1), b"k", bytes(600))
    assert "of the log" in transfer_leader.refusal(leader.store.peers[R1], slow)


def test_a_store_is_not_ready_before_it_has_applied_what_it_missed():
    made, _, _, node = with_backlog()
    made.run_until(lambda: is_ready(node))
    assert lag(made, node) == 0


@pytest.mark.parametrize("lacks", [MessageType.MsgAppend, MessageType.MsgSnapshot, "rows"])
@pytest.mark.parametrize("restarts", [True, False])
def test_a_store_is_not_ready_while_a_voter_waits(lacks, restarts):
    made, leader, slow = started(bulk_load_bytes_min=0, **SHORT_LOG)
    made.drop = lambda envelope: envelope.to_store == slow.store_id
    if lacks is MessageType.MsgAppend:
        fill(made, 3)
    else:
        fill(made, 60)
        made.run_until(lambda: leader.store.peers[R1].storage.apply_state.truncated_index > 40)
    if restarts:
        made.crash(slow.store_id)
        made.restart(slow.store_id)
    node = made.nodes[slow.store_id]
    drop_to(made, slow, lacks)
    node.engine.backlog = Pressure(unflushed_memtables=int(lacks == "rows"))
    made.run_until(lambda: not is_ready(node), 0 if restarts else NOTICED_MS)
    with pytest.raises(AssertionError, match="in time"):
        made.run_until(lambda: is_ready(node), 5 * ELECTION_MS)
    assert node.store.peers[R1].leader_id
    assert is_ready(leader)
    made.drop, node.engine.backlog = lambda _envelope: False, Pressure()
    made.run_until(lambda: is_ready(node))
    assert made.rows(node.id) == made.rows(leader.id)


@pytest.mark.parametrize("config", [SHORT_LOG, {"raft_log_gc_threshold": 1_000}], ids=["snapshot", "log"])
def test_a_store_waits_for_the_regions_of_a_split_that_it_has_missed(config):
    made, leader, slow = started(**config)
    made.crash(slow.store_id)
    new, old = made.split(made.newest(1), b"z")
    for number in range(60):
        made.put(old, b"z%d" % number, b"")
        made.put(new, b"a%d" % number, b"")
    made.run_for(ELECTION_MS)
    node = made.restart(slow.store_id)
    drop_to(made, slow, MessageType.MsgSnapshot if config is SHORT_LOG else MessageType.MsgAppend, new.id)
    with pytest.raises(AssertionError, match="in time"):
        made.run_until(lambda: is_ready(node), 6 * ELECTION_MS)
    assert [peer.region.id for peer in node.store.readiness.behind()] == [new.id]
    made.drop = lambda _envelope: False
    made.run_until(lambda: is_ready(node))
    assert made.rows(node.id) == made.rows(leader.id)


@pytest.mark.parametrize("read_mode", ["lease", "read-index"])
@pytest.mark.parametrize("stores", [(1,), (2,), (1, 2, 3)])
def test_stores_become_ready_after_a_restart_and_regions_hibernate_again(stores, read_mode):
    made, _, _ = started(read_mode=read_mode)
    fill(made, 3)
    made.run_until(lambda: not any(node.store.awake for node in made.live()))
    for store_id in stores:
        made.crash(store_id)
    assert not any(is_ready(made.restart(store_id)) for store_id in stores)
    made.run_until(lambda: all_ready(made), 4 * ELECTION_MS)
    made.run_until(lambda: not any(node.store.awake for node in made.live()))
    assert all_ready(made)


def test_load_a_split_and_a_transfer_leave_stores_ready_and_no_replica_lagging():
    made, leader, other = started(apply_operations_max=4)
    stays_ready(made, NOTICED_MS, lambda: made.send(leader, made.newest(1), rows(30)))
    assert not any(report.heartbeat.pending_peers for report in leader.reports[1:])
    made.order(1, TransferLeader((other,)))
    stays_ready(made, ELECTION_MS)
    made.split(made.newest(1), b"m")
    assert all_ready(made)
    stays_ready(made, ELECTION_MS)


@pytest.mark.parametrize("lacks", [MessageType.MsgSnapshot, "rows"])
def test_a_store_stays_ready_while_a_replica_moves_to_it(lacks):
    made, _, _ = started(stores=4, bulk_load_bytes_min=0)
    fill(made, 5)
    drop_to(made, NEW, lacks)
    made.nodes[4].engine.backlog = Pressure(unflushed_memtables=1)
    made.change(1, (LEARNER, NEW))
    stays_ready(made, NOTICED_MS)
    assert R1 in made.nodes[4].store.peers


def test_no_store_stays_ready_without_a_majority():
    made, leader, _ = started()
    made.drop = lambda _envelope: True
    made.run_until(lambda: not any(map(is_ready, made.live())), NOTICED_MS)
    assert not leader.store.readiness.behind()[0].leader_id


def test_pd_is_told_at_once_when_a_store_falls_behind_and_when_it_has_caught_up():
    made, _, _, node = with_backlog()

    def told():
        return sum(note.event == READINESS for note in node.notes)

    assert READINESS in HEALTH_EVENTS
    made.run_for(TICK_MS)
    before = told()
    assert before
    assert health_of(node.store).is_behind
    made.run_until(lambda: is_ready(node))
    made.run_for(ELECTION_MS)
    assert (told(), health_of(node.store).is_behind) == (before + 1, False)


def test_a_leader_knows_which_voter_lacks_what_was_committed():
    made, leader, slow = started()
    drop_to(made, slow, MessageType.MsgAppend)
    made.put(made.newest(1), b"k", b"v")
    lags = lags_now(leader.store)
    made.run_for(ELECTION_MS)
    assert [lag.voter for lag in lasting_lags(leader.store, lags)] == [slow]
    made.drop = lambda _: False
    made.run_until(lambda: not lasting_lags(leader.store, lags))
