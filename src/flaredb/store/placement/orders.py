"""Carries out PD's orders to regions that are led here, and transfers all leaderships before the process stops.

An order that does not fit the region as it is now is dropped. Its leader reports the region at once, in case PD has
missed a report, and PD sends another order if necessary. The reason for a refusal is logged.
"""

from flaredb.model.commands import ChangeMembers, Request
from flaredb.model.orders import ChangePeers, MergeInto, RegionOrder, SplitPolicy, TransferLeader
from flaredb.model.region import Peer as PeerMeta
from flaredb.model.region import PeerRole
from flaredb.store.health.damage import next_voters
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.hibernation.sleep import wake
from flaredb.store.intake import take_request
from flaredb.store.messages import SplitRequested
from flaredb.store.ranges.merging import begin_merge
from flaredb.store.ranges.split import split_request
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.transfer_leader import transfer_leader
from flaredb.store.state import StoreState

PAUSE_ELECTIONS = 3
"""Election timeouts between two transfers by one replica, so that rows which none can read do not stall the region."""


def on_order(store: StoreState, order: RegionOrder) -> None:
    """Carry out an order if it is for the leader here and for the region's current epoch."""
    peer = store.peers.get(order.region_id)
    if peer is None or not peer.is_leader or peer.meta.id != order.target.id or store.is_closing:
        return
    if peer.region.epoch != order.epoch:
        store.report(wake(store, peer))
        return
    peer = wake(store, peer)
    step, epoch = order.step, order.epoch
    if isinstance(step, ChangePeers):
        command = ChangeMembers(step, epoch.conf_ver)
        take_request(store, Request(None, command, order.region_id, epoch.version, peer.meta.id, store.store_id))
    elif isinstance(step, TransferLeader) and all(store.liveness.is_stopping(to.store_id) for to in step.peers):
        store.note("leadership is not transferred", region_id=order.region_id, reason="the other store is stopping")
    elif isinstance(step, TransferLeader):
        # PD names a store that is still recovering only if it has no better one, and a move may wait for the transfer.
        speed = store.speed
        fast = [to for to in step.peers if not (speed.is_stalling_at(to.store_id) and speed.avoids(to.store_id))]
        if not store.space.is_full and all(meta.role is PeerRole.VOTER for meta in peer.region.peers):  # no move waits
            fast = [meta for meta in fast if not store.space.says_full(meta.store_id)]
        reason = transfer_leader(peer, fast) if fast else "the disk of the store that should lead is slow or full"
        if reason is not None:
            store.note("leadership is not transferred", region_id=order.region_id, reason=reason)
        store.touched.add(order.region_id)
    elif isinstance(step, MergeInto):
        begin_merge(store, peer, step.target)
    elif step.policy is SplitPolicy.USEKEY:
        keys = tuple(sorted({key for key in step.keys if key != peer.region.start_key}))
        wanted = SplitRequested(None, order.region_id, epoch.version, epoch.conf_ver, keys, "order")
        take_request(store, split_request(store, wanted))
    else:
        store.split_checks.start(peer.region, halve=True)


def _successors(store: StoreState, peer: Peer | Hibernated) -> list[PeerMeta]:
    """The other replicas, except on stores that stop too, as those of one machine do."""
    return [to for to in peer.region.peers if to.id != peer.meta.id and not store.liveness.is_stopping(to.store_id)]


def leads_others(store: StoreState, peer: Peer | Hibernated) -> bool:
    """True if the replica leads a region that another replica could lead."""
    return peer.is_leader and bool(_successors(store, peer))


def hand_over(store: StoreState) -> None:
    """Ask another replica of every region led here to lead it. Repeated at every tick until none is left."""
    for peer in store.awake.values():
        others = _successors(store, peer) if peer.is_leader else []
        if others and all(meta.id != peer.node.transferee for meta in others):
            if transfer_leader(peer, [meta for meta in others if not store.speed.avoids(meta.store_id)]) is not None:
                transfer_leader(peer, others)
            store.touched.add(peer.region.id)


def hand_over_damaged(store: StoreState) -> None:
    """Let the leaders hand over that cannot read their rows (health/damage.py). Repeated at every tick."""
    since_ms = store.now_ms - PAUSE_ELECTIONS * store.speed.election_ms
    for region_id, term in list(store.damage.handovers.items()):
        replica = store.peers[region_id]
        if not replica.is_leader or replica.term != term:
            store.damage.end_handover(region_id)
        elif not store.damage.has_handed_over(region_id, since_ms):
            peer = wake(store, replica)
            store.touched.add(region_id)
            if any(transfer_leader(peer, [voter]) is None for voter in next_voters(store, peer.region)):
                store.damage.note_transfer(region_id, store.now_ms)
