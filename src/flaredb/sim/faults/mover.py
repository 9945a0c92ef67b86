"""Sends random orders to leaders, in addition to those of PD, to reach more kinds of membership changes.

Every order names the region's epoch as its leader has it; stores drop orders that are out of date. New peer ids come
from PD.
"""

from dataclasses import replace
from itertools import pairwise
from random import Random
from typing import TYPE_CHECKING

from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.orders import (
    ChangeKind,
    ChangePeers,
    MergeInto,
    PeerChange,
    RegionOrder,
    SplitOrder,
    SplitPolicy,
    TransferLeader,
)
from flaredb.model.region import Peer as PeerMeta
from flaredb.model.region import PeerRole, Region
from flaredb.pd.cluster.messages import AllocIds
from flaredb.sim.world import MS
from flaredb.store.messages import OrderReceived

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster
    from flaredb.sim.machines.store_node import StoreNode
    from flaredb.store.replicas.peer import Replica

JOINT = (PeerRole.INCOMING_VOTER, PeerRole.DEMOTING_VOTER)
CALL_TIMEOUT_MS = 2_000
MERGE_ORDERS = 3
MERGE_AGAIN_US = 300 * MS

OrderStep = ChangePeers | TransferLeader | SplitOrder | MergeInto


class Mover:
    """Sends random orders to leaders."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._rng: Random = cluster.world.rng("mover")
        self.orders = 0

    def act(self) -> None:
        """Send an order of a random kind to a random leader."""
        leaders = self._leaders()
        if not leaders:
            return
        node, peer = self._rng.choice(leaders)
        step = self._step(peer.region)
        if step is not None:
            self._order(node, peer, step)

    def merge(self) -> None:
        """Order a region to merge into a neighbour on the same stores, and repeat that, as PD would."""
        regions = sorted({peer.region.id: peer.region for _, peer in self._leaders()}.values(), key=_start_key)
        pairs = [
            pair
            for left, right in pairwise(regions)
            if left.end_key == right.start_key and _store_ids(left) == _store_ids(right)
            for pair in ((left, right), (right, left))
        ]
        if pairs:
            source, target = self._rng.choice(pairs)
            self._merge(source.id, target.id, MERGE_ORDERS)

    def _merge(self, source_id: RegionId, target_id: RegionId, orders: int) -> None:
        """Order it now, with both regions as their leaders know them, and so many times in all."""
        leaders = {peer.region.id: (node, peer) for node, peer in self._leaders()}
        if source_id in leaders and target_id in leaders:
            target = leaders[target_id][1].region
            self._order(*leaders[source_id], MergeInto(replace(target, merge=None)))
            if orders > 1:
                self._cluster.world.after(MERGE_AGAIN_US, lambda: self._merge(source_id, target_id, orders - 1))

    def _leaders(self) -> list[tuple[StoreNode, Replica]]:
        return [
            (node, peer)
            for node in self._cluster.stores
            if node.store is not None
            for _, peer in sorted(node.store.peers.items())
            if peer.is_leader and peer.is_initialised
        ]

    def _step(self, region: Region) -> OrderStep | None:
        rng = self._rng
        if any(peer.role in JOINT for peer in region.peers):
            return ChangePeers(()) if rng.random() < 0.7 else TransferLeader((rng.choice(region.peers),))
        learners = [peer for peer in region.peers if peer.role is PeerRole.LEARNER]
        voters = [peer for peer in region.peers if peer.role is PeerRole.VOTER]
        kinds = ["grow", "grow", "transfer", "halve"]
        if learners:
            kinds += ["promote", "promote", "swap", "swap", "drop learner"]
        if len(voters) > 2:
            kinds += ["drop voter", "demote"]
        kind = rng.choice(kinds)
        if kind == "grow":
            self._grow(region)
            return None
        if kind == "promote":
            return ChangePeers((PeerChange(ChangeKind.ADD_NODE, rng.choice(learners)),))
        if kind == "swap":
            promoted = PeerChange(ChangeKind.ADD_NODE, rng.choice(learners))
            return ChangePeers((promoted, PeerChange(ChangeKind.ADD_LEARNER_NODE, rng.choice(voters))))
        if kind == "drop learner":
            return ChangePeers((PeerChange(ChangeKind.REMOVE_NODE, rng.choice(learners)),))
        if kind == "drop voter":
            return ChangePeers((PeerChange(ChangeKind.REMOVE_NODE, rng.choice(voters)),))
        if kind == "demote":
            return ChangePeers((PeerChange(ChangeKind.ADD_LEARNER_NODE, rng.choice(voters)),))
        if kind == "transfer":
            return TransferLeader((rng.choice(region.peers),))
        if len(self._regions()) < self._cluster.options.regions_max:
            return SplitOrder(SplitPolicy.SCAN)
        return None

    def _grow(self, region: Region) -> None:
        """Add a learner on a store that has no replica of the region.

        The id is allocated only now, because a store's later replica of a region must have a larger id than its earlier
        ones.
        """
        taken = {peer.store_id for peer in region.peers}
        free = [
            node.store_id
            for node in self._cluster.stores
            if node.store_id and node.store_id not in taken and not node.is_draining
        ]
        if not free:
            return
        store_id = self._rng.choice(free)

        def order(peer_id: object) -> None:
            leaders = [(node, peer) for node, peer in self._leaders() if peer.region == region]
            if isinstance(peer_id, int) and leaders:
                newcomer = PeerMeta(PeerId(peer_id), store_id)
                self._order(*leaders[-1], ChangePeers((PeerChange(ChangeKind.ADD_LEARNER_NODE, newcomer),)))

        self._cluster.pd.call("pd", AllocIds(), order, CALL_TIMEOUT_MS)

    def _regions(self) -> set[int]:
        return {peer.region.id for _, peer in self._leaders()}

    def _order(self, node: StoreNode, peer: Replica, step: OrderStep) -> None:
        order = RegionOrder(peer.region.id, peer.region.epoch, peer.meta, step)
        self.orders += 1
        self._cluster.invariants.after_order(order)
        self._cluster.world.trace("pd", "order", f"r{order.region_id} {node.name} {show_step(step)}")
        self._cluster.network.send_call("pd", node.name, lambda: node.submit(OrderReceived(order)))


def _start_key(region: Region) -> bytes:
    return region.start_key


def _store_ids(region: Region) -> set[StoreId]:
    return {peer.store_id for peer in region.peers}


def show_step(step: OrderStep) -> str:
    """An order in a few words, for the trace."""
    if isinstance(step, TransferLeader):
        return "transfer to " + " or ".join(str(peer.id) for peer in step.peers)
    if isinstance(step, MergeInto):
        return f"merge into r{step.target.id}"
    if isinstance(step, SplitOrder):
        return f"split by {step.policy.name.lower()}"
    changes = [f"{item.kind.name.lower()} {item.peer.id} on store {item.peer.store_id}" for item in step.changes]
    return ", ".join(changes) or "leave joint"
