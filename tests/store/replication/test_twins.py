"""A store that takes Raft's shortcuts sends, stores and answers the same as a twin that takes none.

See docs/design/cores.md#fast-paths.
"""

from collections import Counter
from copy import deepcopy
from random import Random

import pytest

from flaredb.engine.base import ALL_CFS
from flaredb.model.commands import Get, Split
from flaredb.model.orders import ChangeKind, ChangePeers, PeerChange, RegionOrder, TransferLeader
from flaredb.model.region import Peer
from flaredb.raft import RawNode
from flaredb.store.messages import (
    OrderReceived,
    RaftReceived,
    SendRaft,
    SendSnapshot,
    SnapshotReceived,
    Sync,
    SyncDone,
)
from flaredb.store.ready import ReadyStep
from flaredb.store.replication import incoming, steady
from flaredb.store.replication.outbox import Outbox
from flaredb.wire.peers.frames import decode_envelopes, encode_envelopes
from tests.raft.twins import differences, with_bug
from tests.store.harness import CONFIG, Cluster, put, region

DECLINED = {
    (RawNode, "propose_steady"): None,
    (RawNode, "take_steady"): None,
    (incoming, "take_steady_message"): False,
    (incoming, "_take_beat"): False,
}
"""The shortcuts, and what each returns if it declines. Hibernation depends on ``_take_beat``, so it is off here."""

ROUNDS = 700


class Shortcuts:
    def __init__(self, monkeypatch):
        self.are_on, self.taken = True, Counter()
        for (owner, name), declined in DECLINED.items():
            monkeypatch.setattr(owner, name, self._switched(name, getattr(owner, name), declined))

    def _switched(self, name, true, declined):
        def shortcut(*arguments):
            result = true(*arguments) if self.are_on else declined
            self.taken[name] += result is not declined
            return result

        return shortcut


def plain(effects):
    """What others see of a step. Envelopes are compared by their bytes."""
    seen = []
    for effect in effects:
        if isinstance(effect, SendRaft):
            seen += [(effect.to_store, encode_envelopes([envelope])) for envelope in effect.envelopes]
        else:
            seen.append(effect.envelope if isinstance(effect, SendSnapshot) else effect)
    return sorted(map(repr, seen))


class Twins(Cluster):
    """Each input has a step of its own, because only the general way joins a step's appends (tests/raft/twins.py)."""

    steps_idle_stores = True

    def __init__(self, seed, shortcuts):
        config = CONFIG.changed(
            hibernate_regions=False,
            raft_log_gc_count_limit=30,
            max_unsynced_size_bytes=1_500,
        )
        super().__init__([region(1)], stores=4, config=config, seed=seed)
        self.twins = Cluster([region(1)], stores=4, config=config, seed=seed).nodes
        self.shortcuts = shortcuts
        self.syncs = {node_id: [] for node_id in self.nodes}
        for node in self.nodes.values():
            node.sync_at_once = False

    def step_node(self, node, inputs):
        self._step_both(node, [])
        for item in inputs:
            if isinstance(item, RaftReceived):
                item = RaftReceived(decode_envelopes(encode_envelopes(item.envelopes)))
            self._step_both(node, [item])

    def _step_both(self, node, inputs):
        twin, copies = self.twins[node.id], deepcopy(inputs)
        if inputs and isinstance(inputs[0], SnapshotReceived):
            copies = [SnapshotReceived(copies[0].envelope, twin.files.save(list(inputs[0].file.chunks())))]
        effects = node.store.step(self.now_ms, inputs)
        self.shortcuts.are_on = False
        expected = twin.store.step(self.now_ms, copies)
        self.shortcuts.are_on = True
        assert plain(effects) == plain(expected), inputs
        self._compare(node.store, twin.store, inputs)
        for effect in expected:
            if isinstance(effect, SendSnapshot):
                effect.source.close()
        for effect in effects:
            self._perform(node, effect)
            if isinstance(effect, Sync):
                self.syncs[node.id].append(SyncDone(effect.sequence))

    def _compare(self, store, general, inputs):
        assert store.awake.keys() == general.awake.keys()
        for region_id, peer in store.awake.items():
            other = general.awake[region_id]
            raft = other.node.raft
            found = differences(raft, peer.node.raft) + differences(other.contacts, peer.contacts, "contacts")
            found += differences(other.storage.hard_state, peer.storage.hard_state, "hard state")
            for name in ("region", "applied_index", "synced_applied_index", "heard_conf_ver"):
                found += differences(getattr(other, name), getattr(peer, name), name)
            assert not found, (found, inputs)

    def compare_disks(self):
        for node_id, node in self.nodes.items():
            for cf in ALL_CFS:
                assert list(node.engine.scan(cf, b"", None)) == list(self.twins[node_id].engine.scan(cf, b"", None))


