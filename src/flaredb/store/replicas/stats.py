"""What a replica knows of its rows without reading them: their size, their traffic, and whether some expire.

None of it is stored. It follows the rows through writes, splits, merges and snapshots, and is estimated anew at a
start.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import field, replace

from flaredb.engine.base import CF_EXPIRY, Engine
from flaredb.lazy_dataclasses import dataclass
from flaredb.model.commands import DATA_CFS
from flaredb.model.region import Region
from flaredb.store.expiry.rows import has_expiring_rows

SAMPLED_ROWS = 16
_NEVER_MS = 1 << 64
KEYS_PER_PAUSE_MS = 20
BYTES_PER_PAUSE_MS = 20_000
"""After a count, deletions cause no other for some thirty times as long as it took."""


@dataclass(slots=True)
class Traffic:
    """Bytes and keys that a replica has read and written since its last report to PD."""

    bytes_written: int = 0
    keys_written: int = 0
    bytes_read: int = 0
    keys_read: int = 0
    since_s: int = 0

    def add(self, bytes_written: int, keys_written: int, bytes_read: int, keys_read: int) -> None:
        """Add to the counts."""
        self.bytes_written += bytes_written
        self.keys_written += keys_written
        self.bytes_read += bytes_read
        self.keys_read += keys_read

    def take(self, now_s: int) -> Traffic:
        """Return the counts and start again from zero."""
        taken = replace(self)
        self.bytes_written = self.keys_written = self.bytes_read = self.keys_read = 0
        self.since_s = now_s
        return taken


@dataclass(slots=True)
class RegionStats:
    """Sizes are estimates. ``has_expiring`` may be True needlessly, but is never False wrongly."""

    size_bytes: int = 0
    keys: int = 0
    grown_bytes: int = 0
    """Bytes written since the last split check."""

    is_miscounted: bool = False
    """True once a range was deleted. The size is unknown until the rows are counted again."""

    deleted: int = 0
    """Single rows deleted since the last count, except locks. Samples leave an error, which shows when few are left."""

    next_count_ms: int = 0
    """Before this time, deletions do not cause the rows to be counted again."""

    is_left_to_leader: bool = False
    """This follower has found that many rows are left, and none was deleted since."""

    has_expiring: bool = False
    """Whether rows may expire. If False, the family ``expiry`` has no row in the region's range."""

    next_expiry_ms: int = 0
    """No row expires before this Unix time; 0: not known. It only lets sweeps come earlier (expiry/sweeps.py)."""

    is_damaged: bool = False
    """Some rows could not be read in the background."""

    unsampled: int = 0
    unsampled_bytes: int = 0
    """Puts and deletes, and their bytes, since writes/rows.py last looked up how much one of them replaces."""

    traffic: Traffic = field(default_factory=Traffic)

    # ------------------------------------------------ whole ranges

    def load(self, engine: Engine, region: Region) -> None:
        """Start from the rows that are on disk."""
        self.reset(*estimate_size(engine, region), has_expiring_rows(engine, region))

    def reset(self, size_bytes: int, keys: int, has_expiring: bool) -> None:
        """Start from rows that no split check has seen, such as those of a snapshot."""
        self.size_bytes = self.grown_bytes = size_bytes
        self.keys = keys
        self.has_expiring, self.next_expiry_ms = has_expiring, 0
        self.is_damaged = False
        self.deletions_counted()

    def shares(self, count: int, counted: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
        """(bytes, keys) of each result of a split: as a split check has ``counted``, plus an equal share of what was
        written since. Without a check each gets an equal share of the whole.
        """
        if len(counted) == count:
            grown_bytes = max(self.size_bytes - sum(size_bytes for size_bytes, _ in counted), 0)
            grown_keys = max(self.keys - sum(keys for _, keys in counted), 0)
            return [(size_bytes + grown_bytes // count, keys + grown_keys // count) for size_bytes, keys in counted]
        return [(self.size_bytes // count, self.keys // count)] * count

    def split_from(self, parent: RegionStats, share: tuple[int, int]) -> None:
        """Take one of the parent's ``shares``. The parent takes one itself."""
        self.size_bytes, self.keys = share
        self.has_expiring = parent.has_expiring
        self.is_damaged = parent.is_damaged
        self.is_miscounted, self.deleted = parent.is_miscounted, parent.deleted

    def merge(self, source: RegionStats) -> None:
        """Add the rows of a region that is merged into this one."""
        self.size_bytes += source.size_bytes
        self.grown_bytes += source.size_bytes
        self.keys += source.keys
        self.is_miscounted |= source.is_miscounted
        self.deleted += source.deleted
        self.has_expiring |= source.has_expiring
        self.note_expiry(source.next_expiry_ms)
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

    def count_expiry(self, size_bytes: int) -> None:
        """Count a new row of the family ``expiry``."""
        self.has_expiring = True
        self.size_bytes += size_bytes

    def note_expiry(self, expiry_ms: int) -> None:
        """Note when a row expires; 0: there are rows whose time is not known."""
        self.next_expiry_ms = min(self.next_expiry_ms, expiry_ms)

    def range_deleted(self) -> None:
        """Note that an unknown number of rows is gone."""
        self.is_miscounted = True
        self.is_left_to_leader = False

    def count_deletion(self) -> None:
        """Note that a row was deleted."""
        self.deleted += 1
        self.is_left_to_leader = False

    # ------------------------------------------------ checks and sweeps

    def allow_check(self, split_size_bytes: int) -> None:
        """Let the next split check come without further growth."""
        self.grown_bytes = split_size_bytes

    def check_begun(self) -> None:
        """Note that a split check will see all that was written so far."""
        self.grown_bytes = 0
        self.deletions_counted()

    def count_lost(self) -> None:
        """Note that the region changed during a check, so that its result is of no use."""
        self.is_miscounted = True

    def deletions_counted(self) -> None:
        """Note that a count will see all deletions so far."""
        self.is_miscounted, self.deleted = False, 0

    def wants_count(self, is_leader: bool) -> bool:
        """True after a range or a third of the rows was deleted. So counts read at most two rows for a deletion."""
        return (self.is_miscounted or 2 * self.deleted > self.keys) and (is_leader or not self.is_left_to_leader)

    def leave_count_to_leader(self) -> None:
        """Note that a follower has too many rows to count them."""
        self.is_left_to_leader = True

    def counted(self, size_bytes: int, keys: int) -> None:
        """Take the sizes from a split check or a new estimate."""
        self.size_bytes, self.keys = size_bytes, keys

    def pause_counts(self, now_ms: int, size_bytes: int, keys: int) -> None:
        """Note that a split check has read so much."""
        self.next_count_ms = now_ms + keys // KEYS_PER_PAUSE_MS + size_bytes // BYTES_PER_PAUSE_MS

    def rows_checked(self, is_damaged: bool) -> None:
        """Note whether all rows can be read."""
        self.is_damaged = is_damaged

    def sweep_begun(self) -> None:
        """Note that a sweep will see all rows that expire, and report their times by ``note_expiry``."""
        self.next_expiry_ms = _NEVER_MS

    def nothing_expires(self) -> None:
        """Note that the family ``expiry`` was found empty. Pre: the step's batch is written."""
        self.has_expiring = False


def estimate_size(engine: Engine, region: Region) -> tuple[int, int]:
    """Estimate the bytes and keys of a region that was loaded from disk."""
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
