"""The key ranges whose load PD has stopped keeping (region_loads.py). They show whether a load has returned."""

from __future__ import annotations

from flaredb.model.ids import RegionId
from flaredb.model.region import Region, ranges_overlap
from flaredb.pd.cluster.state import PdState
from flaredb.wire.pd_states import GivenUpLoadRecord, LoadOrigin

GIVEN_UP_MAX = 256
"""Beyond that many, the oldest are forgotten."""


class GivenUpLoads:
    """By the regions that had them, the oldest first. All are saved. Times are unix milliseconds."""

    def __init__(self, state: PdState) -> None:
        """Errors: StateCorrupted."""
        self._state = state
        self._loads = dict(sorted(state.given_up_loads(), key=lambda item: item[1].given_up_ms))

    def add(self, region: Region, had_ms: int, now_ms: int, origin: LoadOrigin) -> None:
        """Take a region that last had its load at ``had_ms``."""
        self._loads.pop(region.id, None)
        load = self._loads[region.id] = GivenUpLoadRecord(region.start_key, region.end_key, had_ms, now_ms, origin)
        self._state.cache_given_up_load(region.id, load)
        if len(self._loads) > GIVEN_UP_MAX:
            del self._loads[oldest := next(iter(self._loads))]
            self._state.cache_given_up_load(oldest, None)

    def origin(self, region_id: RegionId) -> LoadOrigin:
        """That of the region when its load was given up."""
        return self._loads[region_id].origin if region_id in self._loads else None

    def last_had_ms(self, region: Region) -> int:
        """When the region's range last had a load that was given up; 0 if never."""
        bounds = region.start_key, region.end_key
        here = (load for load in self._loads.values() if ranges_overlap(load.start_key, load.end_key, *bounds))
        return max((load.had_ms for load in here), default=0)
