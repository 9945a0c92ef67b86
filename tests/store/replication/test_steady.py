"""The shortcut for steady regions keeps the order of syncs, refuses nothing less, and lets followers apply together."""

from __future__ import annotations

from msgspec.structs import replace

from flaredb.model.commands import Get
from flaredb.raft import EntryType, MessageType
from flaredb.store.messages import RaftReceived, SendRaft, Sync, SyncDone
from flaredb.store.replication.steady import take_steady_message
from flaredb.wire.peers.envelopes import Flat
from tests.store.harness import CONFIG, TICK_MS, Cluster, put, region

REGION = region(1)
TOGETHER = CONFIG.applied_together_max


class Steady(Cluster):
    def __init__(self, regions_min=1):
        super().__init__([REGION], config=CONFIG.changed(beatless_regions_min=regions_min, raft_log_gc_threshold=999))
        self.leader = self.await_leader(1)
        self.follower = next(node for node in self.nodes.values() if node is not self.leader)
        self.run_for(4 * TICK_MS)
        assert self.put(REGION, b"a", b"") is None
        self.run_for(6 * TICK_MS)

    def lag(self):
        return self.leader.store.peers[1].applied_index - self.follower.store.peers[1].applied_index

    def lags(self, puts, value=b"1"):
        lags = []
        for _ in range(puts):
            assert self.put(REGION, b"a", value) is None
            lags.append(self.lag())
        return lags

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


def test_followers_apply_small_writes_together():
    cluster = Steady()
    assert max(cluster.lags(3 * TOGETHER)) == TOGETHER
    cluster.run_for(6 * TICK_MS)
    assert cluster.lag() == 0


def test_also_in_a_store_with_few_regions():
    assert max(Steady(regions_min=2).lags(3 * TOGETHER)) > 1


def test_large_writes_are_applied_with_the_next_append():
    assert max(Steady().lags(TOGETHER, b"1" * 5000)) == 1


def test_a_read_on_a_follower_sees_writes_that_it_has_put_off():
    cluster = Steady()
    assert cluster.lags(3, b"last")[-1] == 3
    assert cluster.call(cluster.follower, REGION, Get(0, b"a"), replica_read=True) == b"last"


def test_a_split_is_not_put_off():
    cluster = Steady()
    cluster.lags(3)
    cluster.split(REGION, b"A")
    assert cluster.put(cluster.leader.store.peers[1].region, b"a", b"2") is None
    assert len(cluster.follower.store.peers) == 2


def test_writes_that_followers_have_put_off_outlast_power_cuts():
    cluster = Steady()
    cluster.lags(2)
    assert cluster.lags(1, b"last") == [3]
    for node_id in cluster.nodes:
        cluster.crash(node_id)
    for node_id in cluster.nodes:
        if node_id != cluster.leader.id:
            cluster.restart(node_id)
    assert cluster.get(REGION, b"a") == b"last"
