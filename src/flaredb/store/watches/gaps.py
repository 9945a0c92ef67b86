"""Where transactional rows have changed without leaving versions: by a range delete, a restore, or a recovery.

A watch from before such a *gap* cannot be served. Every replica notes gaps when it applies them, watched or not, and
then asks PD for a timestamp: whoever reads at that or later sees the result. So replicas have slightly different
timestamps, each of which is safe. Splits, merges and snapshots pass the gaps on.
"""

from collections.abc import Iterable, Sequence
from itertools import pairwise

from flaredb.engine.base import CF_RAFT, Engine, WriteBatch
from flaredb.model.commands import DELETE, DELETE_RANGE, PUT, TXN_CFS, TXN_HISTORY, Operation
from flaredb.model.ids import RegionId
from flaredb.model.keys import gaps_key, shared_bytes
from flaredb.model.region import Region, ranges_overlap
from flaredb.txn.rows import split_key
from flaredb.wire.history import Gap
from flaredb.wire.records import dump_record, load_record

GAPS_MAX = 64
"""Of one region. Beyond that the closest ones are joined."""

UNKNOWN_TS = (1 << 64) - 1
"""The timestamp of a gap until PD has given one."""


class RegionGaps:
    """The gaps of a replica. They may overlap."""

    __slots__ = ("gaps", "is_new")

    def __init__(self, gaps: list[Gap]) -> None:
        self.gaps = gaps
        self.is_new = any(gap.ts == UNKNOWN_TS for gap in gaps)
        """One lacks its timestamp, and PD was not asked since it came."""

    def ts_of(self, start: bytes, end: bytes) -> int:
        """The timestamp of the last gap in a range of encoded keys; 0 if it has none."""
        return max((gap.ts for gap in self.gaps if ranges_overlap(gap.start, gap.end, start, end)), default=0)

    def note_asked(self) -> None:
        """PD will be asked."""
        self.is_new = False


def load_gaps(engine: Engine, region_id: RegionId) -> RegionGaps | None:
    """The gaps on disk. Errors: StateCorrupted."""
    data = engine.get(CF_RAFT, gaps_key(region_id))
    return None if data is None else RegionGaps(load_record(data, list[Gap]))


def stage_gaps(region: Region, gaps: Iterable[Gap], batch: WriteBatch) -> RegionGaps | None:
    """Stage those of the gaps that touch the region as its record."""
    kept = sorted({gap for gap in gaps if ranges_overlap(gap.start, gap.end, region.start_key, region.end_key)})
    while len(kept) > GAPS_MAX:
        shared = [shared_bytes(left.start, right.start) for left, right in pairwise(kept)]
        at = shared.index(max(shared))
        left, right = kept[at : at + 2]
        kept[at : at + 2] = [
            Gap(left.start, left.end and right.end and max(left.end, right.end), max(left.ts, right.ts))
        ]
    if not kept:
        batch.delete(CF_RAFT, gaps_key(region.id))
        return None
    batch.put(CF_RAFT, gaps_key(region.id), dump_record(kept))
    return RegionGaps(kept)


def stage_gap(
    region: Region, known: RegionGaps | None, start: bytes, end: bytes, batch: WriteBatch
) -> RegionGaps | None:
    """Stage a new gap beside the known ones. An empty end is the region's."""
    end = end or region.end_key
    others = [gap for gap in (known.gaps if known else ()) if gap.start < start or (end and not b"" < gap.end <= end)]
    return stage_gaps(region, [*others, Gap(start, end, UNKNOWN_TS)], batch)


def restore_mark(operations: Sequence[Operation]) -> Operation:
    """What ends a log entry with the rows of a restore, which otherwise look like commits: it deletes a row that cannot
    exist, so it changes nothing."""
    last = next(each for each in reversed(operations) if each[1] in TXN_CFS)
    return DELETE, TXN_HISTORY, (split_key(last[1], last[2]) if last[0] == PUT else b"") + b"\x00"


def gap_in(operations: Sequence[Operation]) -> tuple[bytes, bytes] | None:
    """The range that a log entry changes without versions, if it does."""
    first, last = operations[0], operations[-1]
    if last[0] == DELETE and last[1] == TXN_HISTORY and len(last[2]) % _ROW_KEY_UNIT == 1:
        written = [each for each in operations[:-1] if each[1] in TXN_CFS]
        if any(each[0] != PUT for each in written):
            return b"", b""
        keys = [split_key(each[1], each[2]) for each in written]
        return min(keys), max(keys) + b"\x00"
    return (first[2], first[3]) if first[0] == DELETE_RANGE and first[1] in TXN_CFS else None


_ROW_KEY_UNIT = 9
"""The length of every transactional row's key is a multiple of this."""
