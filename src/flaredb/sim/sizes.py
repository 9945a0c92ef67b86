"""The sizes of slices and pages, which a seed draws. With the real ones, the few keys of a run fit into one of each."""

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from random import Random

from flaredb.client.core import scans
from flaredb.client.core.txn.resolving import old_locks
from flaredb.client.core.txn.state import own_rows
from flaredb.client.tables import aio_loading, aio_updates
from flaredb.store.expiry import sweeps
from flaredb.store.index import change_index, cleanup
from flaredb.store.replicas import byte_sample, resampling
from flaredb.store.snapshots import outgoing
from flaredb.store.txn import copied_rows, deciding
from flaredb.store.txn import garbage as collection
from flaredb.store.watches import feeds
from flaredb.store.writes import rows
from flaredb.txn import feed, garbage, lookup_reads, range_garbage, ranges, reads

SIZES: dict[str, tuple[object, str]] = {
    "backfill_rows": (change_index, "BACKFILL_ROWS"),
    "cleanup_rows": (cleanup, "SLICE_ROWS"),
    "listed_rows": (rows, "LISTED_ROWS_MAX"),
    "sweep_rows": (sweeps, "SLICE_ROWS"),
    "gc_index_rows": (collection, "INDEX_ROWS"),
    "gc_command_keys": (collection, "COMMAND_KEYS"),
    "gc_batch_keys": (collection, "BATCH_KEYS"),
    "gc_key_rows": (garbage, "KEY_ROWS_MAX"),
    "gc_near_rows": (garbage, "NEAR_ROWS"),
    "gc_history_rows": (ranges, "HISTORY_ROWS_MAX"),
    "gc_range_rows": (range_garbage, "ROWS_MAX"),
    "walk_keys": (ranges, "KEYS_MAX"),
    "walk_rows": (ranges, "READ_ROWS_MAX"),
    "decided_keys": (deciding, "KEYS_PER_STEP"),
    "feed_slice_rows": (feeds, "SLICE_ROWS"),
    "feed_page_rows": (feed, "PAGE_ROWS"),
    "feed_narrow_rows": (feed, "NARROW_ROWS"),
    "feed_fill_entries": (feed, "FILL_ENTRIES"),
    "read_rows": (reads, "CHUNK_ROWS"),
    "list_rows": (lookup_reads, "STEP_ROWS"),
    "list_ranges": (lookup_reads, "STEP_RANGES"),
    "read_keys": (reads, "CHUNK_KEYS"),
    "split_check_rows": (resampling, "SLICE_ROWS"),
    "sample_rows": (byte_sample, "ENOUGH_ROWS"),
    "snapshot_page_rows": (outgoing, "PAGE_ROWS_MAX"),
    "backup_page_rows": (copied_rows, "PAGE_ROWS"),
    "first_page_rows": (scans, "FIRST_PAGE_ROWS"),
    "own_row_keys": (own_rows, "CHUNK_KEYS"),
    "page_locks": (old_locks, "PAGE_LOCKS"),
    "load_rows": (aio_loading, "BATCH_ROWS"),
    "update_rows": (aio_updates, "BATCH_ROWS"),
}
"""By the name of the option: a module and its constant."""


def draw_sizes(seed: int) -> dict[str, int]:
    """Make none, some or most of them small. Each has its own random stream, so a new one changes no other."""
    share = Random(f"{seed}/sizes").choice((0.0, 0.3, 0.8))
    streams = {name: Random(f"{seed}/sizes/{name}") for name in SIZES}
    return {name: rng.choice((2, 3, 7)) if rng.random() < share else 0 for name, rng in streams.items()}


@contextmanager
def resized(sizes: Mapping[str, int]) -> Iterator[None]:
    """Set the sizes that are above 0, for all cores of this process."""
    with ExitStack() as undo:
        for name, size in sizes.items():
            if size > 0:
                undo.callback(setattr, *SIZES[name], getattr(*SIZES[name]))
                setattr(*SIZES[name], size)
        yield
