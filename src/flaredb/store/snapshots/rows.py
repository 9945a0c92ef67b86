"""Writes the rows of a snapshot's file, a slice at a time, and may begin while the file still arrives.

See docs/design/regions.md#snapshots.
"""

from collections.abc import Iterator
from itertools import chain
from typing import NamedTuple

from flaredb.engine.base import CF_RAFT, BulkLoad, WriteBatch
from flaredb.model.commands import DATA_CFS, EXPIRY
from flaredb.model.region import Region
from flaredb.store.index.change_index import ChangeIndex
from flaredb.store.index.copies import IndexedCopy
from flaredb.store.replicas.byte_sample import ByteSample, SampleLimits
from flaredb.store.replicas.peer import Install
from flaredb.store.writes.first_uses import FirstUses
from flaredb.wire.snapshots import RECORD_ROWS, Rows, RowsCheck, decode_chunk


class RowsParts(NamedTuple):
    """The parts of a store that take note of a snapshot's rows."""

    first_uses: FirstUses
    changes: ChangeIndex
    sample_limits: SampleLimits


class SnapshotRows:
    """The rows of one file on their way into the engine. Each chunk is decoded once: to be checked, sampled, indexed
    and written."""

    __slots__ = (
        "_check",
        "_chunks",
        "_parts",
        "_read_chunks",
        "_records",
        "copy",
        "install",
        "load",
        "region",
        "sample",
    )

    def __init__(self, region: Region, install: Install, load: BulkLoad | None, parts: RowsParts) -> None:
        """``load`` takes the rows of a large snapshot. Without it they go into batches."""
        assert install.file is not None, "a replica without its file has no rows to write"
        self.install = install
        self.load = load
        self.region = region
        self.sample = ByteSample()
        self.copy = IndexedCopy(parts.changes, region)
        self._check = RowsCheck(region)
        self._parts = parts
        self._chunks: Iterator[bytes] = install.file.chunks()
        self._read_chunks = 0
        self._records: Rows = []
        """Rows of the store's own column family that wait for a batch."""

    def write_slice(self, size_bytes: int, batch: WriteBatch) -> bool:
        """Write about so many bytes of rows. True at the end of the file. Errors: StateCorrupted."""
        while True:
            for key, value in self._records:
                batch.put(CF_RAFT, key, value)
            self._records = []
            if size_bytes <= 0:
                return False
            chunk = next(self._chunks, None)
            if chunk is None:
                return True
            size_bytes -= self._take(chunk, batch)

    def can_load(self, chunks: int) -> bool:
        """True if some of the file's first ``chunks`` are left, and need no batch."""
        return self._read_chunks < chunks and not self._records

    def load_slice(self, size_bytes: int, chunks: int) -> None:
        """Add about so many bytes of the file's first ``chunks`` to the load, where nobody sees them yet.

        Errors: StateCorrupted.
        """
        while size_bytes > 0 and self.can_load(chunks):
            size_bytes -= self._take(next(self._chunks, b""), None)

    def abandon(self) -> None:
        """Close the file, and drop the rows that the engine has not taken in."""
        self._chunks = iter(())
        self.copy.abandon()
        if self.load is not None:
            self.load.abandon()

    def _take(self, chunk: bytes, batch: WriteBatch | None) -> int:
        """Returns the size of the chunk's rows."""
        self._read_chunks += 1
        cf, rows = decode_chunk(chunk)
        self._check.add(cf, rows)
        size_bytes = sum(map(len, chain.from_iterable(rows)))
        self._parts.first_uses.check_rows(cf, rows)
        if cf in RECORD_ROWS:
            self._records = rows
            return size_bytes
        if self.load is not None:
            self.load.add(DATA_CFS[cf], rows)
        else:
            assert batch is not None, "only a load takes rows early"
            for key, value in rows:
                batch.put(DATA_CFS[cf], key, value)
        self.install.has_expiring |= cf == EXPIRY
        self.install.size_bytes += size_bytes
        if cf != EXPIRY:
            self.install.keys += len(rows)
        self.sample.add_read(cf, rows, None)
        self.sample.trim(self._parts.sample_limits, None)
        self.copy.add(cf, rows)
        return size_bytes
