"""Notices that requests for timestamps queue up at PD, and chooses the stores that combine them (docs/design/pd.md).

The rule: PD names proxies only while requests keep waiting longer for it than the detour through a store would take.
Each round of the event loop is judged by its number of requests, in this order:

1. It is crowded with QUEUE_MIN requests, or with FULL_QUEUE_MIN while PD uses FULL_USAGE of its core.
2. A crowded round adds its requests to an excess, and any other round takes its own away.
3. Once the excess reaches EXCESS_MAX, which takes at least ROUNDS_MIN rounds, PD names proxies for CROWDED_MS.

The proxies are the healthy stores within DETOUR_US_MAX of the nearest, in turn. Those with a saturated CPU are left
out, unless they are the majority.
"""

import time
from collections.abc import Callable, Iterable

from flaredb.model.ids import StoreId
from flaredb.pd.cluster.stores import StoreRecord
from flaredb.server.store.cpu_meter import cores_quota

QUEUE_MIN = 12
"""A round of the event loop with this many requests is crowded: they have waited longer than a proxy would take."""

FULL_USAGE, FULL_QUEUE_MIN, USAGE_MS = 0.85, 2, 2_000
"""Fewer requests are enough while PD uses this share of its core, measured over at least USAGE_MS."""

EXCESS_MAX = 256
ROUNDS_MIN = 4
"""PD is crowded once crowded rounds have had EXCESS_MAX more requests than the others. It takes at least ROUNDS_MIN
rounds, so that the burst after one pause does not count. On a full core, FULL_QUEUE_MIN requests count as QUEUE_MIN,
because a slow PD would take seconds to see so many."""

CROWDED_MS = 60_000
"""How long PD names proxies from then on. Afterwards clients return one by one, until it is crowded again."""

CLIENTS_IN_A_ROW = 16
"""So many clients get the same proxy, which needs several to have anything to combine."""

DETOUR_US_MAX = 2_000
"""A store is no proxy if its round trip to PD is longer than the nearest store's by more than this."""


class TimestampProxies:
    """The state of one PD process. Nothing in it has to survive a change of leader."""

    def __init__(self, connected: Callable[[], Iterable[StoreRecord]], now_ms: Callable[[], int]) -> None:
        """``connected`` returns the stores with a recent heartbeat."""
        self._connected, self._now_ms = connected, now_ms
        self.round_trips_us: dict[StoreId, int | None] = {}
        """By the connection of each store's last heartbeat; None if another member has forwarded it."""

        self.queued = 0
        """Requests in this round of the event loop."""

        self.is_crowded = False
        self._excess = self._crowded_until_ms = self._named = 0
        self._address = ""
        self._queue_min, self._measured = QUEUE_MIN, (now_ms(), time.process_time())

    def end_round(self) -> None:
        """Judge the round that has had ``queued`` requests."""
        queued, self.queued = self.queued, 0
        if self._now_ms() >= self._measured[0] + USAGE_MS:
            self._queue_min = FULL_QUEUE_MIN if self._measure_usage() >= FULL_USAGE else QUEUE_MIN
        count = queued * QUEUE_MIN // self._queue_min
        self._excess = max(0, self._excess + (min(count, EXCESS_MAX // ROUNDS_MIN) if count >= QUEUE_MIN else -count))
        if self._excess >= EXCESS_MAX:
            self._excess, self._crowded_until_ms, self.is_crowded = 0, self._now_ms() + CROWDED_MS, True
        elif self.is_crowded and self._now_ms() >= self._crowded_until_ms:
            self.is_crowded, self._named = False, 0

    def _measure_usage(self) -> float:
        (since_ms, before_s), self._measured = self._measured, (self._now_ms(), time.process_time())
        now_ms, used_s = self._measured
        return 1000 * (used_s - before_s) / (now_ms - since_ms) / min(cores_quota(), 1)

    def choose(self) -> str:
        """The address of the next client's proxy; "" if no store is suitable."""
        group, place = divmod(self._named, CLIENTS_IN_A_ROW)
        self._named += 1
        if not place:
            stores = self._suitable()
            self._address = stores[group % len(stores)].meta.address if stores else ""
        return self._address

    def _suitable(self) -> list[StoreRecord]:
        stores = [store for store in self._connected() if store.is_up]
        if len(stores) < 2:  # a single store has more to do than PD
            return []
        healthy = [
            (store, trip_us)
            for store in stores
            if (trip_us := self.round_trips_us.get(store.meta.id)) is not None
            if store.stats and not (store.stats.is_stopping or store.stats.health.is_slow)
        ]
        limit_us = min((trip_us for _, trip_us in healthy), default=0) + DETOUR_US_MAX
        near = [store for store, trip_us in healthy if trip_us <= limit_us]
        free = [store for store in near if not (store.stats and store.stats.cpu and store.stats.cpu.is_saturated)]
        return free if 2 * len(free) >= len(near) else near
