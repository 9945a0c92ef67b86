"""What a replica knows of its rows without reading them: their size, their traffic, and whether some expire.

The size follows the rows through writes, splits, merges and snapshots, and is stored with the apply state. So are the
doubts about it. If they are too large, the rows are counted again (recounts.py).
"""

from __future__ import annotations

from dataclasses import field, replace
from typing import NamedTuple

from flaredb.engine.base import CF_EXPIRY, BadBlock, Engine, EngineCorrupted, TooManyDeleted
from flaredb.lazy_dataclasses import dataclass
from flaredb.model.cluster import KeySample
from flaredb.model.commands import DATA_CFS
from flaredb.model.limits import KIB
from flaredb.model.region import Region
from flaredb.store.expiry.rows import has_expiring_rows
from flaredb.store.reads.moment import DELETED_MAX
from flaredb.wire.states import StoredSize

SAMPLED_ROWS = 16
FEW_BYTES = 256 * KIB
KEYS_PER_PAUSE_MS = 20
BYTES_PER_PAUSE_MS = 20_000
"""After a count, doubts cause no other for some thirty times as long as it took."""

RETRY_COUNT_MS = 60_000

ERROR_SHARE = 12
"""A size is in doubt if its standard error exceeds one part in so many. Three such errors are a quarter."""

ERROR_BYTES_MIN = 256 * KIB
"""A smaller error is not worth a count: PD reckons in MiB."""


class Count(NamedTuple):
    """A size and the doubts about it, as in RegionStats."""

    size_bytes: int
    keys: int
    variance: float = 0.0
    deleted: int = 0
    unknowns: int = 0


@dataclass(slots=True)
class Traffic:
    """Bytes and keys that a replica has read and written since its last report to PD."""

    bytes_written: int = 0
    keys_written: int = 0
    bytes_read: int = 0
    keys_read: int = 0
    since_s: int = 0
    key_samples: tuple[KeySample, ...] = ()

    def add(self, bytes_written: int, keys_written: int, bytes_read: int, keys_read: int) -> None:
        """Add to the counts."""
        self.bytes_written += bytes_written
        self.keys_written += keys_written
        self.bytes_read += bytes_read
        self.keys_read += keys_read

    def keep_samples(self, samples: tuple[KeySample, ...]) -> None:
        """Replace the samples of where the traffic was."""
        self.key_samples = samples

    def take(self, now_s: int) -> Traffic:
        """Return the counts and start again from zero."""
        taken = replace(self)
        self.bytes_written = self.keys_written = self.bytes_read = self.keys_read = 0
        self.since_s, self.key_samples = now_s, ()
        return taken


