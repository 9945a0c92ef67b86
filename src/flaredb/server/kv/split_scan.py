"""Scans for clients that do not notice splits.

TiKV's old clients send a scan to the region that they know and continue after its former end, whatever the response.
After a split the rows are in several regions, so the scan is served from all of them. The rightmost region keeps the
id; the others lie to its left (store/checks.py, epoch_not_match).
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from flaredb.model.commands import Scan
from flaredb.model.errors import EpochNotMatch, RegionError
from flaredb.model.limits import MIB
from flaredb.model.region import Region
from flaredb.wire.requests import Route

REQUESTS_MAX = 1_000
"""Requests to the store for one scan. Each reads one region, or finds up to 63 regions."""

ROWS_BYTES_MAX = 16 * MIB
"""Bytes of rows collected for one scan. These clients accept messages of up to 4 MiB, so more would not arrive."""

ANY_OTHER_VERSION = 0
"""No region has this epoch version: the store answers with the regions to the left."""

Ask = Callable[[Scan, Route], None]
"""Gives a command to the store. The caller passes the result to ``take``."""


class SplitScan:
    """One scan that continues after its first EpochNotMatch."""

    def __init__(self, scan: Scan, route: Route, ask: Ask, finish: Callable[[Any], None]) -> None:
        """``finish`` is called with the rows, or with the RegionError that ended the scan."""
        self._scan = replace(scan, page_bytes=0)  # a short page must mean the end of its region
        self._route = route
        self._ask = ask
        self._finish = finish
        self._next = scan.start
        """All rows below this key are in ``_rows``."""

        self._rows: list[Any] = []
        self._regions: list[Region] = []
        """Regions left to read, in key order without gaps. The first may begin after ``_next``."""

        self._requests_left = REQUESTS_MAX
        self._bytes_left = ROWS_BYTES_MAX
        self._reason: RegionError | None = None
        """The last EpochNotMatch."""

    def take(self, result: Any) -> None:
        """Take the store's result for the first region in ``_regions``: its rows, or an error."""
        if isinstance(result, EpochNotMatch):
            self._learn(result)
        elif isinstance(result, RegionError):
            self._finish(result)
        else:
            self._rows += result
            self._bytes_left -= sum([len(key) + len(value) for key, value in result])
            self._next = self._regions.pop(0).end_key
            is_done = len(self._rows) >= self._scan.limit or (self._scan.end and self._next >= self._scan.end)
            if is_done or not self._regions:
                self._finish(self._rows)
            elif self._bytes_left < 0:
                self._finish(self._reason)
            else:
                self._go_on()

    def _learn(self, error: EpochNotMatch) -> None:
        """Replace the first region by the regions that the error names."""
        self._reason = error
        known = self._regions[0] if self._regions else None
        found = sorted(error.current_regions, key=lambda region: region.start_key)
        found = [region for region in found if not region.end_key or region.end_key > self._next]
        self._regions[:1] = found
        if not found or not self._requests_left or found == [known]:
            # The store knows no better: the other regions have moved to other stores.
            self._finish(error)
        else:
            self._go_on()

    def _go_on(self) -> None:
        self._requests_left -= 1
        region = self._regions[0]
        peer = region.peer_on(self._route.store_id)
        assert peer is not None, "a store names regions that it has"
        is_covered = region.start_key <= self._next
        version = region.epoch.version if is_covered else ANY_OTHER_VERSION
        route = self._route._replace(region_id=region.id, version=version, peer_id=peer.id, term=0)
        start = self._next if is_covered else region.start_key
        self._ask(replace(self._scan, start=start, limit=self._scan.limit - len(self._rows)), route)
