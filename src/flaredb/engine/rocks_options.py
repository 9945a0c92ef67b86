"""Options of the RocksDB engine, with units in their names. They do not import the library."""

from dataclasses import replace

from flaredb.support.lazy_dataclasses import dataclass

_MIB = 1024 * 1024
_KEPT_BYTES_MIN = 32 * _MIB
_KEPT_ONE_IN = 20


@dataclass(frozen=True, slots=True)
class RocksOptions:
    """Options of one engine. The defaults suit several stores on one small machine.

    An engine uses at most block_cache_size_bytes + write_buffers_size_bytes of memory, plus the memtables that are
    being flushed (at worst another write_buffers_size_bytes). The block cache includes index blocks.
    """

    block_cache_size_bytes: int = 64 * _MIB
    write_buffers_size_bytes: int = 64 * _MIB
    """All memtables of all column families together. When they reach it, the largest is flushed."""

    write_buffer_size_bytes: int = 32 * _MIB
    """One memtable of one column family."""

    first_write_buffers_size_bytes: int = 64 * _MIB
    """If write_buffers_size_bytes is larger, memtables begin at this size and grow with the data
    (rocks_memtables.py)."""

    wal_size_bytes_max: int = 256 * _MIB
    """Beyond it the column families with data in the oldest log are flushed. This bounds the replay at a start."""

    open_files_max: int = 512
    background_jobs_max: int = 2
    level1_size_bytes: int = 64 * _MIB
    sst_file_size_bytes: int = 16 * _MIB
    level0_compaction_trigger_files: int = 4

    level0_slowdown_files: int = 1_000
    """Where RocksDB slows down writes. High on purpose, because that stops the whole process instead of one request.
    The store's flow control refuses requests long before."""

    level0_stop_files: int = 2_000
    pending_compaction_size_bytes_max: int = 1 << 50
    """RocksDB's soft and hard limit, high for the same reason."""

    write_buffers_unflushed_max: int = 16
    """Memtables of one column family, filling or waiting for their flush, before RocksDB stops writes."""

    memtable_ranges_max: int = 256
    """Range deletions after which a memtable of users' data is flushed, also while the log is replayed. The first read
    after each one cuts them all into pieces anew: n * n / 2 if they overlap, as the trims of a log do."""

    memtable_log_ranges_max: int = 1_024
    """The same for the store's own column families, whose ranges seldom overlap."""

    block_size_bytes: int = 16 * 1024
    """What a get reads and decompresses if it misses the cache. Smaller blocks need larger indexes in the cache."""

    memtable_filter_share: float = 0.0
    """Size of a memtable's Bloom filter, as a share of its own. It saves most gets the search of a large memtable."""

    bloom_bits_per_key: int = 10
    compression: str = "lz4"
    """`lz4`, `zstd`, `snappy` or `none`."""

    mark_every_s: float = 1.0
    """How often the mark of what is synced is sent to the disk (rocks_mark.py)."""

    is_compaction_paused: bool = False
    """RocksDB begins no compactions at first (rocks_space.py)."""

    accepts_bad_tables: bool = False
    """Open even if the index or footer of a table file is damaged. All reads that need the file fail."""

    @classmethod
    def with_memory(cls, cache_bytes: int, buffers_bytes: int) -> RocksOptions:
        """Options for a block cache and memtables of these sizes; 0: the default."""
        small = cls()
        buffers_bytes = buffers_bytes or small.write_buffers_size_bytes
        grows = buffers_bytes > small.write_buffers_size_bytes
        return cls(
            block_cache_size_bytes=cache_bytes or small.block_cache_size_bytes,
            write_buffers_size_bytes=buffers_bytes,
            write_buffer_size_bytes=buffers_bytes if grows else min(buffers_bytes, small.write_buffer_size_bytes),
            block_size_bytes=4 * 1024 if cache_bytes >= 256 * _MIB else small.block_size_bytes,
            memtable_filter_share=0.004 if grows else 0.0,
            wal_size_bytes_max=max(buffers_bytes, small.wal_size_bytes_max),
            level1_size_bytes=max(buffers_bytes, small.level1_size_bytes),
        )

    def kept_bytes(self, capacity_bytes: int, table_bytes: int) -> int:
        """The part of the reserve that is for compactions, which never need more than there are table files."""
        least_bytes = min(_KEPT_BYTES_MIN, capacity_bytes // 4)
        needed_bytes = max(4 * self.write_buffers_size_bytes, 32 * self.sst_file_size_bytes)
        return max(min(capacity_bytes // _KEPT_ONE_IN, needed_bytes, table_bytes * 4 // 3), least_bytes)

    def for_disk(self, capacity_bytes: int) -> RocksOptions:
        """These options with smaller files, if the reserve of such a disk is too small for their compactions."""
        kept_bytes = max(capacity_bytes // _KEPT_ONE_IN, min(_KEPT_BYTES_MIN, capacity_bytes // 4), 4 * _MIB)
        if not capacity_bytes:
            return self
        return replace(
            self,
            write_buffers_size_bytes=min(self.write_buffers_size_bytes, kept_bytes // 4),
            write_buffer_size_bytes=min(self.write_buffer_size_bytes, kept_bytes // 4),
            wal_size_bytes_max=min(self.wal_size_bytes_max, kept_bytes),
            level1_size_bytes=min(self.level1_size_bytes, kept_bytes // 4),
            sst_file_size_bytes=min(self.sst_file_size_bytes, kept_bytes // 32),
        )

    def validate(self) -> None:
        """Check the relations between fields. Errors: ValueError that names the fields."""
        if self.write_buffer_size_bytes > self.write_buffers_size_bytes:
            raise ValueError("write_buffer_size_bytes must not exceed write_buffers_size_bytes")
        if not self.level0_compaction_trigger_files < self.level0_slowdown_files <= self.level0_stop_files:
            raise ValueError(
                "level0 files must satisfy compaction_trigger < slowdown <= stop, got "
                f"{self.level0_compaction_trigger_files}, {self.level0_slowdown_files}, {self.level0_stop_files}"
            )
        if self.compression not in ("lz4", "zstd", "snappy", "none"):
            raise ValueError(f"compression must be lz4, zstd, snappy or none, not {self.compression!r}")
        if self.background_jobs_max < 2:
            raise ValueError("background_jobs_max must be at least 2: one flush beside one compaction")
