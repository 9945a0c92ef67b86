"""The shortcuts for steady groups do what the general way does: every node has a twin that takes them when it can."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from flaredb.raft import (
    Config,
    ConfState,
    Entry,
    MemStorage,
    Message,
    MessageType,
    ProposalDropped,
    RawNode,
    check_invariants,
)

IDS = (1, 2, 3)
APPEND, ACK, HEARTBEAT = MessageType.MsgAppend, MessageType.MsgAppendResponse, MessageType.MsgHeartbeat


class General:
    def __init__(self, node_id, seed):
        self.storage = MemStorage.new_with_conf_state(ConfState(list(IDS)))
        config = Config(
            id=node_id,
            election_tick=10,
            heartbeat_tick=2,
            max_inflight_msgs=4,
            max_inflight_bytes=1 << 20,
            max_size_per_msg=1 << 20,
            check_quorum=True,
            keeps_promises=True,
            skip_bcast_commit=True,
            disable_proposal_forwarding=True,
        )
        self.node = RawNode(config, self.storage, Random(seed * 10 + node_id))
        self.unsynced, self.sent, self.applied = [], [], []

    def propose(self, data):
        try:
            self.node.propose(b"", data)
        except ProposalDropped:
            self.applied.append("dropped")

    def tick(self):
        self.node.tick()

    def take(self, message):
        self.node.step(message)

    def handle(self):
        while self.node.has_ready():
            ready = self.node.ready()
            self.storage.append(ready.entries)
            self.node.advance_append_async(ready)
            self.sent += ready.messages
            self.unsynced.append((ready.number, ready.persisted_messages))
            self.apply(ready.committed_entries)

    def apply(self, entries):
        self.applied += entries
        self.node.advance_apply()

    def sync(self):
        for number, messages in self.unsynced:
            self.node.on_persist_ready(number)
            self.sent += messages
        self.unsynced = []

    def state(self):
        raft = self.node.raft
        log = raft.raft_log
        members = [
            (pr.matched, pr.next_idx, pr.state, pr.paused, pr.recent_active, pr.ins.count(), pr.ins.used_bytes)
            for pr in raft.prs.progress.values()
        ]
        clocks = (raft.heartbeat_elapsed, raft.election_elapsed, raft.ticks_since_leader)
        return raft.hard_state(), raft.soft_state(), log.all_entries(), log.persisted, members, clocks, self.applied


class Steady(General):
    def __init__(self, node_id, seed, taken):
        super().__init__(node_id, seed)
        self.id, self.taken = node_id, taken

    def propose(self, data):
        append = self.node.propose_steady(data)
        self.taken["propose", append is not None] += 1
        if append is None:
            super().propose(data)
            return
        receivers, term, index, commit = append
        entries = [Entry(term=term, index=index, data=data)]
        self.sent += [Message(APPEND, to, self.id, term, term, index - 1, entries, commit) for to in receivers]

    def tick(self):
        heartbeat = self.node.beat_steady(is_slow=False)
        self.taken["beat", heartbeat is not None] += 1
        if heartbeat is not None:
            receivers, term, now, commit = heartbeat
            self.sent += [Message(HEARTBEAT, to, self.id, term, 0, now, [], commit) for to in receivers]
        super().tick()

    def take(self, m):
        is_done = False
        if m.msg_type is APPEND and len(m.entries) == 1 and m.term == m.log_term:
            is_done = self.node.hear_append(m.from_, m.term, m.index + 1, m.entries[0].data, m.commit)
            self.taken["append", is_done] += 1
        elif m.msg_type is ACK and not m.reject:
            is_done = self.node.hear_ack(m.from_, m.term, m.index) is not None
            self.taken["ack", is_done] += 1
        elif m.msg_type is HEARTBEAT:
            self.taken["commit", self.node.hear_commit(m.from_, m.term, m.commit)] += 1
        if not is_done:
            super().take(m)

    def handle(self):
        steady = self.node.take_steady()
        self.taken["ready", steady is not None] += 1
        if steady is not None:
            number, entries, ack, _ = steady
            if entries:
                self.storage.append(entries)
                acks = [Message(ACK, ack[0], self.id, ack[1], 0, ack[2], [], ack[3])] if ack else []
                self.unsynced.append((number, acks))
            self.apply(self.node.take_committed())
        super().handle()


def assert_same_messages(general, steady):
    """Except that one acknowledgement may stand for earlier ones."""
    assert not Counter(map(repr, steady)) - Counter(map(repr, general))
    for m in general:
        later = (each for each in steady if (each.msg_type, each.to, each.reject) == (ACK, m.to, False))
        assert m in steady or (m.msg_type is ACK and any(each.index > m.index for each in later))


def run(seed, taken):
    rng = Random(seed)
    twins = {node_id: (General(node_id, seed), Steady(node_id, seed, taken)) for node_id in IDS}
    inboxes = {node_id: [] for node_id in IDS}
    for step in range(600):
        node_id = rng.choice(IDS)
        inbox = inboxes[node_id]
        if rng.random() < 0.1:
            rng.shuffle(inbox)
        count = rng.randrange(len(inbox) + 1) if rng.random() < 0.3 else len(inbox)
        inputs = [("take", m) for m in inbox[:count] for _ in range(rng.choices((0, 1, 2), (1, 20, 1))[0])]
        del inbox[:count]
        inputs += [("propose", b"%d" % step)] * rng.choice((0, 0, 1, 1, 2)) * (step % 200 < 120)
        chance = rng.random()
        for twin in twins[node_id]:
            for name, argument in inputs:
                getattr(twin, name)(argument)
            if chance < 0.01:
                twin.node.campaign()
            elif chance < 0.02:
                twin.node.transfer_leader(step % 3 + 1)
            elif chance < 0.3:
                twin.tick()
            if step % 4:
                twin.sync()
            twin.handle()
            check_invariants(twin.node)
        general, steady = twins[node_id]
        assert steady.state() == general.state(), f"step {step}"
        assert_same_messages(general.sent, steady.sent)
        for message in steady.sent:
            inboxes[message.to].append(message)
        general.sent, steady.sent = [], []


@pytest.mark.parametrize("seeds", [range(6), pytest.param(range(6, 60), marks=pytest.mark.thorough)])
def test_twins_agree_under_loss_repetition_and_changes_of_leader(seeds):
    taken = Counter()
    for seed in seeds:
        run(seed, taken)
    assert len(taken) == 12
    assert min(taken.values()) >= 10, taken
