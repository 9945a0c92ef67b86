"""Turns the engine's options into those of RocksDB. Those without a setter in rocksdict go through an options file."""

import os
import tempfile
from typing import Any

import rocksdict as rd

from flaredb.engine.base import ALL_CFS, CF_META, CF_RAFT
from flaredb.engine.rocks_load import LOADING_DIRECTORY
from flaredb.engine.rocks_options import RocksOptions
from flaredb.model.commands import DATA_CFS
from flaredb.model.limits import MIB

_LOG_OPTIONS = """\
[Version]
  rocksdb_version=9.8.4
  options_file_version=1.1
[DBOptions]
  track_and_verify_wals_in_manifest=true
  manual_wal_flush=true
  allow_fallocate=false
  avoid_unnecessary_blocking_io=true
  info_log_level=ERROR_LEVEL
"""
_FILE_BUFFER_BYTES_MAX = 16 * MIB
"""Most data of the log, or of a table file being made, that waits in memory to be written to the file: more than the
largest value, once as a log entry of a region and once as its row."""

_ARENA_BYTES = MIB // 8
"""Memtables take memory, and count for the reserve, in blocks of this size."""

_NO_BLOOM_CFS = frozenset((CF_RAFT, CF_META))  # read by scans and by keys that exist
_DENSE_DELETIONS = (1_000, 500, 0.0)
"""(rows, deletions, share): a table file is compacted soon if so many consecutive rows contain so many deletions."""


def library_options(tuning: RocksOptions, directory: str) -> tuple[Any, dict[str, Any]]:
    """The options of the database, and those of each column family. Errors: OSError."""
    database, families = _options_from_file(tuning, directory)
    return _database_options(database, tuning), _family_options(families, tuning)


def _options_from_file(tuning: RocksOptions, directory: str) -> tuple[Any, dict[str, Any]]:
    """Default options, except for the log and for the range deletions of a memtable.

    The MANIFEST lists all synced logs that are no longer written, with their sizes. Opening the database then fails if
    such a log is missing or shorter. Otherwise a log that was cut would look like an interrupted write, and would be
    replayed up to the cut. And a write only fills a buffer: `sync` writes it to the file. Files take no
    space in advance, so what the disk shows as free is true. The file LOG gets only errors, because reports of
    flushes and compactions would use up the ballast. Errors: OSError.
    """
    with tempfile.TemporaryDirectory(dir=os.path.join(directory, LOADING_DIRECTORY)) as home:
        with open(os.path.join(home, "OPTIONS-000001"), "w", encoding="ascii") as file:
            file.write(_LOG_OPTIONS)
            for cf in sorted(ALL_CFS, key=lambda name: name != "default"):  # RocksDB wants that one first
                count_max = tuning.memtable_ranges_max if cf in DATA_CFS else tuning.memtable_log_ranges_max
                file.write(f'[CFOptions "{cf}"]\n  memtable_max_range_deletions={count_max}\n')
        database, families = rd.Options.load_latest(home)
    return database, families


def _database_options(options: Any, tuning: RocksOptions) -> Any:
    _set_common(options, tuning)
    options.create_if_missing(True)
    options.create_missing_column_families(True)
    # The default mode silently ignores everything behind a damaged record in the middle of a log.
    options.set_wal_recovery_mode(rd.DBRecoveryMode.tolerate_corrupted_tail_records())
    options.set_paranoid_checks(not tuning.accepts_bad_tables)
    options.set_max_total_wal_size(tuning.wal_size_bytes_max)
    options.set_db_write_buffer_size(tuning.write_buffers_size_bytes)
    options.set_max_open_files(tuning.open_files_max)
    options.set_max_file_opening_threads(1)  # it opens 16 files at the start, and would make 15 threads for each family
    options.set_max_background_jobs(tuning.background_jobs_max)
    options.set_writable_file_max_buffer_size(_FILE_BUFFER_BYTES_MAX)
    options.set_bytes_per_sync(1024 * 1024)  # spread the writeback of table files
    options.set_keep_log_file_num(1)
    options.set_max_log_file_size(1024 * 1024)
    options.set_stats_dump_period_sec(0)
    options.set_stats_persist_period_sec(0)
    return options


def _family_options(families: dict[str, Any], tuning: RocksOptions) -> dict[str, Any]:
    cache = rd.Cache(tuning.block_cache_size_bytes)  # one for all families
    for cf, options in families.items():
        _set_common(options, tuning)
        options.set_block_based_table_factory(_table_options(tuning, cache, bloom=cf not in _NO_BLOOM_CFS))
        if cf != CF_RAFT:
            options.add_compact_on_deletion_collector_factory(*_DENSE_DELETIONS)
        if cf in DATA_CFS:
            options.set_memtable_prefix_bloom_ratio(tuning.memtable_filter_share)
            options.set_memtable_whole_key_filtering(True)
    return families


def _set_common(options: Any, tuning: RocksOptions) -> None:
    options.set_write_buffer_size(tuning.write_buffer_size_bytes)
    options.set_arena_block_size(
        min(tuning.write_buffer_size_bytes // 8, tuning.write_buffers_size_bytes // 16, _ARENA_BYTES)
    )
    options.set_disable_auto_compactions(tuning.is_compaction_paused)
    options.set_max_write_buffer_number(tuning.write_buffers_unflushed_max)
    options.set_level_compaction_dynamic_level_bytes(True)
    options.set_max_bytes_for_level_base(tuning.level1_size_bytes)
    options.set_target_file_size_base(tuning.sst_file_size_bytes)
    options.set_level_zero_file_num_compaction_trigger(tuning.level0_compaction_trigger_files)
    options.set_level_zero_slowdown_writes_trigger(tuning.level0_slowdown_files)
    options.set_level_zero_stop_writes_trigger(tuning.level0_stop_files)
    options.set_soft_pending_compaction_bytes_limit(tuning.pending_compaction_size_bytes_max)
    options.set_hard_pending_compaction_bytes_limit(tuning.pending_compaction_size_bytes_max)
    options.set_compression_type(getattr(rd.DBCompressionType, tuning.compression)())


def _table_options(tuning: RocksOptions, cache: Any, *, bloom: bool) -> Any:
    table = rd.BlockBasedOptions()
    table.set_block_cache(cache)
    table.set_cache_index_and_filter_blocks(True)
    table.set_pin_l0_filter_and_index_blocks_in_cache(True)
    table.set_block_size(tuning.block_size_bytes)
    table.set_format_version(5)
    # In parts: an index or filter that is larger than a shard of the cache would be read whole by every get.
    table.set_index_type(rd.BlockBasedIndexType.two_level_index_search())
    table.set_metadata_block_size(16 * 1024)
    table.set_index_block_restart_interval(16)  # long keys share their prefixes
    table.set_pin_top_level_index_and_filter(False)  # with very long keys, pinned blocks would exceed the cache
    if bloom:
        table.set_bloom_filter(tuning.bloom_bits_per_key, False)
        table.set_partition_filters(True)
    return table
