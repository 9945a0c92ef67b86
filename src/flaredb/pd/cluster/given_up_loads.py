"""The key ranges whose load PD has stopped keeping (region_loads.py). They show whether a load has returned."""

from __future__ import annotations

from msgspec.structs import replace

from flaredb.model.ids import RegionId
from flaredb.model.region import Region, ranges_overlap
from flaredb.pd.cluster.state import PdState
from flaredb.wire.pd_states import GivenUpLoadRecord, LoadOrigin

RETURN_MS = 10 * 60_000
"""A load that has returned is spread within this time. Later ones in its range count as new."""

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
        self._save(region.id, GivenUpLoadRecord(region.start_key, region.end_key, had_ms, now_ms, origin))
        if len(self._loads) > GIVEN_UP_MAX:
            del self._loads[oldest := next(iter(self._loads))]
            self._state.cache_given_up_load(oldest, None)

    def origin(self, region_id: RegionId) -> LoadOrigin:
        """That of the region when its load was given up."""
        return self._loads[region_id].origin if region_id in self._loads else None

    def note_return(self, region: Region, now_ms: int) -> list[int]:
        """Take a region that has load. Returns for how long each load that is now returning to its range was absent."""
        absences_ms = []
        for region_id, load in self._loads.items():
            if ranges_overlap(load.start_key, load.end_key, region.start_key, region.end_key):
                returned_ms = load.returned_ms or now_ms
                if not load.returned_ms:
                    self._save(region_id, replace(load, returned_ms=now_ms))
                if now_ms - returned_ms < RETURN_MS:
                    absences_ms.append(returned_ms - load.had_ms)
        return absences_ms

    def _save(self, region_id: RegionId, load: GivenUpLoadRecord) -> None:
        self._loads[region_id] = load
        self._state.cache_given_up_load(region_id, load)
