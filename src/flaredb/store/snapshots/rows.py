"""Writes the rows of a snapshot's file, a slice at a time, and may begin while the file still arrives (ADR 84)."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

from flaredb.engine.base import CF_RAFT, BulkLoad, WriteBatch
from flaredb.model.commands import DATA_CFS, EXPIRY
from flaredb.model.region import Region
from flaredb.store.replicas.peer import Install
from flaredb.store.writes.first_uses import FirstUses
from flaredb.wire.records import StateCorrupted
from flaredb.wire.snapshots import RECORD_ROWS, Rows, decode_chunk, is_row_of


class SnapshotRows:
    """The rows of one file on their way into the engine. They are counted in ``install``."""

    __slots__ = ("_chunks", "_first_uses", "_read_chunks", "_records", "install", "load", "region")

    def __init__(self, region: Region, install: Install, load: BulkLoad | None, first_uses: FirstUses) -> None:
        """``load`` takes the rows of a large snapshot. Without it they go into batches."""
        assert install.file is not None, "a replica without its file has no rows to write"
        self.install = install
        self.load = load
        self.region = region
        self._first_uses = first_uses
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
        if self.load is not None:
            self.load.abandon()

    def _take(self, chunk: bytes, batch: WriteBatch | None) -> int:
        """Returns the size of the chunk's rows."""
        self._read_chunks += 1
        cf, rows = decode_chunk(chunk)
        # The receiver has checked their order, so the first and the last stand for all.
        if not all(is_row_of(self.region, cf, key) for key, _ in (*rows[:1], *rows[-1:])):
            raise StateCorrupted(f"the snapshot of region {self.region.id} holds rows outside of its range")
        size_bytes = sum(map(len, chain.from_iterable(rows)))
        self._first_uses.check_rows(cf, rows)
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
        return size_bytes
