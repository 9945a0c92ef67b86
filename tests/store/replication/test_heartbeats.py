"""In a store with many awake regions, appends replace the heartbeats of regions that are only written."""

from __future__ import annotations

from typing import Any

from flaredb.raft import MessageType
from flaredb.store.messages import Effect, Input, SendRaft
from tests.store.harness import CONFIG, TICK_MS, Cluster, Node, raft_messages, region

REGION = region(1)
ELECTION_MS = CONFIG.raftstore.election_timeout_ticks_min * TICK_MS


class Counting(Cluster):
    def __init__(self, regions_min: int = 1) -> None:
        self.heartbeats = 0
        super().__init__([REGION], config=CONFIG.changed(beatless_regions_min=regions_min, hibernate_regions=False))
        self.leader = self.await_leader(1)
        self.run_for(ELECTION_MS)

    def step_node(self, node: Node, inputs: list[Input]) -> list[Effect]:
        effects = super().step_node(node, inputs)
        sent = [each for effect in effects if isinstance(effect, SendRaft) for each in raft_messages(effect)]
        self.heartbeats += sum(
            each.region_id == 1 and each.message.msg_type is MessageType.MsgHeartbeat for each in sent
        )
        return effects

    def write_for(self, duration_ms: int) -> int:
        """Returns the heartbeats meanwhile."""
        before, end_ms = self.heartbeats, self.now_ms + duration_ms
        while self.now_ms < end_ms:
            assert self.put(REGION, b"a", b"1") is None
            self.run_for(TICK_MS // 2)
        return self.heartbeats - before

    def peer(self, store_id: int) -> Any:
        return self.nodes[store_id].store.peers[REGION.id]


def test_a_written_region_keeps_its_leader_without_heartbeats() -> None:
    cluster = Counting()
    term = cluster.peer(1).term
    assert cluster.write_for(4 * ELECTION_MS) == 0
    cluster.run_for(2 * ELECTION_MS)
    assert {cluster.peer(store).term for store in (1, 2, 3)} == {term}
    assert len({cluster.peer(store).applied_index for store in (1, 2, 3)}) == 1


def test_few_regions_send_all_heartbeats() -> None:
    assert Counting(regions_min=2).write_for(ELECTION_MS) >= 4


def test_an_idle_region_among_many_sends_fewer_heartbeats_until_it_is_read() -> None:
    def heartbeats(cluster: Counting) -> int:
        before, term = cluster.heartbeats, cluster.peer(1).term
        cluster.run_for(4 * ELECTION_MS)
        assert cluster.peer(1).term == term
        return cluster.heartbeats - before

    cluster, usual = Counting(), heartbeats(Counting(regions_min=2))
    assert usual * 0.4 < heartbeats(cluster) < usual * 0.7
    assert cluster.get(REGION, b"a") is None
    assert heartbeats(cluster) > usual * 0.85


def test_a_read_takes_a_round_and_then_has_the_lease_renewed() -> None:
    cluster = Counting()
    counts = cluster.leader.store.read_counts
    cluster.write_for(2 * ELECTION_MS)
    assert cluster.get(REGION, b"a") == b"1"
    assert (counts.by_round, counts.by_lease) == (1, 0)
    assert cluster.write_for(ELECTION_MS) > 0
    assert cluster.get(REGION, b"a") == b"1"
    assert (counts.by_round, counts.by_lease) == (1, 1)


def test_a_member_that_lags_gets_heartbeats_and_catches_up() -> None:
    cluster = Counting()
    cluster.crash(3)
    assert cluster.write_for(ELECTION_MS) > 0
    cluster.restart(3)
    cluster.write_for(ELECTION_MS)
    assert cluster.peer(3).last_index == cluster.peer(1).last_index
