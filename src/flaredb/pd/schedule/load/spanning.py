"""What requests across regions cost. Plans predict it before a split (parts.py), and PD measures it afterwards.

Regions are *slowed* by their bounds if requests span them, one store could serve all their work, and that work is not
the load for which they were placed. Calls for single keys span nothing, so they slow no region.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import NamedTuple

from flaredb.model.cpu_load import FULL_SHARE, SPANNING_COST, CpuLoad, RegionLoad
from flaredb.model.ids import RegionId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.load.rejoining import all_parts
from flaredb.pd.schedule.load.usages import LEVEL, LOAD_MIN, UNEVEN
from flaredb.pd.schedule.view import EXAMINED_MAX, View

FACTOR_MAX, PHASES = 4.0, 2.0
"""Once all transactions span regions, they take so many times the work, and so many times the steps of a loop."""


class _Reported(NamedTuple):
    """A region in a store's last report."""

    record: RegionRecord
    load: RegionLoad
    cpu: CpuLoad

    @property
    def work(self) -> float:
        """The region's share of the store's core, without the fixed cost of steps."""
        return self.cpu.work_of(self.load.load)


_Reports = dict[RegionId, list[_Reported]]
"""Two stores report a region whose leader has just moved."""


def review_slowed(view: View, elapsed_ms: int) -> bool:
    """Bring ``view.loads.slowed`` up to date. True if more regions are unwanted now.

    A pause neither counts nor ends the count, so a short job that runs every minute undoes a split too.
    """
    loads = view.loads
    reports: _Reports = defaultdict(list)
    for cpu in filter(None, (view.cpu(store.meta.id) for store in view.stores)):
        for load in cpu.regions:
            if record := view.regions.by_id(load.region_id):
                reports[load.region_id].append(_Reported(record, load, cpu))
    unwanted = set(filter(loads.is_unwanted, loads.slowed))
    paused = {at: ms for at, ms in loads.slowed.items() if at not in reports and loads.is_kept(at)}
    loads.slowed = paused | {at: loads.slowed.get(at, -elapsed_ms) + elapsed_ms for at in _slowed(view, reports)}
    return any(map(loads.is_unwanted, loads.slowed.keys() - unwanted))


def _slowed(view: View, reports: _Reports) -> Iterator[RegionId]:
    """It judges all regions with writes together, and the parts of each split by themselves."""
    every = sorted((each for its in reports.values() for each in its), key=lambda each: each.record.region.start_key)
    if spanning := [each.record for each in every if each.load.secondary_share]:
        for regions in (_written(view, every), *_splits(view, spanning, reports)):
            if _are_slowed(view, regions, reports):
                yield from (each.region.id for each in regions)


def _written(view: View, reported: Sequence[_Reported]) -> list[RegionRecord]:
    """The regions from the first to the last one with commits. Idle ones count only if all fit into one region."""
    written = [at for at, each in enumerate(reported) if each.load.write_share or each.load.secondary_share]
    loaded = list({each.load.region_id: each.record for each in reported[written[0] : written[-1] + 1]}.values())
    whole = view.regions.scan(loaded[0].region.start_key, loaded[-1].region.end_key, EXAMINED_MAX)
    fits = len(whole) < EXAMINED_MAX and sum(each.approximate_size_bytes for each in whole) <= view.split_sizes()[0]
    return whole if fits else loaded


def _splits(view: View, regions: Sequence[RegionRecord], reports: _Reports) -> Iterator[list[RegionRecord]]:
    """The parts of each split by load that has one of the regions, and the runs of those that have lost their load."""
    seen: set[RegionId] = set()
    for record in regions:
        if record.region.id not in seen:
            parts = all_parts(view, record)
            seen.update(part.region.id for part in parts)
            yield parts
            runs = groupby(parts, lambda part: _have_lost_load(view, [part], reports))
            yield from (list(run) for is_lost, run in runs if is_lost)


def _are_slowed(view: View, regions: Sequence[RegionRecord], reports: _Reports) -> bool:
    reported = [each for record in regions for each in reports.get(record.region.id, ())]
    if len(regions) <= 1 or (factor := _factor(reported)) < LEVEL or not _fit_one_store(reported, factor):
        return False
    kept = (view.loads.of(each.region.id) for each in regions if view.loads.is_kept(each.region.id))
    return _have_lost_load(view, regions, reports) or (factor >= UNEVEN**2 and not any(load.spans for load in kept))


def _have_lost_load(view: View, regions: Sequence[RegionRecord], reports: _Reports) -> bool:
    """True if the regions together have at most half of the load that PD keeps for them."""
    kept = [each.region.id for each in regions if view.loads.is_kept(each.region.id)]
    work = sum(each.work for region_id in kept for each in reports.get(region_id, ()))
    return 2 * work <= sum(view.loads.of(region_id).leading for region_id in kept)


def _fit_one_store(regions: Sequence[_Reported], factor: float) -> bool:
    """True if the regions' present work would not saturate one store, or would be served no more slowly there."""
    work = sum(each.work for each in regions)
    steps = sum(each.cpu.load / each.cpu.core * each.cpu.step_share for each in regions) / len(regions)
    merged = work / factor + steps / min(factor, PHASES)
    return UNEVEN * min(work, merged) < max(FULL_SHARE, *(each.cpu.share for each in regions))


def _factor(regions: Sequence[_Reported]) -> float:
    """The factor by which requests across the regions' bounds multiply their work."""
    work = max(sum(each.work for each in regions), LOAD_MIN)
    secondary = sum(each.work * each.load.secondary_share for each in regions)
    return 1 / max(1 - SPANNING_COST * secondary / work, 1 / FACTOR_MAX)
