"""The parts of a split by load, and which of them can be rejoined: merged again without a copy."""

from collections import deque

from flaredb.pd.cluster.region_loads import KEPT_MS
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.merges import bound_between
from flaredb.pd.schedule.view import View, roles


def forget_former_bounds(view: View) -> None:
    """Forget the keys at which regions have been merged again, or were never split."""
    for key in list(view.loads.bounds):
        if (record := view.regions.by_key(key)) is not None and record.region.start_key != key:
            del view.loads.bounds[key]


def all_parts(view: View, record: RegionRecord) -> list[RegionRecord]:
    """The region, and all that only splits by load divide from it, in the order of their keys."""
    parts = deque([record])
    while (found := _other_parts(view, parts[0])) and found[0].region.start_key < parts[0].region.start_key:
        parts.appendleft(found[0])
    while (found := _other_parts(view, parts[-1])) and found[-1].region.start_key > parts[-1].region.start_key:
        parts.append(found[-1])
    return list(parts)


def _other_parts(view: View, record: RegionRecord) -> list[RegionRecord]:
    bounds, region = view.loads.bounds, record.region
    neighbours = view.regions.neighbours(region) if region.start_key in bounds or region.end_key in bounds else ()
    return [each for each in neighbours if bound_between(record, each) in bounds]


def rejoinable(view: View, record: RegionRecord) -> list[RegionRecord]:
    """The neighbouring parts on the same stores with which the region is small enough that no store would split it.

    The size limits of other merges do not apply, because this restores a former region.
    """
    store = view.store(record.leader.store_id) if record.leader else None
    if store is None or (stats := store.stats) is None:
        return []
    return [
        other
        for other in _other_parts(view, record)
        if roles(other) == roles(record)
        and record.approximate_size_bytes + other.approximate_size_bytes < stats.max_size_bytes
        and record.approximate_keys + other.approximate_keys < stats.max_keys
    ]


def may_rejoin_soon(view: View, record: RegionRecord) -> bool:
    """True for a part of a split that may have been made for a burst: its load would be forgotten by now, or soon."""
    split_ms = (view.loads.bounds[bound_between(record, other)] for other in rejoinable(view, record))
    return bool(view.config.max_merge_region_size and view.config.merge_schedule_limit) and any(
        view.now_ms - at_ms < 2 * KEPT_MS for at_ms in split_ms
    )
