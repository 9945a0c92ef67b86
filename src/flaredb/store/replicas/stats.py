"""What a replica knows of its rows without reading them: their size, their traffic, and whether some expire."""

from dataclasses import field, replace

from flaredb.engine.base import CF_EXPIRY, BadBlock, Engine, WriteBatch
from flaredb.model.cluster import KeySample
from flaredb.model.commands import DATA_CFS
from flaredb.model.region import Region
from flaredb.store.expiry.rows import has_expiring_rows
from flaredb.store.replicas.byte_sample import ByteSample, SampleLimits
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.states import StoredSize

SAMPLED_ROWS = 16

READING_PAUSE_MS = 60_000
"""The wait after a region could not be read, and between two readings that its accuracy does not need."""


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

    def move_reads(self, other: Traffic, bytes_read: int, keys_read: int) -> None:
        """Count these for another region instead."""
        self.add(0, 0, -bytes_read, -keys_read)
        other.add(0, 0, bytes_read, keys_read)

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

    sample: ByteSample = field(default_factory=ByteSample)
    grown_bytes: int = 0
    """Bytes written since the last split check."""

    next_reading_ms: int = 0
    has_failed_reading: bool = False

    has_expiring: bool = False
    """Whether rows may expire. If False, the family ``expiry`` has no row in the region's range."""

    is_damaged: bool = False
    """Some rows could not be read in the background."""

    is_tracked: bool = True
    """The store's index leads to all of its garbage that is not about to be collected (txn/garbage.py)."""

    traffic: Traffic = field(default_factory=Traffic)

    @property
    def size_bytes(self) -> int:
        """The bytes of all keys and values."""
        return self.sample.size_bytes

    @property
    def keys(self) -> int:
        """The number of rows."""
        return self.sample.keys

    # ------------------------------------------------ whole ranges

    def load(self, engine: Engine, region: Region, size: StoredSize | None, sample: ByteSample | None) -> None:
        """Start from what is on disk."""
        if sample is None:
            sample = ByteSample()
            sample.reopen()
        try:
            sample.assume(*(size[:2] if size else estimate_size(engine, region)))
            self.reset(sample, has_expiring_rows(engine, region))
        except BadBlock:
            sample.reopen()  # the reading meets it again, and reports it
            self.reset(sample, has_expiring=True)

    def reset(self, sample: ByteSample, has_expiring: bool) -> None:
        """Start from rows that no split check has seen, such as those of a snapshot."""
        self.sample = sample
        self.grown_bytes = sample.size_bytes
        self.next_reading_ms = 0
        self.has_expiring = has_expiring
        self.is_damaged = self.is_tracked = False

    def inherit(self, parent: RegionStats, sample: ByteSample) -> None:
        """Take those of the parent's rows that the sample stands for. In a split the parent does so itself."""
        flags = parent.is_damaged, parent.is_tracked
        self.reset(sample, parent.has_expiring)
        self.is_damaged, self.is_tracked = flags

    def merge(self, source: RegionStats, batch: WriteBatch) -> None:
        """Add the rows of a region that is merged into this one."""
        self.sample.merge(source.sample, batch)
        self.grown_bytes += source.size_bytes
        self.has_expiring |= source.has_expiring
        self.is_damaged |= source.is_damaged
        self.is_tracked &= source.is_tracked

    # ------------------------------------------------ writes

    def count_puts(self, puts: int, size_bytes: int) -> None:
        """Count puts as traffic and as growth."""
        traffic = self.traffic
        traffic.keys_written += puts
        traffic.bytes_written += size_bytes
        self.grown_bytes += size_bytes

    def note_expiry(self) -> None:
        """Note a row of the family ``expiry``."""
        self.has_expiring = True

    # ------------------------------------------------ checks and sweeps

    def allow_check(self, split_size_bytes: int) -> None:
        """Let the next split check come without further growth."""
        self.grown_bytes = split_size_bytes

    def check_begun(self) -> None:
        """Note that a split check will see all that was written so far."""
        self.grown_bytes = 0

    def wants_reading(self, limits: SampleLimits, now_ms: int) -> bool:
        """True if the rows should be read: for a better sample, or to replace an inherited one."""
        is_paused = self.has_failed_reading and now_ms < self.next_reading_ms
        return (self.sample.cursor is not None and not is_paused) or self.doubts_size(limits, now_ms)

    def doubts_size(self, limits: SampleLimits, now_ms: int) -> bool:
        """True if the rows should be read for a better sample."""
        if now_ms < self.next_reading_ms:
            return not self.has_failed_reading and not self.sample.is_accurate(limits)
        return not self.sample.is_accurate(limits) or self.sample.is_sparse()

    def pause_reading(self, now_ms: int, has_failed: bool) -> None:
        """Note the end of such a reading."""
        self.next_reading_ms, self.has_failed_reading = now_ms + READING_PAUSE_MS, has_failed

    def rows_checked(self, is_damaged: bool) -> None:
        """Note whether all rows can be read."""
        self.is_damaged = is_damaged

    def set_tracked(self, is_tracked: bool) -> None:
        """Note whether the index leads to all garbage."""
        self.is_tracked = is_tracked

    def nothing_expires(self) -> None:
        """Note that the family ``expiry`` was found empty. Pre: the step's batch is written."""
        self.has_expiring = False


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