@dataclass(slots=True)
class RegionStats:
    """Sizes are estimates. ``has_expiring`` may be True needlessly, but is never False wrongly."""

    size_bytes: int = 0
    keys: int = 0
    grown_bytes: int = 0
    """Bytes written since the last split check."""

    variance: float = 0.0
    """Of ``size_bytes``. Samples add to it, and a count takes it away."""

    deleted: int = 0
    """Single rows deleted since the last count, except locks."""

    unknowns: int = 0
    """Changes of unknown size since the last count, such as deleted ranges."""

    next_count_ms: int = 0
    """Before this time, doubts do not cause the rows to be counted again."""

    has_expiring: bool = False
    """Whether rows may expire. If False, the family ``expiry`` has no row in the region's range."""

    is_damaged: bool = False
    """Some rows could not be read in the background."""

    unsampled: int = 0
    """How far the puts and deletes have come towards the next one that writes/rows.py looks up."""

    traffic: Traffic = field(default_factory=Traffic)

    # ------------------------------------------------ whole ranges

    def load(self, engine: Engine, region: Region, stored: StoredSize | None) -> None:
        """Start from what is on disk."""
        try:
            self.reset(*(stored[:2] if stored else estimate_size(engine, region)), has_expiring_rows(engine, region))
        except BadBlock:  # the count meets it again, and reports it
            self.reset(0, 0, has_expiring=True)
            stored = None
        if stored:
            self.variance, self.unsampled = stored[2:]
        else:
            self.count_unknown()

    def stored(self) -> StoredSize | None:
        """What to keep on disk."""
        return None if self.unknowns else (self.size_bytes, self.keys, self.variance, self.unsampled)

    def mark(self) -> Count:
        """The size as it is now."""
        return Count(self.size_bytes, self.keys, self.variance, self.deleted, self.unknowns)

    def _take(self, count: Count) -> None:
        self.size_bytes, self.keys, self.variance, self.deleted, self.unknowns = count

    def reset(self, size_bytes: int, keys: int, has_expiring: bool) -> None:
        """Start from rows that no split check has seen, such as those of a snapshot."""
        self._take(Count(size_bytes, keys))
        self.grown_bytes = size_bytes
        self.has_expiring = has_expiring
        self.is_damaged = False

    def split_from(self, parent: RegionStats, share: Count) -> None:
        """Take a share of the parent's rows. The parent takes one itself."""
        self._take(share)
        self.next_count_ms = 0
        self.has_expiring = parent.has_expiring
        self.is_damaged = parent.is_damaged

    def merge(self, source: RegionStats) -> None:
        """Add the rows of a region that is merged into this one."""
        self.size_bytes += source.size_bytes
        self.grown_bytes += source.size_bytes
        self.keys += source.keys
        self.variance += source.variance
        self.deleted += source.deleted
        self.unknowns += source.unknowns
        self.has_expiring |= source.has_expiring
        self.is_damaged |= source.is_damaged

    # ------------------------------------------------ writes

    def count_puts(self, puts: int, size_bytes: int) -> None:
        """Count puts as if all keys were new. ``count_removed`` corrects for those that replace a value."""
        traffic = self.traffic
        traffic.keys_written += puts
        traffic.bytes_written += size_bytes
        self.size_bytes += size_bytes
        self.grown_bytes += size_bytes
        self.keys += puts

    def count_removed(self, keys: int, size_bytes: int) -> None:
        """Count rows that were deleted or replaced."""
        self.size_bytes = max(self.size_bytes - size_bytes, 0)
        self.keys = max(self.keys - keys, 0)

    def count_sampled(self, size_bytes: int, weight: float) -> None:
        """Count a row that was deleted or replaced, and stands for ``weight`` such rows."""
        self.count_removed(round(weight), round(size_bytes * weight))
        self.variance += size_bytes * size_bytes * weight * max(weight - 1, 0)

    def count_expiry(self, size_bytes: int) -> None:
        """Count a new row of the family ``expiry``."""
        self.has_expiring = True
        self.size_bytes += size_bytes

    def count_unknown(self, changes: int = 1) -> None:
        """Note a change of unknown size. With -1: it is known now."""
        self.unknowns += changes

    def count_deletion(self) -> None:
        """Note that a row was deleted."""
        self.deleted += 1

    # ------------------------------------------------ checks and sweeps

    def allow_check(self, split_size_bytes: int) -> None:
        """Let the next split check come without further growth."""
        self.grown_bytes = split_size_bytes

    def check_begun(self) -> None:
        """Note that a split check will see all that was written so far."""
        self.grown_bytes = 0

    def wants_count(self) -> bool:
        """True if the size may be wrong by a quarter. In a small region the samples are too few to tell, so a third of
        its rows must be deleted."""
        if self.unknowns or self.variance > max(self.size_bytes // ERROR_SHARE, ERROR_BYTES_MIN) ** 2:
            return True
        return 2 * self.deleted > self.keys and self.size_bytes < ERROR_SHARE * ERROR_BYTES_MIN

    def counted(self, size_bytes: int, keys: int, begun: Count, renewed: Count | None = None) -> None:
        """Take a count of the rows as they were at the mark ``begun``. What has changed since then remains.

        ``renewed``: the mark of its last snapshot. It has seen an unknown part of the changes between the two marks, so
        it gives only bounds for the size.
        """
        marks, before_bytes = (begun, renewed or begun), self.size_bytes
        self.size_bytes = _within(before_bytes, [size_bytes + before_bytes - mark.size_bytes for mark in marks])
        self.keys = _within(self.keys, [keys + self.keys - mark.keys for mark in marks])
        self.grown_bytes += max(self.size_bytes - before_bytes, 0)
        left = ((marks[1].size_bytes - begun.size_bytes) / 2) ** 2
        self.variance += (left if begun.unknowns else min(left, begun.variance)) - begun.variance
        self.deleted -= begun.deleted
        self.unknowns -= begun.unknowns

    def pause_counts(self, now_ms: int, size_bytes: int, keys: int) -> None:
        """Note that a split check has read so much."""
        self.next_count_ms = now_ms + keys // KEYS_PER_PAUSE_MS + size_bytes // BYTES_PER_PAUSE_MS

    def count_failed(self, now_ms: int) -> None:
        """Note that the rows could not be read."""
        self.next_count_ms = now_ms + RETRY_COUNT_MS

    def rows_checked(self, is_damaged: bool) -> None:
        """Note whether all rows can be read."""
        self.is_damaged = is_damaged

    def nothing_expires(self) -> None:
        """Note that the family ``expiry`` was found empty. Pre: the step's batch is written."""
        self.has_expiring = False


def _within(number: int, bounds: list[int]) -> int:
    return max(min(number, max(bounds)), min(bounds), 0)


def count_few(engine: Engine, region: Region, rows_max: int) -> tuple[int, int] | None:
    """The bytes and keys of a region. None if it has more than ``rows_max`` rows or FEW_BYTES, or is hard to read."""
    rows = keys = size_bytes = 0
    start, end = region.start_key, region.end_key or None
    try:
        for cf in DATA_CFS:
            for key, value in engine.scan(cf, start, end, limit=rows_max - rows + 1, deleted_max=DELETED_MAX):
                rows += 1
                keys += cf != CF_EXPIRY
                size_bytes += len(key) + len(value)
                if rows > rows_max or size_bytes > FEW_BYTES:
                    return None
    except (TooManyDeleted, EngineCorrupted):
        return None
    return size_bytes, keys


def estimate_size(engine: Engine, region: Region) -> tuple[int, int]:
    """Estimate the bytes and keys of a region whose size was not stored."""
    end = region.end_key or None
    size_bytes = keys = 0
    for cf in DATA_CFS:
        cf_bytes = engine.approximate_size_bytes(cf, region.start_key, end)
        sample = [len(key) + len(value) for key, value in engine.scan(cf, region.start_key, end, limit=SAMPLED_ROWS)]
        size_bytes += cf_bytes
        if cf == CF_EXPIRY:  # its keys are counted in another family
            continue
        keys += max(cf_bytes * len(sample) // max(sum(sample), 1), len(sample))
    return size_bytes, keys
