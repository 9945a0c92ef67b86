"""Keeps leaders away from a store that loses them again and again, because each loss interrupts their regions."""

from collections.abc import Iterable
from dataclasses import field

from flaredb.model.ids import RegionId, StoreId
from flaredb.support.lazy_dataclasses import dataclass

SETTLE_MS = 10_000
"""How long a store or a member of PD must have been well before leadership returns to it."""

DECLINED_MS = 60_000
"""A store that does not take a leader is passed over for this long, which is enough to spread a load without it."""

PAUSE_MS_MAX = 300_000
FORGET_MS = 2 * PAUSE_MS_MAX


@dataclass(slots=True)
class _Losses:
    unwell_ms: int
    pause_ms: int = 0
    returned: set[RegionId] = field(default_factory=set)
    """The leaders that PD has given it since the last loss that counted."""

    given_ms: int = 0
    """When it was given the last of them."""

    has_led: bool = False
    """That loss came more than SETTLE_MS after the last leader that it had been given."""


class LeaderLosses:
    """The first loss is free, as at a restart. Whenever a store loses a leader that it was given afterwards, it must be
    well for twice as long before it gets another. All is forgotten once it has been well for FORGET_MS.

    A store that gives its leaders up for slow links stays away by itself for as long as the cause lasts
    (store/health/slow_links.py). Its wait doubles only if it loses them at once, which shows that it has misjudged.
    """

    def __init__(self) -> None:
        self.stores: dict[StoreId, _Losses] = {}
        self._reviewed_ms = 0

    def wait_ms(self, store_id: StoreId, now_ms: int) -> int:
        """For how much longer the store must be well; 0 if it may get leaders."""
        losses = self.stores.get(store_id)
        return max(0, losses.unwell_ms + losses.pause_ms - now_ms) if losses else 0

    def note_given(self, store_id: StoreId, region_id: RegionId) -> None:
        """PD has moved the region's leader to the store."""
        if losses := self.stores.get(store_id):
            losses.returned.add(region_id)
            losses.given_ms = self._reviewed_ms

    def note_lost(self, store_id: StoreId, region_id: RegionId, now_ms: int) -> None:
        """The region's leader has left the store without an order."""
        losses = self.stores.setdefault(store_id, _Losses(now_ms))
        if region_id in losses.returned:
            pause_ms = min(PAUSE_MS_MAX, 2 * losses.pause_ms or SETTLE_MS)
            self.stores[store_id] = _Losses(now_ms, pause_ms, has_led=now_ms - losses.given_ms > SETTLE_MS)

    def note_declined(self, store_id: StoreId, now_ms: int) -> None:
        """The store has not taken a leader that PD has given it."""
        losses = self.stores.setdefault(store_id, _Losses(now_ms))
        losses.unwell_ms, losses.pause_ms = now_ms, max(losses.pause_ms, DECLINED_MS)

    def note_slow_links(self, store_id: StoreId) -> None:
        """The store reports that it keeps away from leading because of its links."""
        if (losses := self.stores.get(store_id)) and losses.has_led:
            losses.pause_ms = SETTLE_MS

    def review(self, unwell: Iterable[StoreId], now_ms: int, *, is_wary: bool) -> None:
        """Take the stores that cannot lead now. ``is_wary``: they must settle even if they have lost nothing."""
        self._reviewed_ms = now_ms
        for store_id in unwell:
            if is_wary or store_id in self.stores:
                losses = self.stores.setdefault(store_id, _Losses(now_ms))
                losses.unwell_ms, losses.pause_ms = now_ms, max(losses.pause_ms, SETTLE_MS * is_wary)
        self.stores = {at: losses for at, losses in self.stores.items() if now_ms - losses.unwell_ms < FORGET_MS}
