"""An ordered merge ends soon: under load, after a refusal, and when PD has missed a report."""

from collections import deque
from itertools import count

import pytest

from flaredb.model.commands import TxnWrite
from flaredb.model.errors import EpochNotMatch, NotLeader, RegionError
from flaredb.model.orders import MergeInto, RegionOrder, TransferLeader
from flaredb.store.config import StoreConfig
from flaredb.store.messages import OrderReceived, Sync, SyncDone
from flaredb.store.ranges.merging import MERGED, PATIENCE_MS, PAUSE_FROM_MS, PAUSE_UNTIL_MS
from flaredb.txn.commands import Mutation, Op, Prewrite
from tests.store.harness import Cluster, put
from tests.store.ranges.test_merge import LEFT, RIGHT, merged_everywhere, now


class Rig(Cluster):
    """Default settings. Store 1 leads both regions, and each sync of a store takes ``sync_ms``."""

    def __init__(self):
        self.sync_ms, self._syncs, self._numbers = {}, {}, count()
        super().__init__([LEFT, RIGHT], config=StoreConfig())
        assert [self.put(LEFT, b"a", b"v"), self.put(RIGHT, b"z", b"v")] == [None, None]
        self.leader = self.nodes[1]
        assert self.leader_of(1) is self.leader_of(2) is self.leader
        self.run_for(200)

    def _perform(self, node, effect):
        if isinstance(effect, Sync) and node.id in self.sync_ms:
            self._syncs.setdefault(node.id, deque()).append((self.now_ms + self.sync_ms[node.id], effect.sequence))
        else:
            super()._perform(node, effect)

    def round(self, advance_ms=20):
        super().round(advance_ms)
        for store_id, syncs in self._syncs.items():
            while syncs and syncs[0][0] <= self.now_ms:
                self.nodes[store_id].engine.sync()
                self.nodes[store_id].inbox.append(SyncDone(syncs.popleft()[1]))

    def is_merged(self):
        return any(note.event == MERGED for note in self.leader.notes)

    def write_for(self, duration_ms, kind="raw"):
        """Write to the left region in every round until it is merged. Returns the answers, and the longest wait."""
        end_ms, sent, longest_ms, answers = self.now_ms + duration_ms, {}, 0, {}
        while sent or (self.now_ms < end_ms and not self.is_merged()):
            if self.now_ms < end_ms and not self.is_merged():
                key = b"b%d" % next(self._numbers)
                prewrite = TxnWrite(Prewrite([Mutation(Op.PUT, key, b"v")], key, self.take_ts(), 60_000, 1), 10)
                command = put(key, b"v") if kind == "raw" else prewrite
                sent[self.send(self.leader, self.leader.store.peers[1].region, command)] = key, self.now_ms
            self.round()
            for token in sent.keys() & self.leader.answers.keys():
                key, sent_ms = sent.pop(token)
                answers[key], longest_ms = self.leader.answers[token], max(longest_ms, self.now_ms - sent_ms)
        return answers, longest_ms

    def order_as_pd(self):
        """Order the merge by what was reported of the left region."""
        known = [each.heartbeat for each in self.leader.reports if each.heartbeat.region.id == 1][-1]
        self.leader.inbox.append(
            OrderReceived(RegionOrder(1, known.region.epoch, known.leader, MergeInto(now(self, 2))))
        )


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["raw", "transactional"])
@pytest.mark.parametrize("sync_ms", [{}, {1: 300}, {3: 300}], ids=["fast", "slow leader", "slow follower"])
def test_a_region_that_is_written_all_the_time_is_merged(kind, sync_ms):
    rig = Rig()
    rig.sync_ms = sync_ms
    rig.write_for(200, kind)
    rig.order_as_pd()
    answers, longest_ms = rig.write_for(PATIENCE_MS, kind)
    assert rig.is_merged()
    assert longest_ms <= PAUSE_UNTIL_MS - PAUSE_FROM_MS
    assert {type(answer) for answer in answers.values() if isinstance(answer, RegionError)} == {EpochNotMatch}
    merged_everywhere(rig, 2)
    if kind == "raw":
        assert answers.keys() & dict(rig.rows(3)).keys() == {key for key, answer in answers.items() if answer is None}


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["raw", "transactional"])
def test_held_writes_go_on_if_a_replica_does_not_catch_up_and_the_store_rests_meanwhile(kind):
    rig = Rig()
    rig.drop = lambda envelope: (envelope.region_id, envelope.from_store) == (1, 3)
    rig.write_for(200, kind)
    rig.order_as_pd()
    busy, step = [], rig.round
    rig.round = lambda *_: (step(), busy.append(rig.leader.store.has_work()))
    answers, longest_ms = rig.write_for(PAUSE_UNTIL_MS + 300, kind)
    assert not any(isinstance(answer, RegionError) for answer in answers.values())
    assert 500 < longest_ms <= PAUSE_UNTIL_MS - PAUSE_FROM_MS + 200
    assert sum(busy) < 10


