"""Writes that may be proposed in one term only."""

from flaredb.model.errors import NotLeader, StaleCommand
from flaredb.model.orders import TransferLeader
from tests.store.harness import Cluster, put, region

ALL = region(1)


def test_a_write_for_this_term_is_taken_and_one_for_another_refused() -> None:
    cluster = Cluster([ALL])
    leader = cluster.await_leader(1)
    term = leader.store.awake[ALL.id].term
    assert cluster.call(leader, ALL, put(b"a", b"1"), term=term, only_in_term=True) is None
    for other in (term - 1, term + 1):
        answer = cluster.call(leader, ALL, put(b"a", b"2"), term=other, only_in_term=True)
        assert isinstance(answer, StaleCommand)
    assert cluster.get(ALL, b"a") == b"1"


def test_it_does_not_wait_for_a_leader() -> None:
    cluster = Cluster([ALL])
    follower = next(node for node in cluster.nodes.values() if node is not cluster.await_leader(1))
    cluster.crash(cluster.await_leader(1).id)
    cluster.run_until(lambda: not follower.store.awake[ALL.id].hears_leader())
    token = cluster.send(follower, ALL, put(b"a", b"1"), term=99, only_in_term=True)
    cluster.round()
    assert isinstance(follower.answers[token], NotLeader)


def test_a_dropped_one_is_not_proposed_later() -> None:
    """While leadership is being transferred, Raft drops proposals. Others wait then, and go to the next leader."""
    cluster = Cluster([ALL])
    leader = cluster.await_leader(1)
    term = leader.store.awake[ALL.id].term
    target = next(peer for peer in ALL.peers if peer.store_id != leader.id)
    cluster.drop = lambda envelope: envelope.to_store == target.store_id
    cluster.order(1, TransferLeader((target,)))
    cluster.run_until(lambda: leader.store.awake[ALL.id].node.raft.lead_transferee)
    token = cluster.send(leader, ALL, put(b"a", b"1"), term=term, only_in_term=True)
    waiting = cluster.send(leader, ALL, put(b"b", b"1"))
    cluster.round()
    assert isinstance(leader.answers[token], StaleCommand)
    assert waiting not in leader.answers
    cluster.drop = lambda _envelope: False
    cluster.run_until(lambda: waiting in leader.answers)
    assert cluster.get(ALL, b"a") is None