def order(rng, cluster, node, peer):
    """Split, or transfer the leadership, or add, promote or remove a replica."""
    found, store_id = peer.region, rng.choice(list(cluster.nodes))
    member = found.peer_on(store_id)
    if rng.random() < 0.1 and len(node.store.peers) < 2:
        cluster.send(node, found, Split((b"k5",), found.epoch.conf_ver))
        return
    if member is None:
        step = ChangePeers((PeerChange(ChangeKind.ADD_LEARNER_NODE, Peer(10_000 + cluster.now_ms, store_id)),))
    elif rng.random() < 0.4:
        step = TransferLeader((member,))
    else:
        is_removed = len(found.peers) > 3 and rng.random() < 0.5
        step = ChangePeers((PeerChange(ChangeKind.REMOVE_NODE if is_removed else ChangeKind.ADD_NODE, member),))
    node.inbox.append(OrderReceived(RegionOrder(found.id, found.epoch, peer.meta, step)))


def run(seed, shortcuts):
    rng, cluster = Random(seed), Twins(seed, shortcuts)
    cut_off = slow = None
    cluster.drop = lambda envelope: cut_off in (envelope.from_store, envelope.to_store) or rng.random() < 0.02
    for number in range(ROUNDS):
        if number % 70 == 0:
            cut_off, slow = rng.choice((None, None, None, *cluster.nodes)), rng.choice((None, None, *cluster.nodes))
        for node in cluster.nodes.values():
            if node.id != slow and rng.random() < 0.8:
                node.inbox += cluster.syncs[node.id]
                cluster.syncs[node.id] = []
            for peer in node.store.awake.values():
                key, dice = peer.region.start_key + b"%d" % rng.randrange(9), rng.random()
                if peer.is_leader and dice < 0.4 and number % 100 < 60:
                    cluster.send(node, peer.region, put(key, b"%d" % number))
                elif peer.is_leader and dice > 0.96:
                    order(rng, cluster, node, peer)
                elif peer.is_initialised and 0.5 < dice < 0.51:
                    cluster.send(node, peer.region, Get(0, key), replica_read=True)
        cluster.round()
    cluster.compare_disks()
    shortcuts.taken["snapshot"] += cluster.snapshots_sent
    shortcuts.taken["other members"] += cluster.newest(1).epoch.conf_ver - region(1).epoch.conf_ver


@pytest.mark.thorough
@pytest.mark.parametrize("seeds", [range(2), pytest.param(range(2, 20), marks=pytest.mark.nightly)])
def test_twins_agree_under_loss_slow_disks_splits_and_moves(monkeypatch, seeds):
    shortcuts = Shortcuts(monkeypatch)
    for seed in seeds:
        run(seed, shortcuts)
    assert len(shortcuts.taken) == len(DECLINED) + 2
    assert min(shortcuts.taken.values()) >= 1, shortcuts.taken


BUGS = [
    (incoming, "_take_beat", "or beat.conf_ver > peer.heard_conf_ver", ""),
    (incoming, "_take_beat", "store.touched.add(beat.region_id)", "pass"),
    (incoming, "_take_beat", "beat.term, beat.index", "beat.term, store.now_ms"),
    (incoming, "take_steady_message", "peer.contacts.hear(sender, store.now_ms)", ""),
    (incoming, "take_steady_message", "store.touched.add(flat.region_id)", "pass"),
    (steady, "_take_append", "or store.syncs.unsynced_bytes > config.raftstore.max_unsynced_size_bytes", ""),
    (steady, "_take_append", "store.appended.append(flat.region_id)", "pass"),
    (steady, "_take_append", "flat.commit > committed:", "False:"),
    (Outbox, "add_appends", "index - 1, entries, commit", "index - 1, entries, 0"),
    (ReadyStep, "stage_steady", "storage.set_commit(commit)", ""),
    (ReadyStep, "stage_steady", "self.must_sync = True", ""),
]
"""Where a function is, its name, a piece of its source, and what replaces that."""


@pytest.mark.thorough
@pytest.mark.parametrize(("owner", "name", "right", "wrong"), BUGS)
def test_twins_differ_if_a_shortcut_has_a_bug(monkeypatch, owner, name, right, wrong):
    monkeypatch.setattr(owner, name, with_bug(getattr(owner, name), right, wrong))
    shortcuts = Shortcuts(monkeypatch)
    with pytest.raises(AssertionError):  # noqa: PT012
        for seed in range(10):
            run(seed, shortcuts)
