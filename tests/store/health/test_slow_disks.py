"""Stores with default settings whose syncs take long or never end."""

import pytest

from flaredb.engine.memory import MemoryDisk
from flaredb.model.errors import NotLeader, RegionError, UndeterminedResult
from flaredb.model.orders import ChangeKind, ChangePeers, PeerChange, TransferLeader
from flaredb.model.region import Peer
from flaredb.store.config import StoreConfig
from flaredb.store.health.slow_disks import HELD_MESSAGES_MAX
from flaredb.store.messages import LeadersHandedOver, Sync, SyncDone
from tests.store.harness import Cluster, put, region

R = region(1)
HANGS = 10**9


class Disks(Cluster):
    """Each store runs one sync at a time, which takes ``sync_ms[store]``. Store 1 leads."""

    def __init__(self, first=R, seed=1, spare_stores=0, config=None):
        super().__init__([first], len(first.peers) + spare_stores, config or StoreConfig(), seed)
        self.sync_ms = dict.fromkeys(self.nodes, 0)
        self._wanted, self._running = {}, {}
        self.put(first, b"k", b"0")
        assert self.leader_of(1).id == 1

    def _perform(self, node, effect):
        if isinstance(effect, Sync):
            self._wanted[node.id] = effect.sequence
        else:
            super()._perform(node, effect)

    def round(self, advance_ms=20):
        super().round(advance_ms)
        for node in self.live():
            if node.id not in self._running and node.id in self._wanted:
                self._running[node.id] = (self.now_ms, self._wanted.pop(node.id))
            if node.id in self._running and self.now_ms >= self._running[node.id][0] + self.sync_ms[node.id]:
                node.engine.sync()
                node.inbox.append(SyncDone(self._running.pop(node.id)[1]))

    def mend(self):
        """Forget the syncs of stores that have crashed, and let all disks be fast."""
        self.sync_ms, self._wanted, self._running = dict.fromkeys(self.nodes, 0), {}, {}

    def terms(self):
        return {node.store.peers[1].term for node in self.live()}

    def slow(self):
        return {node.id for node in self.live() if node.store.speed.own.is_slow}

    def write(self):
        assert not isinstance(self.put(R, b"k", b"v"), RegionError)

    def stall_leader(self, sync_ms=HANGS):
        """Returns the answer to a write that was waiting there, once another store leads."""
        sick = self.leader_of(1)
        self.sync_ms[sick.id] = sync_ms
        token = self.send(sick, R, put(b"k", b"waits"))
        self.run_until(lambda: token in sick.answers and self.leader_of(1) not in (None, sick), 3_500)
        return sick.answers[token]


@pytest.mark.parametrize("sync_ms", [HANGS, 3_000])
@pytest.mark.parametrize("idle_ms", [0, 4_000])
def test_a_stalled_leader_hands_over_and_answers_what_waits(sync_ms, idle_ms):
    cluster = Disks()
    cluster.run_for(idle_ms)
    assert not isinstance(cluster.stall_leader(sync_ms), RegionError)
    cluster.write()
    refusal = cluster.call(cluster.nodes[1], R, put(b"k", b"late"))
    assert isinstance(refusal, NotLeader)
    assert refusal.leader.store_id == cluster.leader_of(1).id


@pytest.mark.thorough
@pytest.mark.parametrize("sync_ms", [(300, 0, 0), (0, 300, 0), (300, 0, 0, 300, 0)])
def test_writes_do_not_wait_for_a_slower_minority(sync_ms):
    first = region(1, stores=range(1, len(sync_ms) + 1))
    cluster = Disks(first)
    terms = cluster.terms()
    cluster.sync_ms.update(enumerate(sync_ms, 1))
    for _ in range(50):
        began_ms = cluster.now_ms
        assert not isinstance(cluster.put(first, b"k", b"v"), RegionError)
        assert cluster.now_ms - began_ms <= 100
    assert cluster.terms() == terms


