"""A move under writes ends with its first replica and its first snapshot, whatever interrupts it."""

import asyncio
from dataclasses import replace

import pytest

from flaredb.model.orders import SplitOrder, SplitPolicy, TransferLeader
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.schedule_messages import AddOperator, TransferPeerOp
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.server.peers.snapshot_sender import SnapshotSender
from flaredb.sim.checks.convergence import Convergence
from flaredb.sim.machines import snapshots
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.options import SimOptions, Workload
from flaredb.sim.world import MS, SECOND, World
from flaredb.store.messages import SnapshotSent

TRANSFER_US = 4 * SECOND


class Move:
    """One region moves to a fourth store, which receives slowly, and only one snapshot unless its sender dies."""

    def __init__(self, seed: int, pd_members: int, monkeypatch) -> None:
        schedule = ScheduleConfig(max_merge_region_size=0, leader_schedule_limit=0, region_schedule_limit=0)
        options = SimOptions(seed, regions=1, pd=PdConfig(initial_stores=3, schedule=schedule), pd_members=pd_members)
        store = options.store.changed(raft_log_gc_tick_interval_ms=300, raft_log_gc_threshold=5)
        options = replace(options, store=store, workload=Workload(writers=1, once=0, pinned=0, think_ms=200))
        self.world = World(seed)
        self.rng = self.world.rng("test")
        self.cluster = cluster = SimCluster(self.world, options)
        self.sender = None
        self._send = SnapshotSender.send
        monkeypatch.setattr(SnapshotSender, "send", lambda sender, effect: self._send_slowly(sender, effect))
        cluster.start()
        self.wait(cluster.is_formed)
        cluster.add_clients()
        cluster.add_store()
        self.wait(lambda: cluster.stores[3].store_id and self.region().is_healthy())
        self.world.run_until(self.world.now_us + 2 * SECOND)
        region = self.region().region
        self.source, self.target = self.rng.choice(region.peers).store_id, cluster.stores[3].store_id
        cluster.pd.call(
            "admin", AddOperator(TransferPeerOp(region.id, self.source, self.target)), lambda _: None, 2_000
        )
        self.wait(lambda: self.sender)
        self.learner = self.leader()[1].region.peer_on(self.target)

    def _send_slowly(self, sender, effect) -> None:
        node = asyncio.get_running_loop().process
        if self.sender is not None and self.sender.incarnation == self._incarnation:
            effect.source.close()
            node.submit(SnapshotSent(effect.envelope.region_id, effect.envelope.to_peer, False))
            return
        self.sender, self._incarnation = node, node.incarnation
        node.loop.call_later(TRANSFER_US / SECOND, self._send, sender, effect)

    def wait(self, condition) -> None:
        self.world.run_until(self.world.now_us + 60 * SECOND, lambda: bool(condition()))
        assert condition()

    def region(self):
        return list(self.cluster.pd.core.regions)[-1]

    def leader(self):
        return self.cluster.mover._leaders()[0]

    def has_ended(self) -> bool:
        core = self.cluster.pd.core
        peers = [peer for record in core.regions for peer in record.region.peers] if core is not None else []
        return bool(peers) and all(peer.role is PeerRole.VOTER and peer.store_id != self.source for peer in peers)


def restart_pd(move: Move) -> None:
    move.cluster.pd.die(lambda: "synced", "crash")


def change_pd_leader(move: Move) -> None:
    move.cluster.pd.transfer()


def change_leader(move: Move) -> None:
    node, peer = move.leader()
    heirs = [meta for meta in peer.region.peers if meta.role is PeerRole.VOTER and meta.id != peer.meta.id]
    move.cluster.mover._order(node, peer, TransferLeader((move.rng.choice(heirs),)))


def crash_leader(move: Move) -> None:
    move.leader()[0].die("synced", "crash")


def split(move: Move) -> None:
    move.cluster.mover._order(*move.leader(), SplitOrder(SplitPolicy.SCAN))


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(1, 20))])
@pytest.mark.parametrize("interrupt", [restart_pd, change_pd_leader, change_leader, crash_leader, split])
def test_a_move_goes_on(interrupt, seed: int, monkeypatch) -> None:
    monkeypatch.setattr(snapshots, "BREAK_CHANCE", 0)  # a transfer that breaks before its first chunk starts anew
    move = Move(seed, 3 if interrupt is change_pd_leader else 1, monkeypatch)
    cluster, world = move.cluster, move.world
    world.run_until(world.now_us + move.rng.randrange(100, 3_000) * MS)
    interrupt(move)
    move.wait(move.has_ended)
    assert move.region().region.peer_on(move.target).id == move.learner.id
    assert len(cluster.pd.core.regions) == 1 + (interrupt is split)
    assert cluster.stores[3].server.counters.snapshots.received == 1
    cluster.heal()
    Convergence(cluster).run()
    cluster.history.check()
