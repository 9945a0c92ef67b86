"""Split checks: find the regions that are too large, and the keys at which to split them.

The size of a region is counted while writes are applied; how much overwrites and deletes remove is estimated from
samples (writes/rows.py). Once the count exceeds the maximum, the region's rows are read from a snapshot, in slices.
This gives the exact size and the split keys (cutters.py). To limit the work, a region is read again only after it has
grown by a sixteenth of the split size. A replica whose size is in doubt is read in the same way (replicas/recounts.py).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping
from itertools import islice

from flaredb.engine.base import Engine, Snapshot, TooManyDeleted
from flaredb.lazy_dataclasses import dataclass
from flaredb.model.commands import DATA_CFS
from flaredb.model.features import Feature, Features
from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.store.config import StoreConfig
from flaredb.store.ranges.cutters import NEVER, Cutter, HalfCutter, SizeCutter
from flaredb.store.reads.slices import DELETED_MAX
from flaredb.store.replicas.peer import Peer
from flaredb.store.replicas.stats import Count
from flaredb.store.scan_queue import Scan, ScanQueue
from flaredb.store.settings import CoprocessorConfig

SLICE_BYTES = 256 * 1024
SLICE_ROWS_MAX = 512
FIRST_SLICE_ROWS = 8
"""Rows in the first slice, before their size is known: they may be large."""

GROWTH_SHARE = 16
READ_AHEAD = 4
"""A check reads so many times as fast as its region is written to, or the region would multiply meanwhile."""

PACING_MAX = 64
"""So many of the queued regions set that pace, by the one that grows most."""

_NO_LIMITS = CoprocessorConfig(region_split_size_bytes=NEVER, region_split_keys=NEVER)

Rows = list[tuple[bytes, bytes]]


def outgrown(limits: CoprocessorConfig, peer: Peer) -> bool:
    """True if the region should be checked for a split."""
    if not limits.region_split_size_bytes or not peer.is_leader or peer.split is not None:
        return False
    if peer.stats.grown_bytes < limits.region_split_size_bytes // GROWTH_SHARE:
        return False
    return limits.is_reached(peer.stats.size_bytes, peer.stats.keys)


@dataclass(slots=True)
class CheckDone:
    """The result of a check. ``keys`` is empty if the region is not to be split, or cannot be."""

    region: Region
    keys: tuple[bytes, ...]
    size_bytes: int
    key_count: int
    is_whole: bool
    """False if the check ended early with enough split keys. The sizes are those of the part that was read."""

    reason: str = "size"
    """Why the region was checked: size, order, count."""

    pieces: tuple[tuple[int, int], ...] = ()
    """(bytes, keys) of each resulting region; empty if unknown."""

    estimated: Count = Count(0, 0)
    """What the replica had estimated when the check began."""

    renewed: Count | None = None
    """The same when it took its last snapshot. Many new rows in its way, like deleted ones, make it take another."""


class SplitCheck(Scan):
    """The check of one region. It reads all column families side by side, so it has a cursor for each."""

    def __init__(self, region: Region, cutter: Cutter, reason: str) -> None:
        super().__init__()
        self.region, self.cutter, self.reason = region, cutter, reason
        self.cf = ""
        """The column family that is being read."""
        self._snapshot: Snapshot | None = None
        self._estimated: Count | None = None
        self._renewed: Count | None = None
        self._cursors = dict.fromkeys(DATA_CFS, region.start_key)
        """Where to go on in each column family that may have more rows."""
        self._unread: dict[str, Rows] = {}
        """Rows that wait until the other families have been read as far."""
        self._rows = FIRST_SLICE_ROWS

    def read_slice(self, engine: Engine, estimated: Count) -> CheckDone | None:
        """Returns the result after the last slice. ``estimated``: see CheckDone. Errors: TooManyDeleted."""
        if self._snapshot is None:
            self._snapshot = engine.snapshot(DELETED_MAX, fills_cache=False)
            self._renewed = estimated
        self._estimated = self._estimated or estimated  # a later snapshot does not show the writes behind the cursor
        try:
            state = self._read(self._snapshot)
        except TooManyDeleted:
            self.release()
            raise
        if state is None:
            return None
        cutter = self.cutter
        if state:
            cutter.finish()
        pieces = cutter.pieces() if state else ()
        found = (cutter.cuts(), cutter.size_bytes, cutter.key_count, state)
        return CheckDone(self.region, *found, self.reason, pieces, self._estimated, self._renewed)

    def release(self) -> None:
        """Close the snapshot. The next slice takes another."""
        if self._snapshot is not None:
            self._snapshot.close()
            self._snapshot = None

    def _read(self, snapshot: Snapshot) -> bool | None:
        """Read one slice. True: it was the last. False: there are enough split keys. None: there is more to read.

        Each column family whose rows are used up gives its next ones. Only those below the horizon, the least cursor,
        are known to be complete.
        """
        end = self.region.end_key or None
        used_up = [cf for cf in self._cursors if not self._unread.get(cf)]
        for cf in used_up:
            self.cf = cf
            rows, is_over = _take(snapshot.scan(cf, self._cursors[cf], end, limit=self._rows), self._rows)
            self._unread[cf] = rows
            if is_over:
                del self._cursors[cf]
            else:
                self._cursors[cf] = rows[-1][0] + b"\x00"
        horizon = min(self._cursors.values(), default=None)
        taken: Rows = []
        for rows in self._unread.values():
            count = len(rows) if horizon is None else bisect_left(rows, (horizon,))
            taken += rows[:count]
            del rows[:count]
        taken.sort()
        before_bytes = self.cutter.size_bytes
        if not self.cutter.take(taken):
            return False
        taken_bytes = self.cutter.size_bytes - before_bytes
        if horizon is None:
            return True
        self._rows = max(1, min(SLICE_ROWS_MAX, SLICE_BYTES * len(taken) // max(taken_bytes, 1)))
        return None


class SplitChecks:
    """The regions to be checked. They are read one at a time (upkeep.py), so that at most one snapshot is held."""

    __slots__ = ("_config", "_counted_id", "_features", "checks", "limits")

    def __init__(self, config: StoreConfig, features: Features) -> None:
        self._config = config
        self._features = features
        self._counted_id = RegionId(0)
        self.checks: ScanQueue[SplitCheck] = ScanQueue()
        self.limits = config.coprocessor
        """The sizes at which regions split now."""

    def fit_limits(self, regions: int) -> None:
        """Take the number of the store's regions."""
        self.limits = self._config.coprocessor.grown(regions)

    def is_outrun(self, peers: Mapping[RegionId, Peer]) -> bool:
        """True if the region that is being read, or those that wait behind it, grow too fast for the check's pace."""
        queued = (peers.get(at) for at, check in islice(self.checks.items(), PACING_MAX) if check.reason == "size")
        grown_bytes = max((peer.stats.grown_bytes for peer in queued if peer is not None), default=0)
        return grown_bytes > 0 and self.checks.first()[1].cutter.size_bytes < READ_AHEAD * grown_bytes

    def start(self, region: Region, *, halve: bool = False) -> bool:
        """Queue a region for a check. False if it is queued already. ``halve``: split it in half, whatever its size."""
        if region.id == self._counted_id:
            self.cancel(region.id)  # this check counts too
        is_new = region.id not in self.checks
        if is_new:
            behind_encoded = self._features.has(Feature.RAW_BOUNDS)
            cutter = HalfCutter(behind_encoded) if halve else SizeCutter(self.limits, behind_encoded)
            self.checks[region.id] = SplitCheck(region, cutter, "order" if halve else "size")
        if halve:
            self.checks.prioritize([region.id])
        return is_new

    def start_count(self, region: Region) -> None:
        """Queue a region to be counted, but not split. Pre: it is not queued, and no other count is."""
        self.checks[region.id] = SplitCheck(region, SizeCutter(_NO_LIMITS), "count")
        self._counted_id = region.id

    def is_counting(self) -> bool:
        """True while a count is queued."""
        return self._counted_id in self.checks

    def cancel(self, region_id: RegionId) -> None:
        """Give up the check of a region, if there is one."""
        if region_id in self.checks:
            self.checks.pop(region_id).release()
        if region_id == self._counted_id:
            self._counted_id = RegionId(0)

    def release(self) -> None:
        """Close the snapshot, which keeps the rows that were deleted since it was taken."""
        if self.checks:
            self.checks.first()[1].release()


def _take(rows: Iterator[tuple[bytes, bytes]], count: int) -> tuple[Rows, bool]:
    """The first rows, ``count`` or SLICE_BYTES of them at most, and whether these are all."""
    taken: Rows = []
    left_bytes = SLICE_BYTES
    for row in rows:
        taken.append(row)
        left_bytes -= len(row[1])
        if len(taken) == count or left_bytes <= 0:
            return taken, False
    return taken, True