def test_a_write_waits_for_the_leaders_disk_if_the_majority_needs_it():
    cluster = Disks()
    cluster.sync_ms.update({1: 300, 2: 600})
    began_ms = cluster.now_ms
    cluster.write()
    assert 300 <= cluster.now_ms - began_ms < 600


@pytest.mark.parametrize("keep", ["synced", "prefix"])
def test_what_a_leader_has_answered_before_its_own_sync_survives_a_power_cut(keep):
    cluster = Disks()
    cluster.run_for(500)
    cluster.sync_ms[1] = HANGS
    cluster.write()
    cluster.split(R, b"m")
    assert [len(cluster.regions_of(1)), cluster.rows(1)] == [2, [(b"k", b"v")]]
    for store_id in (1, 2, 3):
        cluster.crash(store_id, keep)
    cluster.mend()
    cluster.restart(1)
    cluster.restart(2)
    cluster.run_until(lambda: len(cluster.regions_of(1)) == 2 and cluster.rows(1) == [(b"k", b"v")])


@pytest.mark.parametrize("keep", ["synced", "prefix"])
@pytest.mark.parametrize("gone", [1, 3])
def test_a_move_that_a_leader_has_applied_before_its_own_sync_survives_a_power_cut(keep, gone):
    cluster = Disks(spare_stores=1)
    cluster.run_for(500)
    cluster.sync_ms[1] = HANGS
    cluster.write()
    cluster.change(1, (ChangeKind.ADD_LEARNER_NODE, Peer(14, 4)))
    cluster.run_until(lambda: cluster.rows(4) == [(b"k", b"v")])
    cluster.change(1, (ChangeKind.ADD_NODE, Peer(14, 4)))
    assert cluster.leader_of(1).id == 1
    for store_id in cluster.nodes:
        cluster.crash(store_id, keep)
    cluster.mend()
    for store_id in cluster.nodes.keys() - {gone}:
        cluster.restart(store_id)
    cluster.run_until(lambda: all(cluster.rows(node.id) == [(b"k", b"v")] for node in cluster.live()), 20_000)
    assert cluster.put(cluster.newest(1), b"k", b"w") is None


def test_a_leader_runs_only_so_far_ahead_of_its_disk():
    cluster = Disks(config=StoreConfig(apply_unsynced_max=2))
    cluster.run_for(500)
    cluster.sync_ms[1], began_ms = 350, cluster.now_ms
    for _ in range(2):
        cluster.write()
    assert cluster.now_ms - began_ms < 350
    cluster.write()
    assert cluster.now_ms - began_ms >= 350


def test_a_leader_on_a_crawling_disk_hands_over_without_failing_a_write():
    assert not isinstance(Disks().stall_leader(700), RegionError)


def test_an_idle_store_notices_its_disk_and_gives_hibernated_leaders_away():
    cluster = Disks()
    cluster.run_until(lambda: not cluster.nodes[1].store.awake)
    cluster.sync_ms[1] = HANGS
    cluster.run_until(lambda: cluster.leader_of(1) in (cluster.nodes[2], cluster.nodes[3]), 7_000)
    assert cluster.slow() == {1}


@pytest.mark.thorough
def test_recovery_takes_longer_after_a_relapse():
    cluster = Disks()
    took_ms = []
    for _ in range(2):
        cluster.stall_leader()
        cluster.sync_ms[1], began_ms = 0, cluster.now_ms
        cluster.run_until(lambda: not cluster.slow(), 30_000)
        took_ms.append(cluster.now_ms - began_ms)
        cluster.order(1, TransferLeader((R.peer_on(1),)))
        cluster.run_until(lambda: cluster.leader_of(1) is cluster.nodes[1])
    assert 7_900 <= took_ms[0] < 10_000
    assert 15_900 <= took_ms[1] < 18_000


