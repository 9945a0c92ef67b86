"""Entries that took the shortcut meet a change of leader or of range."""

import pytest

from flaredb.model.orders import MergeInto, TransferLeader
from flaredb.raft import Entry, Message, MessageType
from flaredb.store.messages import RaftReceived, SyncDone
from flaredb.wire.entries import encode_write
from flaredb.wire.peers.envelopes import RaftEnvelope
from tests.store.harness import put
from tests.store.replication.test_steady import REGION, Steady


def newer_append(append):
    """What the third replica sends instead of ``append`` if it leads the next term."""
    [third] = (meta for meta in REGION.peers if meta.id not in (append.from_peer, append.to_peer))
    entry = Entry(term=append.term + 1, index=append.index + 1, data=encode_write(1, put(b"a", b"other").operations))
    head = (MessageType.MsgAppend, append.to, third.id, entry.term, append.term, append.index)
    ends = (third.id, third.store_id, append.to_peer, append.to_store)
    return RaftEnvelope(1, *ends, append.conf_ver, append.version, Message(*head, [entry], entry.index))


@pytest.mark.parametrize("same_step", [True, False], ids=["before it is staged", "before it is synced"])
def test_an_entry_that_is_replaced_is_not_applied_and_its_sync_does_not_count_for_the_other(same_step):
    cluster = Steady()
    assert cluster.put(REGION, b"a", b"old") is None
    append, follower = cluster.next_append(), cluster.follower
    follower.sync_at_once = False
    store, envelopes = follower.store, [append, newer_append(append)]
    for some in [envelopes] if same_step else [envelopes[:1], envelopes[1:]]:
        cluster.step_node(follower, [RaftReceived(some)])
    cluster.sent.clear()
    cluster.step_node(follower, [SyncDone(store.syncs.sequence - 1)])
    assert cluster.rows(follower.id) == [(b"a", b"old")]
    assert all(each.message.term == append.term for each in cluster.sent)
    follower.engine.sync()
    cluster.step_node(follower, [SyncDone(store.syncs.sequence)])
    assert cluster.rows(follower.id) == [(b"a", b"other")]


def test_a_follower_that_has_not_applied_the_last_write_serves_it_as_leader():
    cluster = Steady()
    assert cluster.put(REGION, b"a", b"last") is None
    assert cluster.rows(cluster.follower.id) != [(b"a", b"last")]
    cluster.order(1, TransferLeader((REGION.peer_on(cluster.follower.id),)))
    cluster.run_until(lambda: cluster.leader_of(1) is cluster.follower)
    assert cluster.get(REGION, b"a") == b"last"


def test_a_merge_takes_the_last_write_even_without_heartbeats():
    cluster = Steady()
    cluster.split(REGION, b"m")
    left, right = (cluster.run_until(lambda key=key: cluster.holder(key)) for key in (b"a", b"z"))
    cluster.await_leader(left.id)
    cluster.await_leader(right.id)
    cluster.drop = lambda each: each.region_id == left.id and each.to_store == cluster.follower.id and is_beat(each)
    for value in (b"1", b"2", b"last"):
        assert cluster.put(left, b"a", value) is None
    assert cluster.rows(cluster.follower.id) != [(b"a", b"last")]
    cluster.order(left.id, MergeInto(right))
    cluster.run_until(lambda: len(cluster.follower.store.peers) == 1)
    assert cluster.rows(cluster.follower.id) == [(b"a", b"last")]


def is_beat(envelope):
    return envelope.message.msg_type is MessageType.MsgHeartbeat