@pytest.mark.thorough
def test_no_write_is_held_for_a_replica_whose_disk_stalls():
    rig = Rig()
    rig.sync_ms = {3: 60_000}
    rig.write_for(2_000)
    rig.order_as_pd()
    assert rig.write_for(PAUSE_UNTIL_MS)[1] < 200


def refuse_once(rig):
    rig.drop = lambda envelope: (envelope.region_id, envelope.from_store) == (1, 3)
    rig.put(LEFT, b"a", b"2")
    rig.order_as_pd()
    rig.run_for(PATIENCE_MS + 500)
    assert now(rig, 1).epoch != LEFT.epoch
    rig.drop = lambda envelope: False
    rig.run_for(500)


def test_the_next_order_after_a_refusal_is_carried_out():
    rig = Rig()
    refuse_once(rig)
    rig.order_as_pd()
    rig.run_until(rig.is_merged, 1_000)


def test_an_order_for_an_old_epoch_makes_the_leader_report_its_region():
    rig = Rig()
    before = rig.leader.reports[:]
    refuse_once(rig)
    rig.leader.reports[:] = before
    rig.order_as_pd()
    rig.run_for(100)
    assert not rig.is_merged()
    rig.order_as_pd()
    rig.run_until(rig.is_merged, 1_000)


@pytest.mark.parametrize("keep", ["synced", "prefix"])
def test_a_merge_that_a_leader_has_applied_before_its_own_sync_survives_a_power_cut(keep):
    rig = Rig()
    rig.sync_ms = {1: 60_000}
    assert rig.put(RIGHT, b"z", b"w") is None
    rig.order_as_pd()
    rig.run_until(rig.is_merged, 1_000)
    assert rig.call(rig.leader, now(rig, 2), put(b"a", b"w")) is None
    for store_id in rig.nodes:
        rig.crash(store_id, keep)
    rig.sync_ms, rig._syncs = {}, {}
    rig.restart(1)
    rig.restart(2)
    rig.run_until(lambda: len(rig.regions_of(1)) == 1 and rig.rows(1) == [(b"a", b"w"), (b"z", b"w")], 30_000)


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["raw", "transactional"])
def test_held_writes_are_answered_truly_if_the_leader_changes(kind):
    rig = Rig()
    rig.drop = lambda envelope: (envelope.region_id, envelope.from_store) == (1, 3)
    rig.write_for(200, kind)
    rig.order_as_pd()
    rig.write_for(PAUSE_FROM_MS - 100, kind)
    rig.run_for(300)
    prewrite = TxnWrite(Prewrite([Mutation(Op.PUT, b"held", b"v")], b"held", rig.take_ts(), 60_000, 1), 10)
    token = rig.send(rig.leader, now(rig, 1), put(b"held", b"v") if kind == "raw" else prewrite)
    rig.run_for(100)
    assert token not in rig.leader.answers
    rig.order(1, TransferLeader((LEFT.peer_on(2),)))
    rig.run_for(PAUSE_UNTIL_MS)
    assert isinstance(rig.leader.answers[token], NotLeader)
    assert not any(key.startswith(b"held") for key, _ in rig.rows(2) + rig.rows(2, "txn-lock"))