def test_an_ordered_transfer_waits_for_the_end_of_a_stall_but_not_for_the_recovery():
    cluster = Disks()
    cluster.stall_leader()
    cluster.order(1, TransferLeader((R.peer_on(1),)))
    cluster.run_for(1_000)
    assert cluster.leader_of(1).id != 1
    cluster.sync_ms[1] = 0
    cluster.run_for(3_000)
    cluster.order(1, TransferLeader((R.peer_on(1),)))
    cluster.run_for(500)
    assert (cluster.leader_of(1).id, cluster.slow()) == (1, {1})


def test_disks_that_hang_in_turn_are_survived():
    cluster = Disks()
    for _ in range(4):
        sick = cluster.leader_of(1).id
        cluster.stall_leader()
        cluster.write()
        cluster.sync_ms[sick] = 0


def test_a_stopping_store_prefers_a_successor_that_was_not_slow():
    cluster = Disks()
    cluster.sync_ms[2] = HANGS
    cluster.run_until(cluster.slow)
    cluster.sync_ms[2] = 0
    cluster.run_for(3_000)
    cluster.nodes[1].inbox.append(LeadersHandedOver())
    cluster.run_for(500)
    assert cluster.leader_of(1).id == 3


@pytest.mark.thorough
@pytest.mark.parametrize("sync_ms", [(3_000, 3_000, 3_000), (2_000, 900, 1_200), (0, 2_000, 2_000), (2_000, 2_000, 0)])
@pytest.mark.parametrize("idle_ms", [0, 12_000])
def test_the_leader_stays_if_no_majority_is_faster(sync_ms, idle_ms):
    cluster = Disks()
    terms = cluster.terms()
    cluster.sync_ms.update(enumerate(sync_ms, 1))
    cluster.run_for(idle_ms)
    for _ in range(4):
        cluster.write()
    cluster.sync_ms = dict.fromkeys(cluster.nodes, 0)
    cluster.run_until(lambda: not cluster.slow())
    assert cluster.terms() == terms


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("slow", [(2, 3), (2,)])
def test_slow_stores_elect_a_leader_and_keep_it(seed, slow):
    cluster = Disks(seed=seed)
    cluster.sync_ms.update(dict.fromkeys(slow, 2_000))
    cluster.write()
    cluster.crash(1)
    cluster.run_until(lambda: cluster.leader_of(1), 30_000)
    terms = cluster.terms()
    for _ in range(3):
        cluster.write()
    assert cluster.terms() == terms


def test_a_single_replica_waits_for_its_disk_and_says_so():
    cluster = Disks(region(1, stores=(1,)))
    node = cluster.nodes[1]
    cluster.sync_ms[1] = 8_000
    token = cluster.send(node, R, put(b"k", b"v"))
    cluster.run_until(lambda: node.store.stuck.region_ids == (1,))
    assert cluster.slow() == {1}
    cluster.run_until(lambda: not node.store.stuck.region_ids)
    assert not isinstance(node.answers[token], RegionError)


def test_a_leader_that_is_cut_off_answers_its_writes_soon_and_is_stuck():
    cluster = Disks()
    cluster.drop = lambda envelope: 1 in (envelope.from_store, envelope.to_store)
    assert isinstance(cluster.stall_leader(0), UndeterminedResult)
    cluster.run_for(6_000)
    assert [node.store.stuck.region_ids for node in cluster.live()] == [(1,), (), ()]


def test_one_pause_is_forgiven_and_repeated_ones_are_not():
    cluster = Disks()
    cluster.send(cluster.nodes[1], R, put(b"k", b"v"))
    cluster.round()
    cluster.round(60_000)
    cluster.run_for(200)
    assert not cluster.slow()
    cluster.round(2_000)
    assert cluster.slow() == {1, 2, 3}


