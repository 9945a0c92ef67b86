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

from flaredb.model.cpu_load import BUSY_SHARE, FULL_SHARE
from flaredb.model.ids import RegionId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.load.spanning import Reported, costly_regions, fit_one_store, reported_regions
from flaredb.pd.schedule.load.usages import UNEVEN
from flaredb.pd.schedule.view import View, roles

SPARE_MS = 20_000
"""Regions must be spare for so long, not counting pauses. By then no report of the former load is left."""

PROVISIONAL_MS = 10 * 60_000
"""A burst's split is undone within minutes. After this time, its parts are balanced like other regions in any case."""

Work = dict[RegionId, list[Reported]]
"""Two stores report a region whose leader has just moved."""


def review_splits(view: View, elapsed_ms: int) -> bool:
    """Find the spare regions, and give up the loads of the unwanted ones. True if more regions are unwanted now."""
    loads, reported = view.loads, reported_regions(view) if _merges(view) else []
    by_id: Work = defaultdict(list)
    for each in reported:
        by_id[each.record.region.id].append(each)
    spanned = costly_regions(view, reported)
    loads.costly = {each.region.id for each in spanned}
    is_spreading = not view.unwanted and any(map(view.is_busy, loads.costly))  # a spread pays only once it is copied
    costly = (
        {}
        if is_spreading or not _have_lost_load(view, spanned, by_id)
        else {each.region.id: each.region for each in spanned}
    )
    free = {each.region.id: each.region for parts in _spare_parts(view, by_id) for each in parts}
    pausing = {at: ms for at, ms in view.spare.items() if at not in by_id and loads.is_kept(at)}
    view.spare = pausing | {at: view.spare.get(at, -elapsed_ms) + elapsed_ms for at in free | costly}
    before, view.unwanted = view.unwanted, {at for at in free if view.spare[at] >= SPARE_MS}
    if not any(map(loads.is_held, costly)):
        view.unwanted |= {at for at in costly if view.spare[at] >= max(SPARE_MS, view.config.split_merge_interval_ms)}
    for at, region in (free | costly).items():
        if at in view.unwanted:
            loads.give_up(region)
    return not view.unwanted <= before


def _work_in(regions: Sequence[RegionRecord], by_id: Work) -> list[Reported]:
    return [each for record in regions for each in by_id.get(record.region.id, ())]


def _have_lost_load(view: View, regions: Sequence[RegionRecord], by_id: Work) -> bool:
    """True if the regions together have less than half of the load for which they were placed."""
    kept = [each for each in regions if view.loads.is_kept(each.region.id)]
    work = sum(each.work for each in _work_in(kept, by_id) if not view.loads.has_other_work(each.load.region_id))
    return 2 * work <= sum(view.loads.of(each.region.id).leading for each in kept)


def _spare_parts(view: View, by_id: Work) -> Iterator[list[RegionRecord]]:
    """Spare neighbours on the same stores. Any work counts as paying for their bounds, as PD sees only some costs."""

    def spare(parts: list[RegionRecord]) -> list[RegionRecord]:
        if not (work := _work_in(parts, by_id)) or not _have_lost_load(view, parts, by_id):
            return []
        if not fit_one_store(work) and UNEVEN * sum(each.work for each in work) >= FULL_SHARE:
            return []  # steps do not count: if few callers need the bounds, the next split is made for their load
        if not _share_stores(parts):  # the work may lie in some that do
            parts = parts[parts.index(work[0].record) : parts.index(work[-1].record) + 1]
        return parts if len(parts) > 1 and _share_stores(parts) else []

    seen: set[RegionId] = set()
    for record in (each[0].record for each in by_id.values()):
        if record.region.id in seen or not view.loads.origin(record.region.id):
            continue
        parts = _all_parts(view, record)
        seen.update(part.region.id for part in parts)
        if found := spare(parts):
            yield found
        else:
            runs = groupby(parts, lambda part: _have_lost_load(view, [part], by_id))
            yield from (spare(list(run)) for is_lost, run in runs if is_lost)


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
