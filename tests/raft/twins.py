"""A Raft group in which every node has a twin. One takes the shortcuts of raft/steady.py when it can, as a store does.

Both get the same inputs. They must stay equal in every field, and send the same messages.
"""

import inspect
from collections import Counter
from dataclasses import replace
from functools import cache
from operator import attrgetter
from random import Random
from textwrap import dedent

from flaredb.raft import (
    ConfChangeError,
    ConfChangeSingle,
    ConfChangeTransition,
    ConfChangeType,
    ConfChangeV2,
    ConfState,
    Entry,
    EntryType,
    HardState,
    LeaseClock,
    Message,
    MessageType,
    RaftError,
    RawNode,
    SnapshotStatus,
    check_invariants,
    decode_conf_change_v2,
)
from flaredb.store.config import StoreConfig
from flaredb.store.replicas.peer import _raft_config
from tests.raft.driving import advance_apply
from tests.raft.memory_storage import MemStorage

IDS = (1, 2, 3, 4)
STEPS = 1_200
APPEND, ACK = MessageType.MsgAppend, MessageType.MsgAppendResponse
HEARTBEAT, HEARD = MessageType.MsgHeartbeat, MessageType.MsgHeartbeatResponse
NOT_COMPARED = {"_rng", "_steps", "_trace", "msgs", "store", "lease_clock"}


def store_config(rng):
    election_ticks = rng.choice((5, 10, 10))
    return StoreConfig().changed(
        read_mode=rng.choice(("lease", "lease", "read-index")),
        raft_base_tick_interval_ms=100,
        raft_heartbeat_ticks=2,
        raft_election_timeout_ticks=election_ticks,
        raft_max_election_timeout_ticks=2 * election_ticks,
        raft_max_inflight_msgs=rng.choice((2, 4, 256)),
        raft_max_size_per_msg_bytes=rng.choice((40, 1 << 20)),
        apply_size_bytes_max=rng.choice((40, 1 << 20)),
    )


@cache
def _fields(kind):
    return [name for base in kind.__mro__ for name in getattr(base, "__slots__", ()) if name not in NOT_COMPARED]


@cache
def _getter(kind):
    return attrgetter(*_fields(kind), "__class__")  # with one name alone it would return no tuple


def differences(one, other, path="raft"):
    """The fields in which two objects differ, at any depth."""
    if one == other:
        return []
    if isinstance(one, dict) and one.keys() == other.keys():
        return [found for key in one for found in differences(one[key], other[key], f"{path}[{key}]")]
    if type(one) is type(other) and (names := _fields(type(one))):
        values = _getter(type(one))
        if (ones := values(one)) == (others := values(other)):
            return []
        pairs = zip(ones, others, names, strict=False)
        return [found for a, b, name in pairs if a != b for found in differences(a, b, f"{path}.{name}")]
    return [f"{path}: {one} and {other}"]


class Replica:
    """A node with its storage, whose Readys take the general way."""

    def __init__(self, config, voters, seed):
        self.storage = MemStorage.new_with_conf_state(ConfState(list(voters)))
        self.node = RawNode(config, self.storage, Random(seed))
        self.unsynced, self.sent, self.applied, self.read = [], [], [], []

    def call(self, method, *arguments):
        try:
            getattr(self.node, method)(*arguments)
        except (RaftError, ConfChangeError) as error:
            self.applied.append(type(error))

    def handle(self):
        while self.node.has_ready():
            ready = self.node.ready()
            if ready.snapshot is not None:
                self.storage.apply_snapshot(ready.snapshot)
                self.applied.append(ready.snapshot.metadata)
            self.storage.append(ready.entries)
            if ready.hs is not None:
                self.storage.set_hardstate(ready.hs)
            self.node.advance_append_async(ready)
            self.sent += ready.messages
            self.read += ready.read_states
            if ready.must_sync or self.unsynced:
                self.unsynced.append((ready.number, ready.persisted_messages))
            else:
                self.node.on_persist_ready(ready.number)
                self.sent += ready.persisted_messages
            self.apply(ready.committed_entries)

    def apply(self, entries):
        self.applied += entries
        for entry in entries:
            if entry.entry_type is EntryType.EntryConfChangeV2:
                self.storage.set_conf_state(self.node.apply_conf_change(decode_conf_change_v2(entry.data)))
        if entries:
            self.storage.create_snapshot(entries[-1].index, self.storage.conf_state())
        advance_apply(self.node)

    def sync(self):
        for number, messages in self.unsynced:
            self.node.on_persist_ready(number)
            self.sent += messages
        self.unsynced = []

    def compact(self):
        if not self.unsynced:
            self.storage.compact(self.node.raft.raft_log.applied + 1)

    def results(self):
        log = self.storage.entries(self.storage.first_index(), self.storage.last_index() + 1, None)
        return self.storage.hard_state(), log, self.applied, self.read, self.node.raft.in_lease()


