"""Undoes splits by load that no longer pay: it gives up the loads of their parts, which the merge checker then joins.

Regions are *spare* if they have work, but one store could serve it, and it is not the load for which they were split.
Spare regions on the same stores become *unwanted* within seconds, because neither their merge nor the next split copies
anything. Others must be known to slow commits (spanning.py), and wait while their loads are held (region_loads.py).

Parts know each other by their *origin* (pd/cluster/region_loads.py).
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from itertools import groupby

from flaredb.model.cpu_load import BUSY_SHARE
from flaredb.model.ids import RegionId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.load.spanning import Reported, costly_regions, fit_one_store, reported_regions
from flaredb.pd.schedule.view import View, roles

SPARE_MS = 20_000
"""Regions must be spare for so long. By then every store has reported a window without the former load."""

PROVISIONAL_MS = 10 * 60_000
"""A burst's split is undone within minutes. After this time, its parts are balanced like other regions in any case."""


def review_splits(view: View) -> bool:
    """Find the spare regions, and give up the loads of the unwanted ones. True if more regions are unwanted now."""
    reported = reported_regions(view) if _merges(view) else []
    costly = costly_regions(view, reported)
    view.loads.costly = {each.region.id for each in costly}
    is_spreading = not view.unwanted and not _share_stores(costly) and any(view.is_busy(at) for at in view.loads.costly)
    groups = [[] if is_spreading else costly, *_spare_parts(view, reported)]  # a spread pays only once it is copied
    view.spare = {each.region.id: view.spare.get(each.region.id, view.now_ms) for group in groups for each in group}
    before, view.unwanted = view.unwanted, set()
    for group in groups:
        is_free = _share_stores(group)
        if is_free or not any(view.loads.is_held(each.region.id) for each in group):
            wait_ms = SPARE_MS if is_free else max(SPARE_MS, view.config.split_merge_interval_ms)
            for region in (each.region for each in group if view.now_ms - view.spare[each.region.id] >= wait_ms):
                view.unwanted.add(region.id)
                view.loads.give_up(region)
    return not view.unwanted <= before


def _spare_parts(view: View, reported: Sequence[Reported]) -> Iterator[list[RegionRecord]]:
    """Spare neighbours on the same stores. Any work counts as paying for their bounds, as PD sees only some costs."""
    by_id: dict[RegionId, list[Reported]] = defaultdict(list)
    for each in reported:
        by_id[each.record.region.id].append(each)

    def work_in(parts: Sequence[RegionRecord]) -> list[Reported]:
        return [each for part in parts for each in by_id.get(part.region.id, ())]

    def have_lost_load(parts: Sequence[RegionRecord]) -> bool:
        kept = [part for part in parts if view.loads.is_kept(part.region.id)]
        work = sum(each.work for each in work_in(kept) if each.load.region_id not in view.loads.costly)
        return 2 * work <= sum(view.loads.of(part.region.id).leading for part in kept)

    def spare(parts: list[RegionRecord]) -> list[RegionRecord]:
        if not (work := work_in(parts)) or not have_lost_load(parts) or not fit_one_store(work):
            return []
        if not _share_stores(parts):  # the work may lie in some that do
            parts = parts[parts.index(work[0].record) : parts.index(work[-1].record) + 1]
        return parts if len(parts) > 1 and _share_stores(parts) else []

    seen: set[RegionId] = set()
    for record in (each.record for each in reported):
        if record.region.id in seen or not view.loads.origin(record.region.id):
            continue
        parts = _all_parts(view, record)
        seen.update(part.region.id for part in parts)
        if found := spare(parts):
            yield found
        else:
            yield from (
                spare(list(run)) for is_lost, run in groupby(parts, lambda part: have_lost_load([part])) if is_lost
            )


def _all_parts(view: View, record: RegionRecord) -> list[RegionRecord]:
    """The region, and all that adjoin it with the same origin, in the order of their keys."""
    parts = deque([record])
    while (found := other_parts(view, parts[0])) and found[0].region.start_key < parts[0].region.start_key:
        parts.appendleft(found[0])
    while (found := other_parts(view, parts[-1])) and found[-1].region.start_key > parts[-1].region.start_key:
        parts.append(found[-1])
    return list(parts)


def _share_stores(regions: Sequence[RegionRecord]) -> bool:
    return all(roles(each) == roles(regions[0]) for each in regions)


def _merges(view: View) -> bool:
    return bool(view.config.max_merge_region_size and view.config.merge_schedule_limit)


def other_parts(view: View, record: RegionRecord) -> list[RegionRecord]:
    """The neighbours that were split by load from the same region."""
    origin = view.loads.origin(record.region.id)
    neighbours = view.regions.neighbours(record.region) if origin else ()
    return [each for each in neighbours if view.loads.origin(each.region.id) == origin]


def is_provisional(view: View, record: RegionRecord) -> bool:
    """True for a part of a recent split by load that may soon be undone. Nothing is copied for it meanwhile."""
    loads, region_id = view.loads, record.region.id
    return (
        _merges(view)
        and loads.was_split_within(region_id, PROVISIONAL_MS)
        and (region_id in view.spare or not loads.is_lasting(region_id))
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
        and (
            {record.region.id, other.region.id} <= view.unwanted
            or loads.present(record.region.id).leading + loads.present(other.region.id).leading < BUSY_SHARE
        )
    ]
