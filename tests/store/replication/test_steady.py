"""The shortcut for steady regions keeps the order of syncs, and refuses nothing less."""

from msgspec.structs import replace

from flaredb.raft import EntryType, MessageType
from flaredb.store.messages import RaftReceived, SendRaft, Sync, SyncDone
from flaredb.store.replication.steady import take_steady_message
from flaredb.wire.peers.envelopes import Flat
from tests.store.harness import CONFIG, TICK_MS, Cluster, put, region

REGION = region(1)


class Steady(Cluster):
    def __init__(self):
        super().__init__([REGION], config=CONFIG.changed(raft_log_gc_threshold=999))
        self.leader = self.await_leader(1)
        self.follower = next(node for node in self.nodes.values() if node is not self.leader)
        self.run_for(4 * TICK_MS)
        assert self.put(REGION, b"a", b"") is None
        self.run_for(6 * TICK_MS)

    def next_append(self):
        """The follower's append of a new entry, which it has not got."""
        self.send(self.leader, REGION, put(b"a", b"new"))
        inputs, self.leader.inbox = self.leader.inbox, []
        self.step_node(self.leader, inputs)
        append = self.follower.inbox.pop().envelopes[0]
        assert type(append) is Flat
        return append


def test_the_acknowledgement_waits_for_the_sync():
    cluster = Steady()
    append, follower = cluster.next_append(), cluster.follower
    follower.sync_at_once = False
    [sync] = cluster.step_node(follower, [RaftReceived([append])])
    assert isinstance(sync, Sync)
    assert cluster.step_node(follower, [SyncDone(sync.sequence - 1)]) == []
    follower.engine.sync()
    [send] = cluster.step_node(follower, [SyncDone(sync.sequence)])
    [ack] = send.envelopes
    assert (type(ack), ack.msg_type, ack.index) == (Flat, MessageType.MsgAppendResponse, append.index + 1)
    assert not any(isinstance(each, SendRaft) for each in cluster.step_node(follower, [SyncDone(sync.sequence)]))


def test_only_a_leader_awaits_followers():
    cluster = Steady()
    cluster.leader.sync_at_once = cluster.follower.sync_at_once = False
    cluster.step_node(cluster.follower, [RaftReceived([cluster.next_append()])])
    assert cluster.leader.store.awaits_followers()
    assert not cluster.follower.store.awaits_followers()


def test_a_leader_without_followers_waits_for_its_own_sync_only():
    alone = region(1, stores=(1,))
    cluster = Cluster([alone], stores=1)
    leader = cluster.await_leader(1)
    cluster.run_for(4 * TICK_MS)
    cluster.send(leader, alone, put(b"a", b"new"))
    assert any(isinstance(effect, Sync) for effect in leader.store.step(cluster.now_ms, leader.inbox))
    assert not leader.store.awaits_followers()


def test_it_takes_no_append_that_differs_from_the_expected_one():
    cluster = Steady()
    append, store = cluster.next_append(), cluster.follower.store
    numbers = ("region_id", "from_peer", "to_peer", "conf_ver", "to", "from_", "term", "log_term", "index")
    wrong = [replace(append, **{name: getattr(append, name) + by}) for name in numbers for by in (-1, 1)]
    [entry] = append.entries
    for at, value in enumerate((EntryType.EntryConfChangeV2, entry[1] + 1, entry[2] + 1, b"\x91\x63", b"context")):
        wrong.append(replace(append, entries=[(*entry[:at], value, *entry[at + 1 :])]))
    wrong += [replace(append, entries=[]), replace(append, entries=[entry, entry])]
    assert [each for each in wrong if take_steady_message(store, each)] == []
    assert take_steady_message(store, append)
    assert not take_steady_message(store, append)


def test_a_follower_applies_a_write_with_the_next_append():
    cluster = Steady()
    for _ in range(4):
        assert cluster.put(REGION, b"a", b"1") is None
        assert cluster.leader.store.peers[1].applied_index - cluster.follower.store.peers[1].applied_index <= 1
