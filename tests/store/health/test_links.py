"""Timers of the store on links that are long or busy."""

import pytest

from flaredb.model.commands import Get
from flaredb.raft import MessageType
from flaredb.store.messages import LinksMeasured, RaftReceived
from flaredb.store.writes.full_disks import drops_append
from tests.store.harness import CONFIG, Cluster, put, region
from tests.store.writes.test_full_disks import RESERVE, fill

FOUND = region(1)


def started(**settings):
    cluster = Cluster([FOUND], config=CONFIG.changed(hibernate_regions=False, **settings))
    assert cluster.put(FOUND, b"k", b"v") is None
    cluster.run_for(200)
    return cluster, cluster.await_leader(1)


@pytest.mark.parametrize(("round_trip_ms", "stays"), [(50, False), (300, True)])
def test_a_long_link_may_be_silent_for_longer_but_not_for_ever(round_trip_ms, stays):
    cluster, leader = started()
    for node in cluster.live():
        node.inbox.append(LinksMeasured(dict.fromkeys(cluster.nodes.keys() - {node.id}, round_trip_ms), ()))
    cluster.run_for(200)
    cluster.drop = lambda envelope: leader.id in (envelope.from_store, envelope.to_store)
    cluster.run_for(1_200)
    assert [node.store.peers[1].leader_id == FOUND.peers[leader.id - 1].id for node in cluster.live()] == [stays] * 3
    cluster.run_until(lambda: not leader.store.peers[1].is_leader and cluster.leader_of(1), 2_000)


def test_a_write_times_out_only_when_its_entries_no_longer_move():
    cluster, leader = started(write_timeout_ms=1_000)
    cluster.drop = lambda envelope: envelope.message.msg_type is MessageType.MsgAppend
    token = cluster.send(leader, FOUND, put(b"k", b"slow"))
    for _ in range(25):
        leader.inbox.append(LinksMeasured({}, tuple((each, FOUND.id) for each in cluster.nodes.keys() - {leader.id})))
        cluster.run_for(200)
    assert token not in leader.answers
    assert not leader.store.stuck.region_ids
    cluster.run_until(lambda: token in leader.answers, 1_000)


@pytest.mark.parametrize("at_follower", [False, True])
def test_a_response_counts_although_its_round_was_repeated(at_follower):
    cluster, leader = started(read_mode="read-index")
    node = next(node for node in cluster.live() if (node is not leader) == at_follower)
    late = []

    def holds(envelope):
        message = envelope.message
        is_held = envelope.to_store == node.id and bool(message.entries if at_follower else message.context)
        late.extend([envelope] * is_held)
        return is_held

    cluster.drop = holds
    token = cluster.send(node, FOUND, Get(0, b"k"), replica_read=at_follower)
    cluster.run_for(700)
    assert token not in node.answers
    cluster.step_node(node, [RaftReceived(late[:1])])
    assert node.answers[token] == b"v"


@pytest.mark.parametrize("is_leader_asleep", [True, False])
def test_a_late_message_that_wakes_a_follower_leaves_it_with_a_leader(is_leader_asleep):
    cluster = Cluster([FOUND])
    leader = cluster.await_leader(1)
    woken, last = (node for node in cluster.live() if node is not leader)
    assert cluster.put(FOUND, b"k", b"v") is None
    assert cluster.call(woken, FOUND, Get(0, b"k"), replica_read=True) == b"v"
    late = next(
        e for e in cluster.sent if e.to_store == woken.id and e.message.msg_type is MessageType.MsgReadIndexResp
    )
    held = []
    cluster.drop = lambda e: e.from_store == last.id and getattr(e, "hibernate", False) and not held.append(e)
    cluster.run_until(lambda: held and not woken.store.awake)
    cluster.drop = lambda _: False
    for node, envelope in [(woken, late), (leader, held[0])][:: -1 if is_leader_asleep else 1]:
        cluster.round(0)
        cluster.step_node(node, [RaftReceived([envelope])])
    cluster.sent.clear()
    cluster.run_until(lambda: not any(node.store.awake for node in cluster.live()))
    assert MessageType.MsgRequestPreVote not in {each.message.msg_type for each in cluster.sent}


def report_backlog(cluster, leader, polls):
    for _ in range(polls):
        leader.inbox.append(LinksMeasured({}, tuple((each, FOUND.id) for each in cluster.nodes.keys() - {leader.id})))
        cluster.run_for(200)


@pytest.mark.thorough
def test_a_region_is_stuck_in_the_end_although_bytes_trickle():
    cluster, leader = started()
    cluster.drop = lambda envelope: envelope.message.msg_type is MessageType.MsgAppend
    cluster.send(leader, FOUND, put(b"k", b"slow"))
    report_backlog(cluster, leader, 120)
    assert leader.store.stuck.region_ids == (FOUND.id,)


@pytest.mark.thorough
def test_entries_that_are_sent_again_and_again_are_no_progress():
    cluster, leader = started(write_timeout_ms=1_000)
    cluster.drop = lambda envelope: bool(envelope.message.entries)  # as followers without room do
    token = cluster.send(leader, FOUND, put(b"k", b"refused"))
    report_backlog(cluster, leader, 60)
    assert token in leader.answers
    assert leader.store.stuck.region_ids == (FOUND.id,)


@pytest.mark.parametrize("has_quorum", [False, True])
def test_a_transfer_of_leadership_waits_for_moving_entries_if_writes_would_too(has_quorum):
    cluster, leader = started()
    node = leader.store.peers[1].node
    transferee, other = (meta.id for meta in FOUND.peers if meta.store_id != leader.id)
    cluster.drop = lambda e: e.message.msg_type is MessageType.MsgAppend and not (has_quorum and e.to_peer == other)
    cluster.send(leader, FOUND, put(b"k", b"slow"))
    cluster.run_for(100)
    node.transfer_leader(transferee)
    report_backlog(cluster, leader, 15)
    assert node.is_transferring != has_quorum
    cluster.run_until(lambda: not node.is_transferring, 2_000)


def test_a_full_follower_learns_that_it_is_needed_however_long_the_entries_travel():
    cluster, leader = started()
    follower = next(node for node in cluster.live() if node is not leader)
    fill(cluster, follower, left_bytes=RESERVE // 4)
    store = follower.store
    peer = store.peers[1]
    cluster.drop = lambda envelope: bool(envelope.message.entries)
    cluster.send(leader, FOUND, put(b"k", b"slow"))
    cluster.run_for(100)
    append = next(each.message for each in reversed(cluster.sent) if each.message.entries)
    assert drops_append(store, peer, append)
    store.set_time(store.now_ms + 7_000)
    assert not drops_append(store, peer, append)


def test_a_short_silence_on_a_long_link_wakes_a_hibernating_leader_instead_of_deposing_it():
    cluster = Cluster([FOUND])
    leader = cluster.await_leader(1)
    for node in cluster.live():
        node.inbox.append(LinksMeasured(dict.fromkeys(cluster.nodes.keys() - {node.id}, 300), ()))
    cluster.run_until(lambda: not any(node.store.awake for node in cluster.live()))
    cluster.sent.clear()
    cluster.drop = lambda envelope: envelope.from_store == leader.id
    cluster.run_for(700)
    cluster.drop = lambda _: False
    cluster.run_for(3_000)
    assert MessageType.MsgRequestPreVote not in {each.message.msg_type for each in cluster.sent}
