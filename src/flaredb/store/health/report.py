"""What a store tells PD about its health."""

from __future__ import annotations

from flaredb.model.cluster import StoreHealth
from flaredb.model.ids import StoreId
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
    return StoreHealth(is_slow, stuck, unheard_stores(store), has_slow_links, repeated_exits)


def unheard_stores(store: StoreState) -> tuple[StoreId, ...]:
    """Stores that are down, frozen or cut off. PD itself needs much longer to notice."""
    return store.liveness.silent_for(UNHEARD_AFTER * store.config.raftstore.election_timeout_ticks_min)