class Twins:
    """Each method tries a shortcut on ``steady``, and does the same in the general way on ``general``."""

    def __init__(self, node_id, voters, config, clock, seed, taken):
        raft_config = _raft_config(config, node_id, 0, True, clock)
        self.general, self.steady = self.both = [Replica(raft_config, voters, seed) for _ in range(2)]
        self.id, self.first_members, self.taken = node_id, ConfState(voters), taken

    def call(self, method, *arguments):
        for twin in self.both:
            twin.call(method, *arguments)

    def _count(self, shortcut, is_taken):
        self.taken[shortcut, is_taken] += 1
        if is_taken and self.steady.node.raft.prs.conf.to_conf_state() != self.first_members:
            self.taken[shortcut, "with other members"] += 1
        return is_taken

    def _sends_at_once(self, messages, method, *arguments):
        """The general way must make these messages last, and they must not depend on a sync."""
        raft, unsynced = self.general.node.raft, self.general.unsynced
        self.general.call(method, *arguments)
        kept = len(raft.msgs) - len(messages)
        assert raft.msgs[kept:] == messages
        del raft.msgs[kept:]
        stored = self.general.storage.hard_state()
        assert (raft.term, raft.vote) == (stored.term, stored.vote), "sent before the term is stored"
        assert self.general.node.is_vote_persisted if self.general.node.is_leader else not unsynced, "sent unsynced"
        for twin in self.both:
            twin.sent += messages

    def propose(self, data, postpones):
        append = self.steady.node.propose_steady(data)
        if self._count("propose_steady", append is not None):
            receivers, term, index, commit = append
            entries = [Entry(term=term, index=index, data=data)]
            appends = [Message(APPEND, to, self.id, term, term, index - 1, entries, commit) for to in receivers]
            self._sends_at_once(appends, "propose", b"", data)
        else:
            self.call("propose", b"", data)
        if postpones:
            self.call("postpone_heartbeat")

    def take(self, m):
        node, is_done = self.steady.node, False
        if m.msg_type is APPEND and len(m.entries) == 1 and m.term == m.log_term:
            if m.entries[0].entry_type is EntryType.EntryNormal:
                is_done = node.hear_append(m.from_, m.term, m.index + 1, m.entries[0].data, m.commit)
                self._count("hear_append", is_done)
        elif m.msg_type is ACK and not m.reject:
            before = node.committed
            has_committed = node.hear_ack(m.from_, m.term, m.index)
            is_done = self._count("hear_ack", has_committed is not None)
            assert bool(has_committed) == (node.committed > before)
        elif m.msg_type is HEARD and not m.context:
            is_done = self._count("hear_follower", node.hear_follower(m.from_, m.term, m.index))
        elif m.msg_type is HEARTBEAT and m.commit and not m.context:
            before = node.committed
            assert self._count("hear_commit", node.hear_commit(m.from_, m.term, m.commit)) == (node.committed > before)
            commit = node.hear_leader(m.from_, m.term, m.commit)
            if self._count("hear_leader", commit is not None):
                self._sends_at_once([Message(HEARD, m.from_, self.id, m.term, 0, m.index, [], commit)], "step", m)
                return
        for twin in (self.general,) if is_done else self.both:
            twin.call("step", m)

    def handle(self):
        twin = self.steady
        steady = twin.node.take_steady()
        if self._count("take_steady", steady is not None):
            number, entries, ack, commit = steady
            stored = twin.storage.hard_state()
            twin.storage.set_hardstate(HardState(stored.term, stored.vote, commit))
            if entries:
                twin.storage.append(entries)
                acks = [Message(ACK, ack[0], self.id, ack[1], 0, ack[2], [], ack[3])] if ack else []
                twin.unsynced.append((number, acks))
            committed = twin.node.take_committed()
            assert committed or not twin.node.has_ready(), "a store would not look for more"
            twin.apply(committed)
        for twin in self.both:
            twin.handle()
            check_invariants(twin.node)

    def take_sent(self):
        """Compare the twins. Returns what they have sent; one acknowledgement may stand for earlier ones."""
        general, steady = self.both
        assert steady.results() == general.results()
        assert not (found := differences(general.node.raft, steady.node.raft)), found
        self.taken["lease", steady.node.raft.in_lease()] += 1
        sent, expected = steady.sent, general.sent
        if sent != expected:
            assert not Counter(map(repr, sent)) - Counter(map(repr, expected))
            for m in expected:
                acks = (each for each in sent if (each.msg_type, each.to, each.reject) == (ACK, m.to, False))
                assert m in sent or (m.msg_type is ACK and any(each.index > m.index for each in acks)), m
        for twin in self.both:
            twin.sent, twin.applied, twin.read = [], [], []
        return sent


