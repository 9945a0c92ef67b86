"""A store that answers lone gets between steps answers and remembers the same as a twin that takes a step for each."""

from collections import Counter
from random import Random
from types import SimpleNamespace

import pytest

from flaredb.engine.base import BadBlock
from flaredb.model.commands import Split, TxnRead
from flaredb.model.orders import RegionOrder, TransferLeader
from flaredb.store.messages import OrderReceived, RequestsReceived, ShutdownStarted
from flaredb.store.reads.lone_get import NEEDS_STEP
from flaredb.store.txn import single_gets
from flaredb.txn.commands import MAX_TS, BatchRollback, Isolation, KvGet
from flaredb.txn.rows import encode_key
from tests.store.txn.rig import KEY, Rig, commit, prewrite, write
from tests.store.txn.test_ranges import delete_range

KEYS = [b"a", b"b", b"y", b"z"]


def single_get(key):
    return TxnRead(KvGet(key, MAX_TS, isolation=Isolation.RC_CHECK_TS))


class Twin(Rig):
    """Twins with the same seed meet the same events."""

    def __init__(self, seed, takes_shortcut):
        super().__init__(seed=seed)
        self.rng, self.takes_shortcut, self.taken, self.locks = Random(seed), takes_shortcut, Counter(), []

    def send_for(self, key, command):
        region = self.holder(encode_key(key))
        self.send(self.leader_of(region.id) or self.leader, region, command)

    def happen(self):
        rng, ts = self.rng, self.take_ts()
        key, event, node = rng.choice(KEYS), rng.random(), rng.choice(self.live())
        region = self.holder(encode_key(key))
        if event < 0.3:
            put = prewrite(ts, key, value=b"%d" % ts * rng.choice((1, 50)), try_one_pc=True)
            put.command.mutations[0].expires_ms = rng.choice((0, 0, self.now_ms + 100, self.now_ms + 10**6))
            self.send_for(key, put)
        elif event < 0.34:
            self.locks.append((ts, key))
            self.send_for(key, prewrite(ts, key, value=b"%d" % ts))
        elif event < 0.46 and self.locks:
            start_ts, key = self.locks.pop()
            self.send_for(key, rng.choice((commit(start_ts, ts, key), write(BatchRollback([key], start_ts)))))
        elif 0.46 < event < 0.48:
            self.drop = lambda envelope: node.id in (envelope.from_store, envelope.to_store)
        elif 0.48 < event < 0.5:
            self.grants_timestamps = False
        elif 0.5 < event < 0.6:
            self.drop, self.grants_timestamps = lambda _envelope: False, True
        elif 0.6 < event < 0.63 and (leader := self.leader_of(region.id)):
            order = RegionOrder(
                region.id, region.epoch, region.peer_on(leader.id), TransferLeader((region.peer_on(node.id),))
            )
            leader.inbox.append(OrderReceived(order))
        elif 0.63 < event < 0.64:
            self.send_for(key, Split((encode_key(b"m"),), region.epoch.conf_ver))
        elif 0.64 < event < 0.67:
            self.run_for(rng.choice((200, 1_000)))
        self.round()

    def get(self):
        """What a get at any store is answered at once, and what that store then remembers."""
        rng = self.rng
        region = self.holder(encode_key(key := rng.choice(KEYS)))
        node = self.leader_of(region.id) if rng.random() < 0.7 else None
        node, store = (node := node or rng.choice(self.live())), node.store
        self.step_node(node, [])
        if store.has_work():  # a step would do more than the get
            return None
        request = self.request(node, region, single_get(key), version=region.epoch.version - (rng.random() < 0.05))
        answer = store.get_at_once(self.now_ms, request) if self.takes_shortcut else NEEDS_STEP
        self.taken[type(answer).__name__] += 1
        if answer is NEEDS_STEP:
            expiry_ms = store._next_expiry_ms
            self.step_node(node, [RequestsReceived([request])])
            store._next_expiry_ms = expiry_ms  # or later steps of the twins would come at different times
        else:
            node.answers[request.token] = answer
        return repr(node.answers.get(request.token, "none yet")), remembered(store)


