"""Undoes a split by load whose load has not lasted: its parts are merged again, without a copy.

Parts know each other by their *origin* (pd/cluster/region_loads.py), so no other bound is ever removed this way.
"""

from __future__ import annotations

from flaredb.model.cpu_load import BUSY_SHARE
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.view import View, roles

PROVISIONAL_MS = 10 * 60_000
"""A burst's split is undone within minutes. After this time, its parts are balanced like other regions in any case."""


def other_parts(view: View, record: RegionRecord) -> list[RegionRecord]:
    """The neighbours that were split by load from the same region."""
    origin = view.loads.origin(record.region.id)
    neighbours = view.regions.neighbours(record.region) if origin else ()
    return [each for each in neighbours if view.loads.origin(each.region.id) == origin]


def is_provisional(view: View, record: RegionRecord) -> bool:
    """True for a part of a recent split by load that may soon be undone. Nothing is copied for it meanwhile."""
    loads, region_id = view.loads, record.region.id
    return (
        bool(view.config.max_merge_region_size and view.config.merge_schedule_limit)
        and loads.was_split_within(region_id, PROVISIONAL_MS)
        and (loads.is_on_trial(region_id) or not loads.is_kept(region_id))
        and bool(other_parts(view, record))
    )


def rejoined_parts(view: View, record: RegionRecord) -> list[RegionRecord]:
    """The other parts on the same stores with which the region can be merged, now that their loads are given up.

    The limits of other merges do not apply, because this restores a former region. But no store must split it again.
    """
    loads, store = view.loads, view.store(record.leader.store_id) if record.leader else None
    if loads.is_kept(record.region.id) or store is None or (stats := store.stats) is None:
        return []
    return [
        other
        for other in other_parts(view, record)
        if not loads.is_kept(other.region.id)
        and roles(other) == roles(record)
        and record.approximate_size_bytes + other.approximate_size_bytes < stats.max_size_bytes
        and record.approximate_keys + other.approximate_keys < stats.max_keys
        and loads.present(record.region.id).leading + loads.present(other.region.id).leading < BUSY_SHARE
    ]
