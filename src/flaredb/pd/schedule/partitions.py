"""Finds the stores that reach PD but not their peers, as behind a wrong rule of a firewall.

A link is *broken* if one of its stores does not hear the other, while both go on reporting to PD. Usually each misses
the other. A store is *cut off* if it leads no majority, and has a broken link to one that does.
"""

from collections import defaultdict
from collections.abc import Collection
from itertools import islice

from flaredb.model.ids import StoreId
from flaredb.model.region import has_majority
from flaredb.pd.cluster.region_tree import RegionRecord, RegionTree
from flaredb.pd.cluster.stores import StoreRecord

CONFIRM_MS = 10_000
"""Both stores must report this long after one was first missed. Otherwise it may have just died, or just returned."""

ATTEMPT_MS = 60_000
"""Only an attempt to give an empty store a replica shows whether it can be reached. That takes less than this time."""

SAMPLED_REGIONS = 8


class Partitions:
    """The broken links and the cut-off stores, as of the last ``review``. A new leader of PD finds them anew."""

    def __init__(self, regions: RegionTree) -> None:
        self._regions = regions
        self._missed_since_ms: dict[tuple[StoreId, StoreId], int] = {}
        self._broken_ms: dict[StoreId, dict[StoreId, int]] = {}
        """For how long each link has been broken, under both of its stores."""
        self._down_ms = 0
        self.cut_off: dict[StoreId, int] = {}
        """When each of these stores was last found to be cut off."""
        self.given_up: set[StoreId] = set()
        """Those for which no copy waits: they have been cut off for max-store-down-time, or have received nothing."""

    def review(self, live: Collection[StoreRecord], now_ms: int, down_ms: int) -> bool:
        """Take the last reports of the live stores, and max-store-down-time. True if a store is judged differently."""
        were_cut_off, were_given_up, self._down_ms = set(self.cut_off), self.given_up, down_ms
        self._find_broken_links(live, now_ms)
        live_ids = {store.meta.id for store in live}
        leading = {at for at, others in self._broken_ms.items() if self._leads_majority(at, live_ids - others.keys())}
        # Nobody misses an empty store. It stays cut off until a repair has had the time to try all others.
        memory_ms = min(ATTEMPT_MS, 2 * down_ms) * len(self.cut_off)
        self.cut_off = {at: ms for at, ms in self.cut_off.items() if self._is_empty(at) and now_ms - ms < memory_ms}
        self.given_up = set()
        for store in live:
            at = store.meta.id
            # Once its replicas are replaced, it still misses their former peers, which may lead nothing.
            is_emptied = at in were_cut_off and self._is_empty(at)
            ages = [ms for other, ms in self._broken_ms.get(at, {}).items() if other in leading or is_emptied]
            if ages and at not in leading:
                self.cut_off[at] = now_ms
                if max(ages) >= down_ms or not (store.stats and store.stats.region_count):
                    self.given_up.add(at)
        return (were_cut_off, were_given_up) != (set(self.cut_off), self.given_up)

    def has_lost(self, record: RegionRecord, store_id: StoreId) -> bool:
        """True if the region's replica on the store has been cut off from its leader for max-store-down-time.

        A leader does not report a replica as down that can send but not receive, so the link's age counts too.
        """
        broken_ms = self._broken_ms.get(store_id, {}).get(record.leader.store_id) if record.leader else None
        if broken_ms is None:
            return False
        return max(record.down_ms(store_id), broken_ms if store_id in self.cut_off else 0) >= self._down_ms

    def _find_broken_links(self, live: Collection[StoreRecord], now_ms: int) -> None:
        heard_ms = {store.meta.id: store.heard_at_ms or 0 for store in live}
        missed = ((each.meta.id, other) for each in live if each.stats for other in each.stats.health.unheard_stores)
        links = ((min(link), max(link)) for link in missed if link[1] in heard_ms)
        self._missed_since_ms = {link: self._missed_since_ms.get(link, now_ms) for link in links}
        self._broken_ms = defaultdict(dict)
        for (one, other), since_ms in self._missed_since_ms.items():
            if (age_ms := min(heard_ms[one], heard_ms[other]) - since_ms) >= CONFIRM_MS:
                self._broken_ms[one][other] = self._broken_ms[other][one] = age_ms

    def _leads_majority(self, store_id: StoreId, reached: set[StoreId]) -> bool:
        records = map(self._regions.by_id, islice(self._regions.tallies.of(store_id).leaders, SAMPLED_REGIONS))
        return any(record is not None and has_majority(record.region, reached) for record in records)

    def _is_empty(self, store_id: StoreId) -> bool:
        return not self._regions.tallies.of(store_id).peer_count
