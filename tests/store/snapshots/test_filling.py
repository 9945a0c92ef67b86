"""No write waits for a replica that installs a snapshot, or for a handover that went wrong."""

import pytest

from flaredb.engine.base import Pressure
from flaredb.model.orders import ChangePeers, PeerChange, TransferLeader
from flaredb.model.region import PeerRole
from flaredb.raft import MessageType
from flaredb.store.snapshots.filling import VALID_ELECTIONS
from flaredb.wire.peers.messages import FillingNotice
from flaredb.wire.peers.untagged import from_envelope
from tests.store.harness import TICK_MS, is_installing, put
from tests.store.move_rig import ADD, LEARNER, NEW, R1, cluster, fill, follower_of

ELECTION_MS = 10 * TICK_MS
FLUSHING = Pressure(unflushed_memtables=1)


def learner_that_installs(**config):
    """Its table files wait for a flush, which ``finish`` ends."""
    made = cluster(bulk_load_bytes_min=0, **config)
    fill(made, 5)
    made.nodes[4].engine.backlog = FLUSHING
    made.change(1, (LEARNER, NEW))
    made.run_until(lambda: made.nodes[4].store.applying_snapshots)
    made.run_for(4 * TICK_MS)
    return made


def voter_that_installs():
    made = cluster(stores=3, bulk_load_bytes_min=0, raft_log_gc_count_limit=30, raft_log_gc_threshold=10)
    slow = follower_of(made, 1)
    made.crash(slow.store_id)
    fill(made, 60)
    made.run_until(lambda: made.leader_of(1).store.peers[R1].storage.apply_state.truncated_index > 40)
    node = made.restart(slow.store_id)
    node.engine.backlog = FLUSHING
    made.run_until(lambda: node.store.applying_snapshots)
    made.run_for(4 * TICK_MS)
    return made, slow


def finish(made, meta):
    made.nodes[meta.store_id].engine.backlog = Pressure()
    made.run_until(lambda: not is_installing(made.nodes[meta.store_id].store.peers[R1]))


def lagging(made):
    return [meta.id for meta in made.await_leader(1).reports[-1].heartbeat.pending_peers]


def put_ms(made):
    began_ms = made.now_ms
    assert made.put(made.newest(1), b"k", b"v") is None
    return made.now_ms - began_ms


@pytest.mark.parametrize("idle_elections", [0, 3])
def test_a_learner_lags_and_is_not_promoted_until_it_has_its_rows(idle_elections):
    made = learner_that_installs(idle_elections=idle_elections)
    made.order(1, ChangePeers((PeerChange(ADD, NEW),)))
    made.run_for(5 * ELECTION_MS)
    assert made.newest(1).peer(NEW.id).role is PeerRole.LEARNER
    reports = [each.heartbeat for each in made.leader_of(1).reports if each.heartbeat.region.peer(NEW.id)]
    assert all(NEW in each.pending_peers for each in reports)
    finish(made, NEW)
    made.run_until(lambda: not lagging(made), TICK_MS)
    made.change(1, (ADD, NEW))


def test_it_lags_until_it_has_applied_what_came_meanwhile():
    made = learner_that_installs(apply_operations_max=1)
    fill(made, 40)
    applied_index = made.leader_of(1).store.peers[R1].applied_index
    made.run_for(4 * TICK_MS)
    finish(made, NEW)
    made.run_until(lambda: not lagging(made))
    assert made.nodes[4].store.peers[R1].applied_index >= applied_index


def test_a_new_leader_never_reports_it_as_filled():
    made = learner_that_installs()
    successor = follower_of(made, 1)
    node = made.nodes[successor.store_id]
    made.order(1, TransferLeader((successor,)))
    made.run_for(3 * ELECTION_MS)
    assert node.reports
    assert all(NEW in each.heartbeat.pending_peers for each in node.reports)


def test_it_says_so_after_a_restart():
    made = learner_that_installs()
    made.crash(4)
    made.run_for(3 * ELECTION_MS)
    made.restart(4).engine.backlog = FLUSHING
    made.run_for(ELECTION_MS)
    assert lagging(made) == [NEW.id]


def test_a_move_goes_on_if_the_last_notice_is_lost():
    made = learner_that_installs()
    made.drop = lambda envelope: type(from_envelope(envelope)) is FillingNotice
    finish(made, NEW)
    made.run_until(lambda: not lagging(made), VALID_ELECTIONS * ELECTION_MS + 2 * TICK_MS)


def test_no_write_waits_for_a_transfer_to_a_voter_that_installs():
    made, slow = voter_that_installs()
    assert lagging(made) == [slow.id]
    made.order(1, TransferLeader((slow,)))
    assert put_ms(made) < TICK_MS
    finish(made, slow)
    made.run_until(lambda: not lagging(made), TICK_MS)
    made.order(1, TransferLeader((slow,)))
    made.run_until(lambda: made.leader_of(1) is made.nodes[slow.store_id], TICK_MS)


def test_a_leader_that_must_go_chooses_the_voter_that_has_its_rows():
    made, slow = voter_that_installs()
    leader = made.await_leader(1)
    other = next(meta for meta in made.newest(1).peers if meta.store_id not in (leader.id, slow.store_id))
    made.order(1, TransferLeader((slow, other)))
    made.run_until(lambda: made.leader_of(1) is made.nodes[other.store_id], TICK_MS)


@pytest.mark.parametrize("why", ["lost", "behind a change"])
def test_a_request_to_campaign_that_had_no_effect_is_repeated(why):
    """A follower that reads it in one step with the commit of a change of members may not campaign yet."""
    made = cluster()
    leader, successor = made.await_leader(1), follower_of(made, 1)
    node = made.nodes[successor.store_id]
    if why == "lost":
        made.drop = lambda envelope: envelope.message.msg_type is MessageType.MsgTimeoutNow
    else:
        peer = leader.store.peers[R1]
        made.order(1, ChangePeers((PeerChange(LEARNER, NEW),)))
        made.round()
        made.run_until(
            lambda: any(each.from_store == node.id and each.message.index == peer.last_index for each in made.sent)
        )
        made.runs = lambda each: each is not node
        made.run_until(lambda: peer.region.peer(NEW.id))
    made.order(1, TransferLeader((successor,)))
    made.run_until(lambda: any(each.message.msg_type is MessageType.MsgTimeoutNow for each in made.sent))
    made.drop, made.runs = lambda envelope: False, lambda each: True
    token = made.send(leader, made.newest(1), put(b"k", b"v"))
    made.run_until(lambda: token in leader.answers, 2 * TICK_MS)
    assert leader.answers[token].leader.id == successor.id
