"""Chooses the store that gets a replica, and the one that loses it: first by location labels, then by size.

If the best store cannot take a replica just now, the replica waits for it: on a worse store it would only have to move
again.
"""

from __future__ import annotations

from collections.abc import Iterable

from flaredb.model.ids import StoreId
from flaredb.model.region import Peer, PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.stores import StoreRecord, machine_of
from flaredb.pd.schedule.filters import lasting_refusal, passing_refusal
from flaredb.pd.schedule.machines import crowding_refusals
from flaredb.pd.schedule.operator import Influence
from flaredb.pd.schedule.space import region_weight
from flaredb.pd.schedule.view import NO_INFLUENCE, View, voter_stores


def region_score(view: View, store_id: StoreId, coming: Influence = NO_INFLUENCE) -> float:
    """MiB of a store's replicas, with those that ``coming`` adds, divided by its weight."""
    return (view.tally(store_id).peer_mib + coming.peer_mib) / region_weight(view, store_id)


def leader_score(view: View, store_id: StoreId, coming: Influence = NO_INFLUENCE) -> float:
    """Number of a store's leaders, with those that ``coming`` adds, divided by its weight."""
    return (len(view.tally(store_id).leaders) + coming.leaders) / view.settings.weights(store_id)[0]


def store_to_add(view: View, record: RegionRecord, replaced: StoreId | None = None) -> tuple[StoreId | None, str]:
    """The best store for a new replica, or to take over the one on ``replaced``; or None and why there is none."""
    others = voter_stores(record, replaced)
    fit: list[tuple[int, StoreRecord]] = []
    reasons: list[str] = []
    crowded = {} if replaced is None else crowding_refusals(view, record, replaced)
    taken = _taken_hosts(view, others, replaced)
    for store in view.stores:
        reason = lasting_refusal(view, record, store, None) or crowded.get(store.meta.id, "")
        if not reason and taken and machine_of(store.meta) in taken:
            reason = "its host has a replica already (isolation-level)"
        if not reason:
            fit.append((view.locations().score(store.meta.id, others), store))
        elif (peer := record.region.peer_on(store.meta.id)) is None:
            reasons.append(f"store {store.meta.id}: {reason}")
        elif peer.role == PeerRole.LEARNER and view.settings.is_kept_learner(peer.id):
            order = f"operator add add-peer {record.region.id} {store.meta.id}"
            reasons.append(f"store {store.meta.id}: it has a learner that was added manually, which {order} promotes")
    best = max((score for score, _ in fit), default=0)
    influences = view.controller.influences() if len(fit) > 1 else {}
    ready: list[tuple[float, StoreId]] = []
    for score, store in fit:
        store_id = store.meta.id
        reason = passing_refusal(view, record, store)
        if reason:
            reasons.append(f"store {store_id}: {reason}")
        elif score == best:
            ready.append((region_score(view, store_id, influences.get(store_id, NO_INFLUENCE)), store_id))
        else:
            reasons.append(f"store {store_id}: another store would spread the replicas better")
    if ready:
        return min(ready)[1], ""
    return None, "; ".join(reasons) or "there is no other store"


def _taken_hosts(view: View, others: Iterable[StoreId], replaced: StoreId | None) -> set[str]:
    """The hosts that must not get another replica. One that moves within its host changes nothing."""
    if not view.replication.isolation_level:
        return set()
    hosts = {at: machine_of(store.meta) for at in (*others, replaced) if at and (store := view.store(at))}
    return {*hosts.values()} - {hosts.get(replaced, "") if replaced else ""}


def peer_to_remove(view: View, record: RegionRecord, among: Iterable[Peer]) -> Peer:
    """The replica whose removal costs least.

    Replicas that are down or lag come first, then those on damaged stores, then those closest to others; of equals a
    follower before the leader, then the one on the fullest store. Pre: ``among`` is not empty.
    """
    candidates = list(among)
    leader_id = record.leader.id if record.leader else 0

    def loss(peer: Peer) -> tuple[object, ...]:
        apart = view.locations().score(peer.store_id, voter_stores(record, peer.store_id))
        well = view.is_live(peer.store_id) and not record.is_down(peer.id) and not record.is_pending(peer.id)
        return (
            well,
            not view.is_damaged(peer.store_id),
            apart,
            peer.id == leader_id,
            -region_score(view, peer.store_id),
            -peer.store_id,
        )

    return min(candidates, key=loss)


def better_place(view: View, record: RegionRecord) -> tuple[StoreId, StoreId] | None:
    """A move that spreads the voters better, or gives the leader-zones one: (from store, to store), or None."""
    locations = view.locations()
    if locations.is_ideal(voter_stores(record)):
        return None
    voters = [peer for peer in record.region.peers if peer.role == PeerRole.VOTER]
    free = [store.meta.id for store in view.stores if not lasting_refusal(view, record, store)]
    while voters and free:
        worst = peer_to_remove(view, record, voters)
        voters.remove(worst)
        others = voter_stores(record, worst.store_id)
        present = locations.score(worst.store_id, others)
        view.examined += len(free)
        if any(locations.score(store_id, others) > present for store_id in free):
            target, _ = store_to_add(view, record, worst.store_id)
            if target is not None and locations.score(target, others) > present:
                return worst.store_id, target
    return None
