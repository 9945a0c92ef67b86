"""What transactions across regions cost. Plans predict it before a split (parts.py), and PD measures it afterwards."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from flaredb.model.cpu_load import FULL_SHARE, CpuLoad, RegionLoad
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.load.usages import LEVEL, LOAD_MIN, UNEVEN
from flaredb.pd.schedule.view import View

SPANNING_COST = 3.0
"""A store says what one bound adds, by requests with keys on both sides. The splits that follow, and the locks of a
second phase, make that so many times as much. Afterwards, the added work is so many times that of the secondaries."""

FACTOR_MAX, PHASES = 4.0, 2.0
"""Once all transactions span regions, they take so many times the work, and so many times the steps of a loop."""

COSTLY_FACTOR = UNEVEN**2
"""Bounds that multiply the work by less are not worth the copies of a merge, unless merges have begun."""

JOINED_MAX = 256
"""A range with so many regions is not expected to become one."""


class Reported(NamedTuple):
    """A region in a store's last report."""

    record: RegionRecord
    load: RegionLoad
    cpu: CpuLoad

    @property
    def work(self) -> float:
        """The region's share of the store's core, without the fixed cost of steps."""
        return self.cpu.work_of(self.load.load)


def reported_regions(view: View) -> list[Reported]:
    """The regions with load, in the order of their keys."""
    cpus = filter(None, (view.cpu(store.meta.id) for store in view.stores))
    found = [
        Reported(record, load, cpu)
        for cpu in cpus
        for load in cpu.regions
        if (record := view.regions.by_id(load.region_id))
    ]
    return sorted(found, key=lambda each: each.record.region.start_key)


def fit_one_store(regions: Sequence[Reported]) -> bool:
    """True if the regions' present work, in one region, would neither saturate its store nor be served more slowly."""
    factor = _factor(regions)
    steps = sum(each.cpu.load / each.cpu.core * each.cpu.step_share for each in regions) / len(regions)
    merged = sum(each.work for each in regions) / factor + steps / min(factor, PHASES)
    return UNEVEN * merged < max(FULL_SHARE, *(each.cpu.share for each in regions))


def costly_regions(view: View, reported: Sequence[Reported]) -> list[RegionRecord]:
    """The regions from the first to the last one with commits, if their bounds only add cost to these.

    Idle regions between them count only if all fit into one. Otherwise a paused spread there would go for no gain.
    """
    written = [at for at, each in enumerate(reported) if each.load.write_share or each.load.secondary_share]
    loaded = reported[written[0] : written[-1] + 1] if written else ()
    if _factor(loaded) < (LEVEL if view.unwanted else COSTLY_FACTOR) or not fit_one_store(loaded):
        return []
    whole = view.regions.scan(loaded[0].record.region.start_key, loaded[-1].record.region.end_key, JOINED_MAX)
    fits = 0 < len(whole) < JOINED_MAX and sum(each.approximate_size_bytes for each in whole) <= view.split_sizes()[0]
    return whole if fits else [each.record for each in loaded]


def _factor(regions: Sequence[Reported]) -> float:
    """The factor by which commits across the regions' bounds multiply their work."""
    work = max(sum(each.work for each in regions), LOAD_MIN)
    secondary = sum(each.work * each.load.secondary_share for each in regions)
    return 1 / max(1 - SPANNING_COST * secondary / work, 1 / FACTOR_MAX)