@pytest.mark.thorough
def test_responses_do_not_pile_up_behind_a_hanging_sync():
    cluster = Disks()
    cluster.sync_ms[2] = HANGS
    cluster.write()
    for _ in range(40):
        cluster.get(R, b"k")  # keeps the region awake
        cluster.run_for(1_000)
    held = sum(len(waiting.messages) for waiting in cluster.nodes[2].store.awake[1].unsynced)
    assert held < 2 * HELD_MESSAGES_MAX


def test_a_region_hibernates_without_a_hanging_replica_which_catches_up_later():
    cluster = Disks()
    cluster.run_until(lambda: not cluster.nodes[2].store.awake)
    cluster.sync_ms[2] = HANGS
    cluster.drop = lambda envelope: envelope.to_store == 2 and envelope.region_id == 1
    cluster.write()
    cluster.run_until(lambda: not cluster.nodes[1].store.awake, 25_000)
    terms = cluster.terms()
    cluster.sync_ms[2], cluster.drop = 0, lambda envelope: False
    cluster.run_until(lambda: cluster.rows(2) == [(b"k", b"v")])
    assert cluster.terms() == terms


@pytest.mark.thorough
def test_a_replica_that_steps_aside_is_not_stuck_and_deposes_nobody_when_it_is_back():
    cluster = Disks()
    cluster.stall_leader()
    cluster.run_for(30_000)
    assert [(len(node.store.awake), node.store.stuck.region_ids) for node in cluster.live()] == [
        (1, ()),
        (0, ()),
        (0, ()),
    ]
    terms = cluster.terms()
    cluster.sync_ms[1] = 0
    cluster.run_until(lambda: not cluster.nodes[1].store.awake, 15_000)
    assert cluster.terms() == terms


@pytest.mark.thorough
@pytest.mark.parametrize(("slow", "down", "demoted"), [(2, 3, 3), (2, 3, 2), (1, 3, 3)])
def test_a_slow_store_is_waited_for_if_the_outgoing_voters_of_a_move_need_it(slow, down, demoted):
    cluster, new = Disks(spare_stores=1), Peer(14, 4)
    cluster.change(1, (ChangeKind.ADD_LEARNER_NODE, new))
    cluster.await_caught_up(1, new)
    cluster.change(1, (ChangeKind.ADD_NODE, new), (ChangeKind.ADD_LEARNER_NODE, R.peer_on(demoted)))
    cluster.run_for(500)
    terms = cluster.terms()
    cluster.crash(down)
    cluster.sync_ms[slow] = 3_000
    for _ in range(3):
        cluster.write()
    assert cluster.terms() == terms


@pytest.mark.parametrize("kind", [ChangeKind.ADD_LEARNER_NODE, ChangeKind.REMOVE_NODE])
def test_a_stalled_leader_tries_another_successor_if_the_first_has_lost_its_vote(kind):
    """The others commit and apply the change. The leader cannot, so it still sees a voter."""
    first = region(1, stores=(1, 2, 3, 4))
    cluster = Disks(first)
    cluster.run_for(500)
    cluster.sync_ms[1] = HANGS
    cluster.order(1, ChangePeers((PeerChange(kind, first.peer_on(2)),)))
    cluster.run_until(lambda: cluster.leader_of(1) in (cluster.nodes[3], cluster.nodes[4]), 4_000)
    cluster.write()


def test_a_full_store_is_given_leadership_only_while_a_move_is_under_way():
    cluster = Disks(spare_stores=1)
    full = cluster.nodes[2]
    full.engine.disk = MemoryDisk(1 << 20, 1 << 17, (1 << 20) - 120_000)
    cluster.run_for(500)
    cluster.order(1, TransferLeader((R.peer_on(2),)))
    cluster.run_for(500)
    assert cluster.leader_of(1).id == 1
    cluster.change(1, (ChangeKind.ADD_LEARNER_NODE, Peer(14, 4)))
    cluster.run_for(500)
    cluster.order(1, TransferLeader((R.peer_on(2),)))
    cluster.run_until(lambda: cluster.leader_of(1) is full, 500)
