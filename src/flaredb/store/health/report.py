"""What a store tells PD about its health."""

from typing import NamedTuple

from flaredb.model.cluster import StoreHealth
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.region import Peer, PeerRole
from flaredb.store.state import StoreState

UNHEARD_AFTER = 3
"""Election timeouts."""

STUCK_REPORTED_MAX = 1_024
"""Those with the lowest ids, so that the stores of a region mostly agree."""


def health_of(store: StoreState, repeated_exits: int = 0) -> StoreHealth:
    """The part of a store heartbeat."""
    speed, stuck = store.speed, store.stuck.region_ids[:STUCK_REPORTED_MAX]
    has_slow_links = speed.has_slow_links and not speed.has_slow_disk
    is_slow = speed.has_slow_disk or (has_slow_links and not speed.are_links_supported)
    return StoreHealth(is_slow, stuck, unheard_stores(store), has_slow_links, repeated_exits, store.readiness.is_behind)


def unheard_stores(store: StoreState) -> tuple[StoreId, ...]:
    """Stores that are down, frozen or cut off. PD itself needs much longer to notice."""
    return store.liveness.silent_for(UNHEARD_AFTER * store.config.raftstore.election_timeout_ticks_min)


class Lag(NamedTuple):
    """A voter of a region that is led here, and a committed index that it has to reach."""

    region_id: RegionId
    voter: Peer
    committed: int


def lags_now(store: StoreState) -> list[Lag]:
    """The voters that lack committed entries at this moment, except those that PD knows to lag.

    A region that hibernates has none.
    """
    found = [
        Lag(region_id, meta, peer.node.committed)
        for region_id, peer in store.awake.items()
        if peer.is_leader
        for meta in peer.region.peers
        if meta.role is not PeerRole.LEARNER and meta.id != peer.meta.id and meta not in peer.reports.pending
    ]
    return lasting_lags(store, found)


def lasting_lags(store: StoreState, lags: list[Lag]) -> list[Lag]:
    """Those that have not ended. A voter on a store that is unheard does not count."""
    unheard = unheard_stores(store)

    def lasts(lag: Lag) -> bool:
        peer = store.awake.get(lag.region_id)
        progress = peer.node.progress.get(lag.voter.id) if peer is not None and peer.is_leader else None
        return progress is not None and progress.matched < lag.committed and lag.voter.store_id not in unheard

    return list(filter(lasts, lags))