def _change(rng, conf):
    if conf.joint():
        return ConfChangeV2()
    kinds = (ConfChangeType.AddNode, ConfChangeType.AddNode, ConfChangeType.AddLearnerNode, ConfChangeType.RemoveNode)
    changes = [ConfChangeSingle(rng.choice(kinds), node_id) for node_id in rng.sample(IDS, rng.choice((1, 1, 2)))]
    return ConfChangeV2(ConfChangeTransition.Explicit if len(changes) > 1 else ConfChangeTransition.Auto, changes)


def _disturb(rng, twins, step):
    """One of the calls that end a steady state."""
    kind = rng.randrange(8)
    if kind == 0:
        twins.call("campaign")
    elif kind == 1:
        twins.call("transfer_leader", rng.choice(IDS))
    elif kind == 2:
        twins.call("read_index", b"%d" % step)
    elif kind == 3:
        twins.call("report_unreachable", rng.choice(IDS))
    elif kind == 4:
        twins.call("void_lease")
    elif kind == 5:
        twins.call("request_snapshot")
    else:
        twins.call("propose_conf_change", b"", _change(rng, twins.general.node.raft.prs.conf))


def _of_another_term(rng, m):
    """The message as if its sender had sent it in the term before, or a response as if from the term after."""
    if m.msg_type in (ACK, HEARD) and rng.random() < 0.1:
        return replace(m, term=m.term + 1)
    return replace(m, term=m.term - 1) if m.term > 1 and m.msg_type in (APPEND, ACK, HEARTBEAT, HEARD) else m


def run(seed, taken):
    """One run with lost, repeated, late and reordered messages. ``taken`` counts what has happened."""
    rng, clock = Random(seed), LeaseClock()
    config, voters = store_config(rng), [1] if seed % 4 == 3 else [1, 2, 3]
    group = {node_id: Twins(node_id, voters, config, clock, seed * 10 + node_id, taken) for node_id in IDS}
    inboxes, late = {node_id: [] for node_id in IDS}, {node_id: [] for node_id in IDS}
    for step in range(STEPS):
        clock.now += 7
        twins = group[rng.choice(IDS)]
        inbox = inboxes[twins.id]
        if late[twins.id] and rng.random() < 0.1:
            inbox.append(rng.choice(late[twins.id]))
        if inbox and rng.random() < 0.1:
            inbox.insert(0, _of_another_term(rng, rng.choice(inbox)))
        if rng.random() < 0.1:
            rng.shuffle(inbox)
        count = rng.randrange(len(inbox) + 1) if rng.random() < 0.3 else len(inbox)
        inputs = [(twins.take, m) for m in inbox[:count] for _ in range(rng.choices((0, 1, 2), (1, 20, 1))[0])]
        late[twins.id] = [*late[twins.id], *inbox[:count]][-30:]
        del inbox[:count]
        others = [(twins.propose, b"%d" % step, rng.random() < 0.3)] * rng.choice((0, 0, 1, 1, 2)) * (step % 200 < 80)
        others += [(twins.call, "tick")] * (rng.random() < 0.3)
        others += [(_disturb, rng, twins, step)] * (rng.random() < 0.08)
        for other in others:
            inputs.insert(rng.randrange(len(inputs) + 1), other)
        for method, *arguments in inputs:
            method(*arguments)
        syncs, compacts = rng.random() < 0.7, rng.random() < 0.05
        for twin in twins.both if syncs else ():
            twin.sync()
        twins.handle()
        for twin in twins.both if compacts else ():
            twin.compact()
        for message in twins.take_sent():
            inboxes[message.to].append(message)
            if message.msg_type is MessageType.MsgSnapshot:
                taken["snapshot", True] += 1
                if rng.random() < 0.7:
                    twins.call("report_snapshot", message.to, rng.choice(list(SnapshotStatus)))


def with_bug(function, right, wrong):
    """The function with one piece of its source replaced."""
    source, made = dedent(inspect.getsource(function)), {}
    assert source.count(right) == 1, f"{function.__name__} has changed"
    exec(source.replace(right, wrong), function.__globals__, made)
    return made[function.__name__]