def remembered(store):
    peers = [(at, peer.idle.ticks, repr(peer.reads.counts), traffic_of(peer)) for at, peer in store.awake.items()]
    times, load = store.read_times, store.load
    gets = dict(store.single_gets._keys), store.pd_time._wanted, times.max_ts, times.issued_ts
    return peers, gets, store.waiting_requests, load._steps, [*load.sampler._samples], store.upkeep._active_until_ms


def traffic_of(peer):
    return peer.stats.traffic.keys_read, peer.stats.traffic.bytes_read


@pytest.mark.parametrize(
    "seed", [1, 24, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(2, 40) if seed != 24)]
)
def test_twins_answer_and_remember_the_same(seed, monkeypatch):
    monkeypatch.setattr(single_gets, "KEYS_BEFORE_ASKING", 4)
    short, general = Twin(seed, True), Twin(seed, False)
    for _ in range(500):
        for twin in (short, general):
            twin.happen()
        assert short.get() == general.get()
    assert [repr(sorted(node.answers.items())) for node in short.live()] == [
        repr(sorted(node.answers.items())) for node in general.live()
    ]
    assert short.taken["bytes"]
    assert short.taken["Needs"]


@pytest.fixture
def rig():
    made = Rig()
    made.put(KEY)
    assert at_once(made) == b"v"
    return made


def at_once(rig, later_ms=0, command=None, **fields):
    request = rig.request(rig.leader, rig.region, command or single_get(KEY), **fields)
    return rig.leader.store.get_at_once(rig.now_ms + later_ms, request)


@pytest.mark.parametrize("later_ms", [10_000, -1])
def test_the_lease_is_judged_by_the_time_of_the_get(rig, later_ms):
    assert at_once(rig, later_ms) is NEEDS_STEP


def test_a_range_tombstone_hides_the_value(rig):
    delete_range(rig)
    assert at_once(rig) is None


def test_other_reads_take_a_step(rig):
    for get in (KvGet(KEY, rig.take_ts()), KvGet(KEY, MAX_TS), KvGet(KEY, MAX_TS, asks_version=True)):
        assert at_once(rig, command=TxnRead(get)) is NEEDS_STEP


def test_limits_damage_and_a_stop_are_left_to_the_step(rig, monkeypatch):
    store, config = rig.leader.store, rig.config

    def damaged(*_arguments):
        raise BadBlock("the test says so")

    assert at_once(rig, client=SimpleNamespace(unsent_bytes=config.client_answers_bytes_max)) is NEEDS_STEP
    for owner, name, value in [
        (store, "waiting_requests", config.raftstore.max_waiting_requests),
        (store, "clients", SimpleNamespace(unsent_bytes=config.answers_bytes_max)),
        (type(store.engine), "get", damaged),
        (store.peers[1], "long_write", object()),
        (store.peers[1], "install", object()),
    ]:
        with monkeypatch.context() as patch:
            patch.setattr(owner, name, value)
            assert at_once(rig) is NEEDS_STEP, name
    rig.step_node(rig.leader, [ShutdownStarted()])
    assert at_once(rig) is NEEDS_STEP


def test_a_get_waits_for_entries_that_are_committed_but_not_applied(rig, monkeypatch):
    peer = rig.leader.store.peers[1]
    monkeypatch.setattr(type(peer), "applied_index", peer.applied_index - 1)
    assert at_once(rig) is NEEDS_STEP


def test_a_new_leader_waits_until_it_has_committed_an_entry(rig, monkeypatch):
    monkeypatch.setattr(type(rig.leader.store.peers[1].node), "commit_to_current_term", lambda _node: False)
    assert at_once(rig) is NEEDS_STEP
