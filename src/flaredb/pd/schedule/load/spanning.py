"""What transactions across regions cost. Plans predict it before a split (parts.py), and PD measures it afterwards."""

from __future__ import annotations

from flaredb.model.region import ranges_overlap
from flaredb.pd.cluster.region_loads import REPORTED_MS
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.load.usages import LOAD_MIN, UNEVEN
from flaredb.pd.schedule.view import CostlyRange, View

SPANNING_COST = 3.0
"""A store says what one bound adds, by requests with keys on both sides. The splits that follow, and the locks of a
second phase, make that so many times as much. Afterwards, the added work is so many times that of the secondaries."""

FACTOR_MAX, PHASES = 4.0, 2.0
"""Once all transactions span regions, they take so many times the work, and so many times the steps of a loop."""

COSTLY_FACTOR = UNEVEN**2
"""Bounds that multiply the work by less are not worth the copies of a merge."""

JOINED_MAX = 256
"""A range with so many regions is not expected to become one."""


def review_costs(view: View) -> None:
    """Follow the range whose bounds only add cost, and give up its regions' loads once that has lasted."""
    before, (regions, fit_one_store) = view.costly, _spanned_regions(view)
    _review_need(view, [] if fit_one_store else regions)
    regions = regions if fit_one_store else []
    view.loads.costly = {each.region.id for each in regions}
    if not regions or (any(view.is_busy(each.region.id) for each in regions) and not (before and before.may_merge)):
        view.costly = None
        return
    regions = _with_idle_ones(view, regions)
    first, last = regions[0].region, regions[-1].region
    if before is None or not all(
        ranges_overlap(each.start_key, each.end_key, before.start_key, before.end_key) for each in (first, last)
    ):
        before = CostlyRange(first.start_key, last.end_key, view.now_ms, False)
    since_ms = before.since_ms
    may_merge = view.now_ms - since_ms >= max(view.config.split_merge_interval_ms, REPORTED_MS) and not any(
        view.loads.is_awaited(each.region.id) or view.loads.needs_bounds(each.region.id) for each in regions
    )
    view.costly = CostlyRange(before.start_key, before.end_key, since_ms, may_merge)
    for record in regions if may_merge else ():
        view.loads.give_up(record.region, view.now_ms - since_ms)


def _review_need(view: View, regions: list[RegionRecord]) -> None:
    """Note that the regions' bounds are worth their cost, once no report is left from a former load."""
    if not regions:
        view.needed_since_ms = None
    elif view.needed_since_ms is None:
        view.needed_since_ms = view.now_ms
    elif view.now_ms - view.needed_since_ms >= REPORTED_MS:
        view.loads.note_needed(each.region.id for each in regions)


def _with_idle_ones(view: View, regions: list[RegionRecord]) -> list[RegionRecord]:
    """The regions and all between them, if they fit into one. Otherwise a paused spread there would go for no gain."""
    whole = list(view.regions.scan(regions[0].region.start_key, regions[-1].region.end_key, JOINED_MAX))
    fits = 0 < len(whole) < JOINED_MAX and sum(each.approximate_size_bytes for each in whole) <= view.split_sizes()[0]
    return whole if fits else regions


def _spanned_regions(view: View) -> tuple[list[RegionRecord], bool]:
    """The loaded regions from the first to the last one with commits, if their bounds add much to the work.

    Also returns whether one store would serve them faster as one.
    """
    cpus = filter(None, (view.cpu(store.meta.id) for store in view.stores))
    loads = [
        (record, load, cpu) for cpu in cpus for load in cpu.regions if (record := view.regions.by_id(load.region_id))
    ]
    if not any(load.secondary_share for _, load, _ in loads):
        return [], False
    loads.sort(key=lambda each: each[0].region.start_key)
    written = [at for at, (_, load, _) in enumerate(loads) if load.write_share or load.secondary_share]
    loads = loads[written[0] : written[-1] + 1]
    works = [(cpu.work_of(load.load), load.secondary_share) for _, load, cpu in loads]
    work, secondary = max(sum(each for each, _ in works), LOAD_MIN), sum(each * share for each, share in works)
    factor = 1 / max(1 - SPANNING_COST * secondary / work, 1 / FACTOR_MAX)
    steps = sum(cpu.load / cpu.core * cpu.step_share for _, _, cpu in loads) / len(loads)
    merged = work / factor + steps / min(factor, PHASES)
    return [record for record, _, _ in loads] if factor >= COSTLY_FACTOR else [], UNEVEN * merged < 1
