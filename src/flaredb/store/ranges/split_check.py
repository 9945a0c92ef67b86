"""Split checks: find the regions that are too large, and the keys at which to split them.

The size of a region is counted while writes are applied; how much overwrites and deletes remove is estimated from
samples (writes/rows.py). Once the count exceeds the maximum, the region's rows are read from a snapshot, in slices.
This gives the exact size and the split keys. To limit the work, a region is read again only after it has grown by a
sixteenth of the split size. A replica whose size is in doubt is read in the same way (replicas/recounts.py).

A split key is always the first key of a piece other than the region's first, so it is never empty or the region's
start. All rows of a transactional key stay in one piece.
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
from flaredb.model.keys import split_point
from flaredb.model.region import Region
from flaredb.store.config import StoreConfig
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

_NEVER = 1 << 60
_NO_LIMITS = CoprocessorConfig(region_split_size_bytes=_NEVER, region_split_keys=_NEVER)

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


class Cutter:
    """Takes rows in key order and decides where pieces begin.

    Invariants: ``cuts`` ascend strictly; each is the key of a row that is not the first.
    """

    __slots__ = (
        "_behind_encoded",
        "_last_key",
        "_limits",
        "_piece_bytes",
        "_piece_keys",
        "_pieces",
        "_split_keys",
        "cuts",
        "key_count",
        "size_bytes",
    )

    def __init__(self, limits: CoprocessorConfig, behind_encoded: bool = False) -> None:
        self._behind_encoded = behind_encoded
        self._limits = limits
        self._split_keys = limits.split_keys
        self._last_key: bytes | None = None
        self._piece_bytes = 0
        self._piece_keys = 0
        self._pieces: list[tuple[int, int]] = []
        self.cuts: list[bytes] = []
        self.size_bytes = 0
        self.key_count = 0

    def take(self, key: bytes, size_bytes: int) -> bool:
        """Count a row; rows of equal key, from several column families, stay together. False: enough cuts."""
        if key != self._last_key:
            if self._piece_bytes >= self._limits.region_split_size_bytes or self._piece_keys >= self._split_keys:
                if len(self.cuts) == self._limits.batch_split_limit:
                    return False
                cut = split_point(key, self._behind_encoded)
                if self._last_key is not None and self._last_key < cut:
                    self.cuts.append(cut)
                    self._pieces.append((self._piece_bytes, self._piece_keys))
                    self._piece_bytes = self._piece_keys = 0
            self._last_key = key
            self._piece_keys += 1
            self.key_count += 1
        self._piece_bytes += size_bytes
        self.size_bytes += size_bytes
        return True

    def pieces(self, cut_count: int) -> tuple[tuple[int, int], ...]:
        """(bytes, keys) of the pieces that the first ``cut_count`` cuts make, once all rows are taken."""
        before = self._pieces[:cut_count]
        last_bytes = self.size_bytes - sum(size_bytes for size_bytes, _ in before)
        return (*before, (last_bytes, self.key_count - sum(keys for _, keys in before)))

    def finish(self) -> tuple[bytes, ...]:
        """The cuts, once all rows are taken: none for a region within its maximum, and no last piece that is so
        small that it and its neighbour fit one region.
        """
        limits = self._limits
        if self.size_bytes <= limits.max_size_bytes and self.key_count <= limits.max_keys:
            return ()
        is_small = (
            self._piece_bytes + limits.region_split_size_bytes <= limits.max_size_bytes
            and self._piece_keys + limits.split_keys <= limits.max_keys
        )
        return tuple(self.cuts[:-1] if is_small else self.cuts)


class HalfCutter:
    """Takes rows in key order and finds the one key that leaves half of the bytes on each side, as PD may order.

    It remembers keys at even distances in bytes, at most MARKS_MAX of them: when there are more, every other one goes
    and the distance doubles.
    """

    MARKS_MAX = 512

    __slots__ = ("_behind_encoded", "_every_bytes", "_last_key", "_marks", "cuts", "key_count", "size_bytes")

    def __init__(self, behind_encoded: bool = False) -> None:
        self._behind_encoded = behind_encoded
        self._every_bytes = 1
        self._last_key: bytes | None = None
        self._marks: list[tuple[int, int, bytes]] = []
        """(bytes before, keys before, key)"""
        self.cuts: list[bytes] = []
        self.size_bytes = 0
        self.key_count = 0

    def take(self, key: bytes, size_bytes: int) -> bool:
        """Count a row. Always True: all rows are wanted."""
        if key != self._last_key:
            if self.key_count and self.size_bytes >= (self._marks[-1][0] if self._marks else 0) + self._every_bytes:
                cut = split_point(key, self._behind_encoded)
                if self._last_key is not None and self._last_key < cut:
                    self._marks.append((self.size_bytes, self.key_count, cut))
                if len(self._marks) > self.MARKS_MAX:
                    del self._marks[::2]
                    self._every_bytes = max(self._every_bytes * 2, self.size_bytes // self.MARKS_MAX)
            self._last_key = key
            self.key_count += 1
        self.size_bytes += size_bytes
        return True

    def _half(self) -> tuple[int, int, bytes] | None:
        return min(self._marks, key=lambda mark: abs(2 * mark[0] - self.size_bytes), default=None)

    def finish(self) -> tuple[bytes, ...]:
        """The cut, if there are two keys at all."""
        half = self._half()
        return (half[2],) if half is not None else ()

    def pieces(self, cut_count: int) -> tuple[tuple[int, int], ...]:
        """(bytes, keys) on each side of the cut."""
        half = self._half() if cut_count else None
        if half is None:
            return ((self.size_bytes, self.key_count),)
        return (half[:2], (self.size_bytes - half[0], self.key_count - half[1]))


class SplitCheck(Scan):
    """The check of one region. It reads all column families side by side, so it has a cursor for each."""

    def __init__(self, region: Region, cutter: Cutter | HalfCutter, reason: str) -> None:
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
        keys = cutter.finish() if state else tuple(cutter.cuts)
        pieces = cutter.pieces(len(keys)) if state else ()
        found = (keys, cutter.size_bytes, cutter.key_count, state)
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
        taken_bytes = 0
        for key, value in taken:
            size_bytes = len(key) + len(value)
            if not self.cutter.take(key, size_bytes):
                return False
            taken_bytes += size_bytes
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
            cutter = HalfCutter(behind_encoded) if halve else Cutter(self.limits, behind_encoded)
            self.checks[region.id] = SplitCheck(region, cutter, "order" if halve else "size")
        if halve:
            self.checks.prioritize([region.id])
        return is_new

    def start_count(self, region: Region) -> None:
        """Queue a region to be counted, but not split. Pre: it is not queued, and no other count is."""
        self.checks[region.id] = SplitCheck(region, Cutter(_NO_LIMITS), "count")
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
