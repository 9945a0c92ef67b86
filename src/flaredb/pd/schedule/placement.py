"""Chooses the store that gets a replica, and the one that loses it: first by location labels, then by size.

If the best store cannot take a replica just now, the replica waits for it: on a worse store it would only have to move
again.
"""

from collections.abc import Sequence

from flaredb.model.ids import StoreId
from flaredb.model.region import Peer, PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.stores import StoreRecord
from flaredb.pd.schedule.filters import lasting_refusal, passing_refusal
from flaredb.pd.schedule.operator import Influence
from flaredb.pd.schedule.space import region_weight
from flaredb.pd.schedule.survival import weakening
from flaredb.pd.schedule.view import NO_INFLUENCE, View, voter_stores


def region_score(view: View, store_id: StoreId, coming: Influence = NO_INFLUENCE) -> float:
    """MiB of a store's replicas, with those that ``coming`` adds, divided by its weight."""
    return (view.tally(store_id).peer_mib + coming.peer_mib) / region_weight(view, store_id)


def leader_score(view: View, store_id: StoreId, coming: Influence = NO_INFLUENCE) -> float:
    """Number of a store's leaders, with those that ``coming`` adds, divided by its weight."""
    return (len(view.tally(store_id).leaders) + coming.leaders) / view.settings.weights(store_id)[0]


def store_to_add(
    view: View,
    record: RegionRecord,
    replaced: StoreId | None = None,
    *,
    chosen: Sequence[StoreId] = (),
    is_last: bool = True,
) -> tuple[StoreId | None, str]:
    """The best store for a new replica, or to take over the one on ``replaced``; or None and why there is none.

    If several are added at once, ``chosen`` has the earlier ones, and only the last decides what the region survives.
    """
    others = [*voter_stores(record, replaced), *chosen]
    fit: list[tuple[int, StoreRecord]] = []
    reasons: list[str] = []
    for store in (each for each in view.stores if each.meta.id not in chosen):
        reason = lasting_refusal(view, record, store)
        if not reason and is_last:
            reason = weakening(view, record, [*others, store.meta.id])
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


def removal_order(view: View, record: RegionRecord) -> list[StoreId]:
    """The stores of the region's voters, beginning with the one whose removal costs least.

    Replicas that are down or lag come first, then those on damaged stores, then those closest to others; of equals a
    follower before the leader, then the one on the fullest store.
    """
    candidates = [peer for peer in record.region.peers if peer.role == PeerRole.VOTER]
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

    return [peer.store_id for peer in sorted(candidates, key=loss)]


def better_place(view: View, record: RegionRecord) -> tuple[StoreId, StoreId] | None:
    """A move that spreads the voters better, or gives the leader-zones one: (from store, to store), or None."""
    locations = view.locations()
    if locations.is_ideal(voter_stores(record)):
        return None
    free = [store.meta.id for store in view.stores if not lasting_refusal(view, record, store)]
    for worst in removal_order(view, record) if free else ():
        others = voter_stores(record, worst)
        present = locations.score(worst, others)
        view.examined += len(free)
        if any(locations.score(store_id, others) > present for store_id in free):
            target, _ = store_to_add(view, record, worst)
            if target is not None and locations.score(target, others) > present:
                return worst, target
    return None
