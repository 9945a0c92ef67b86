"""Known bugs of merges, inserted as mutant.py does it. The first one was found by the simulator."""

from dataclasses import replace
from typing import Any

from flaredb.sim.options import SimOptions, Workload
from flaredb.sim.system.network import Weather

from .mutant import Mutant, Patches
from .shapes import FAR, busy, lean, with_faults


def CALM(options: SimOptions) -> SimOptions:
    """Three stores without faults, whose regions split and merge all the time."""
    shaped = with_faults(merge_ms=100, split_ms=250, order_ms=0)(replace(options, stores=3))
    load = Workload(writers=12, pinned=4, think_ms=40, hot_keys=30, cold_keys=60, scans=0.0)
    return replace(shaped, stores_max=3, workload=load)


CROSSING = lean(
    busy(with_faults(merge_ms=5, split_ms=100, order_ms=0), writers=16, hot_keys=900, reads=0, pinned=0),
    weather=replace(FAR, loss=0.1),
)
"""Regions that are often ordered to merge into each other at once."""

LAGGING = lean(
    busy(with_faults(merge_ms=100, split_ms=250, order_ms=0), writers=12, hot_keys=40, reads=0.1),
    2,
    regions_max=4,
    weather=Weather(loss=0.1),
)


def _expectation_taken_for_closing() -> Patches:
    from flaredb.store.ranges import merging

    def is_closed_for(closed: Any, target_id: Any, merge: Any) -> bool:
        return (closed.region_id, closed.epoch) == (target_id, merge.epoch)

    return [(merging, "_is_closed_for", is_closed_for)]


def _closed_source_serves() -> Patches:
    from flaredb.store import checks

    return [(checks, "_SOURCE", None)]


def _version_of_the_target_alone() -> Patches:
    from flaredb.store.ranges import merge

    return [(merge, "merged_version", lambda target, _merge: target.epoch.version + 1)]


MERGE_MUTANTS = (
    Mutant("a source that expects its target", _expectation_taken_for_closing, 20, "", CROSSING, seconds=5),
    Mutant("a closed source that serves", _closed_source_serves, 10, "linearizable", LAGGING, seconds=5),
    Mutant("a merge at the target's next version", _version_of_the_target_alone, 10, "version", CALM, seconds=15),
)
