"""A store that restarts leaves the load uneven for minutes. Leaders move for that, but no replica is copied."""

from __future__ import annotations

from flaredb.model.ids import RegionId, StoreId
from flaredb.pd.cluster.region_loads import REPORTED_MS
from flaredb.pd.schedule.load.parts import loaded_regions
from flaredb.pd.schedule.load.usages import Usages
from flaredb.pd.schedule.view import View

RESTART_MS = 10 * 60_000
"""A store that has been silent for longer is not expected back soon."""

LEADING_MS, NEXT_RESTART_MS = 60_000, 5 * 60_000
"""After a store's return, it has leaders again within the first time. A rolling restart goes on within the second."""


def note_lost_leader(view: View, region_id: RegionId) -> None:
    """Let balance wait whether the store of a loaded region's last leader is away. PD sees that only later."""
    if view.loads.is_kept(region_id):
        view.spreading_until_ms = max(view.spreading_until_ms, view.now_ms + REPORTED_MS)


def review_restarts(view: View) -> None:
    """Note the stores that are away, and forget those that returned long ago."""
    recent = {at: at_ms for at, at_ms in view.restarts.items() if view.now_ms - at_ms < NEXT_RESTART_MS}
    view.restarts = recent | dict.fromkeys(_silent(view, 0) - view.living(), view.now_ms)


def standing_in(view: View, silence_ms: int) -> set[StoreId]:
    """The stores that share a loaded region with one that has been silent for so long, or has just returned."""
    away = _silent(view, silence_ms) | {at for at, at_ms in view.restarts.items() if view.now_ms - at_ms < LEADING_MS}
    places = [region.place.stores for region in loaded_regions(view, Usages(view))] if away else []
    return {at for stores in places if not away.isdisjoint(stores) for at in stores}


def _silent(view: View, least_ms: int) -> set[StoreId]:
    stores, now_ms = view.stores, view.now_ms
    expected = (store for store in stores if store.is_up and not stores.is_down(store, now_ms))
    return {store.meta.id for store in expected if least_ms < stores.silence_ms(store, now_ms) < RESTART_MS}
