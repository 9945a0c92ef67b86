"""A leader whose machine was paused with its clocks, and which was replaced meanwhile, answers nothing by its lease."""

import pytest

from flaredb.model.commands import Get, Scan, TxnRead
from flaredb.model.errors import RegionError
from flaredb.model.limits import CLOCK_RATE_PERCENT
from flaredb.raft import MessageType
from flaredb.store.reads.leases import ClientClock
from flaredb.store.reads.lone_get import NEEDS_STEP
from flaredb.txn.clauses import Clauses, ValueCondition
from flaredb.txn.commands import MAX_TS, KvBatchGet, KvGet
from flaredb.txn.commits import ReadCommits
from flaredb.wire.peers.messages import ExtraMessage
from tests.store.harness import CONFIG, Cluster, decoded
from tests.store.reads.test_lone_get import single_get
from tests.store.txn.rig import KEY, OTHER, Rig, prewrite
from tests.store.txn.test_conditional_writes import conditional

LEASE_MS = CONFIG.raftstore.lease_ms
ELSEWHERE = 99
NO_ANSWER = object()


class Machines(Rig):
    """Each store has a machine of its own, unless they share one. Only the first leader's is ever paused."""

    steps_idle_stores = True

    def __init__(self, client_machine=ELSEWHERE, *, is_shared=False):
        self.paused, self.lost_ms, self.wall_lag_ms, self.is_shared = None, 0, 0, is_shared
        self.client = ClientClock(client_machine)
        super().__init__()
        self.old = self.leader
        self.put(KEY, value=b"old")
        assert Cluster.put(self, self.region, KEY, b"old") is None
        self.read_for(2 * LEASE_MS)

    def step_node(self, node, inputs):
        node.store.time.clock.machine = 1 if self.is_shared else node.id
        wall_ms = self.now_ms - (self.wall_lag_ms if node is self.paused else 0)
        for effect in node.store.step(self.time_of(node), decoded(inputs), wall_ms):
            self._perform(node, effect)

    def time_of(self, node):
        return self.now_ms - (self.lost_ms if node is self.paused else 0)

    def stamp(self, node):
        is_beside = self.paused is not None and self.client.machine == self.paused.id
        return self.client.stamp(self.now_ms - self.lost_ms * is_beside) if node is self.leader else None

    def read_for(self, duration_ms):
        for _ in range(duration_ms // 50):
            assert self.do(single_get(KEY)) is not None
            self.run_for(50)

    def is_read_by_lease(self, command=None, **fields):
        before = self.old.store.read_counts.by_lease
        self.call(self.old, self.region, command or Get(0, KEY), **fields)
        return self.old.store.read_counts.by_lease > before

    def pause(self, duration_ms=3_000):
        """The others elect a leader and overwrite the key. Afterwards the old one still hears nothing of them."""
        old, began_ms = self.old, self.now_ms
        old.alive = False
        self.drop = lambda envelope: old.id in (envelope.from_store, envelope.to_store)
        self.leader = self.await_leader(1)
        self.put(KEY, value=b"new")
        assert Cluster.put(self, self.region, KEY, b"new") is None
        self.run_for(began_ms + duration_ms - self.now_ms)
        self.paused, self.leader, old.alive = old, old, True
        self.lost_ms = self.wall_lag_ms = self.now_ms - began_ms
        assert old.store.peers[1].node.raft.in_lease(), "by its own clock"

    def answer(self, command, **fields):
        """What the old leader answers, other than a refusal."""
        token = self.ask(command, **fields)
        self.run_for(LEASE_MS)
        answer = self.old.answers.get(token, NO_ANSWER)
        return NO_ANSWER if isinstance(answer, RegionError) else answer


READS = {
    "raw get": lambda _rig: Get(0, KEY),
    "raw scan": lambda _rig: Scan(0, KEY, b"", 10),
    "get of a transaction": lambda rig: TxnRead(KvGet(KEY, rig.take_ts())),
    "single get": lambda _rig: single_get(KEY),
    "batch without a timestamp": lambda _rig: TxnRead(KvBatchGet([KEY], MAX_TS)),
    "watch": lambda rig: TxnRead(ReadCommits(max_version=rig.take_ts(), start_key=KEY, end_key=OTHER, limit=10)),
    "failed condition": lambda rig: conditional(
        rig.take_ts(), OTHER, b"v", Clauses(values=[ValueCondition(KEY, b"new")])
    ),
}


@pytest.mark.parametrize("kind", READS)
def test_a_replaced_leader_answers_no_read_that_began_after_the_pause(kind):
    rig = Machines()
    assert rig.answer(READS[kind](rig)) is not NO_ANSWER
    rig.read_for(LEASE_MS)
    rig.pause()
    assert rig.answer(READS[kind](rig)) is NO_ANSWER


def test_nor_a_lone_get():
    rig = Machines()

    def lone_get():
        return rig.old.store.get_at_once(rig.time_of(rig.old), rig.request(rig.old, rig.region, single_get(KEY)))

    assert lone_get() == b"old"
    rig.pause()
    assert lone_get() is NEEDS_STEP


def test_nor_a_client_that_has_connected_since_however_often_it_asks():
    rig = Machines()
    rig.pause()
    rig.client, tokens = ClientClock(ELSEWHERE), []
    for _ in range(20):
        tokens.append(rig.ask(Get(0, KEY)))
        rig.round()
    assert not rig.old.answers.keys() & tokens


def test_nor_a_client_that_was_paused_with_it():
    rig = Machines(client_machine=1)
    assert rig.old.id == 1
    rig.pause()
    assert rig.answer(Get(0, KEY)) is NO_ANSWER


def test_nor_a_client_whose_own_machine_was_paused_for_longer_just_before():
    rig = Machines()
    for _ in range(60):  # so that the region stays awake
        Cluster.put(rig, rig.region, OTHER, b"v")
        rig.run_for(100)
    rig.pause()
    assert rig.answer(Get(0, KEY), stamp=rig.client.stamp(rig.now_ms - 6_000)) is NO_ANSWER


def test_nor_a_client_without_stamps():
    rig = Machines()
    assert not rig.is_read_by_lease(stamp=None)
    rig.pause()
    assert rig.answer(Get(0, KEY), stamp=None) is NO_ANSWER


def test_no_lease_covers_the_raw_read_of_a_follower():
    rig, command = Machines(), Get(0, KEY)
    follower = next(node for node in rig.live() if node is not rig.old)
    rig.call(follower, rig.region, command, replica_read=True)
    rig.drop = lambda envelope: (
        not isinstance(envelope, ExtraMessage) and envelope.message.msg_type is MessageType.MsgHeartbeatResponse
    )
    token = rig.send(follower, rig.region, command, replica_read=True)
    rig.run_for(LEASE_MS // 4)
    assert rig.old.store.peers[1].node.raft.in_lease()
    assert token not in follower.answers


def test_a_read_that_was_sent_before_the_pause_finds_nothing_expired_by_a_later_time():
    """The next leader may have extended the value's life."""
    rig = Machines()
    put = prewrite(rig.take_ts(), OTHER, value=b"alive", try_one_pc=True)
    put.command.mutations[0].expires_ms = rig.now_ms + 15_000
    assert not rig.do(put).errors
    early = rig.stamp(rig.old)
    rig.pause(16_000)
    rig.ask(TxnRead(KvGet(KEY, rig.take_ts())), stamp=early)  # so that the store hears PD's time
    rig.round()
    assert rig.answer(single_get(OTHER), stamp=early) is NO_ANSWER


def test_a_leap_of_the_time_by_which_raw_values_expire_ends_the_lease():
    rig = Machines()
    rig.pause()
    rig.old.store.time.clock._agreed += rig.lost_ms
    rig.round()
    assert not rig.old.store.peers[1].node.raft.in_lease()


def test_a_client_on_another_machine_reads_by_lease_also_after_a_rest():
    rig = Machines()
    for rest_ms in (0, 10, 100, LEASE_MS, 2 * LEASE_MS):
        rig.run_for(rest_ms)
        assert rig.is_read_by_lease()


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_client_beside_the_leader_reads_by_lease_only_if_all_replicas_are_there(is_shared):
    assert Machines(client_machine=1, is_shared=is_shared).is_read_by_lease() == is_shared


@pytest.mark.parametrize("before_ms", [1, LEASE_MS, 100 * LEASE_MS])
def test_a_slow_client_of_a_fast_store_does_not_underrate_the_age_of_a_lease(before_ms):
    """Times in true milliseconds since the earlier request."""
    slow, fast = 1 - CLOCK_RATE_PERCENT / 100, 1 + CLOCK_RATE_PERCENT / 100
    clock = ClientClock(ELSEWHERE)
    clock.note(0, 0, LEASE_MS)
    assert not clock.shows_running(int(slow * before_ms + LEASE_MS), int(fast * before_ms), LEASE_MS)
    assert clock.shows_running(int(slow * before_ms + LEASE_MS) - 4, int(fast * before_ms), LEASE_MS)
