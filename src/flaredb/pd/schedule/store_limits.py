"""Store limits: a token bucket per store for added peers, and one for removed peers.

As in PD, a bucket holds the tokens for one large region, or for one second if that is more. A small region costs a
fifth of a token and an empty one nothing, because they are cheap to move.
"""

from enum import IntEnum

from flaredb.model.ids import StoreId
from flaredb.pd.cluster.live_settings import LiveSettings
from flaredb.pd.cluster.settings import UNLIMITED_PER_MINUTE

SMALL_MIB = 20
EMPTY_MIB = 1


class Direction(IntEnum):
    """Adding or removing a peer; also the index into a store's pair of limits."""

    ADD = 0
    REMOVE = 1


def cost(size_mib: int) -> float:
    """Number of tokens for a region of that size."""
    if size_mib <= EMPTY_MIB:
        return 0.0
    return 0.2 if size_mib <= SMALL_MIB else 1.0


class StoreLimits:
    """Token buckets by store and direction. A missing bucket is full."""

    def __init__(self, settings: LiveSettings) -> None:
        self._settings = settings
        self._buckets: dict[tuple[StoreId, Direction], tuple[float, int]] = {}
        """Number of tokens, and the core time at which they were counted."""

    def allows(self, store_id: StoreId, direction: Direction, tokens: float, now_ms: int) -> bool:
        """True if the bucket has enough tokens."""
        return not tokens or self._level(store_id, direction, now_ms) >= tokens

    def take(self, store_id: StoreId, direction: Direction, tokens: float, now_ms: int) -> None:
        """Remove tokens from the bucket. Its level may become negative, because requests by people do not wait."""
        if tokens and self._per_ms(store_id, direction) * 60_000 < UNLIMITED_PER_MINUTE:
            self._buckets[store_id, direction] = (self._level(store_id, direction, now_ms) - tokens, now_ms)

    def _per_ms(self, store_id: StoreId, direction: Direction) -> float:
        return self._settings.limits(store_id)[direction] / 60_000

    def _level(self, store_id: StoreId, direction: Direction, now_ms: int) -> float:
        per_ms = self._per_ms(store_id, direction)
        if not per_ms:
            return 0.0
        capacity = max(1.0, per_ms * 1_000)
        tokens, counted_at_ms = self._buckets.get((store_id, direction), (capacity, now_ms))
        return min(capacity, tokens + per_ms * (now_ms - counted_at_ms))
