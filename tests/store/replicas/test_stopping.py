"""Stores that stop together, as those of one machine do, hand their leaders to the stores that stay."""

import pytest

from flaredb.model.orders import TransferLeader
from flaredb.store.messages import LeadersHandedOver, ShutdownStarted
from tests.store.harness import Cluster, region

REGION = region(1, b"", b"")


def started():
    made = Cluster([REGION])
    assert made.put(REGION, b"a", b"1") is None
    made.run_for(50)
    leader = made.await_leader(1)
    return made, leader, *(node for node in made.live() if node is not leader)


@pytest.mark.parametrize("ahead_ms", [0, 20])
def test_one_election_takes_the_leader_past_a_sibling(ahead_ms):
    made, leader, sibling, other = started()
    term = leader.store.peers[1].term
    sibling.inbox.append(LeadersHandedOver())
    made.run_for(ahead_ms)
    leader.inbox.append(LeadersHandedOver())
    made.run_until(lambda: other.store.peers[1].is_leader, limit_ms=leader.store.speed.election_ms - 1)
    assert other.store.peers[1].term == term + 1


def test_nobody_waits_for_a_successor_if_all_stop():
    made, leader, *others = started()
    for node in (leader, *others):
        node.inbox.append(LeadersHandedOver())
    made.run_for(20)
    assert not leader.store.led_count
    assert leader.store.peers[1].is_leader


@pytest.mark.parametrize("stop", [LeadersHandedOver, ShutdownStarted])
def test_pd_can_give_a_stopping_store_leaders_only_after_its_restart(stop):
    made, leader, stopping, _ = started()
    order = TransferLeader((REGION.peer_on(stopping.id),))
    stopping.inbox.append(stop())
    made.run_for(20)
    made.order(1, order)
    made.run_for(20)
    assert made.leader_of(1) is leader
    assert not leader.store.peers[1].node.is_transferring
    made.crash(stopping.id)
    back = made.restart(stopping.id)
    made.run_for(500)
    made.order(1, order)
    made.run_until(lambda: back.store.led_count)
