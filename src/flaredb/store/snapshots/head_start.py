"""Turns a large snapshot into table files while it still arrives, so that its installation has little left to do.

Nothing here changes a region's rows; those of the index are only hints. Only the installation of this very file takes
the table files in, after its first batch, and it reads the file to its end. So a head start can be dropped at any time,
and a crash forgets it.
"""

from flaredb.engine.base import Engine
from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.store.config import StoreConfig
from flaredb.store.messages import ReceivedSnapshot, SnapshotArriving
from flaredb.store.replicas.peer import Install
from flaredb.store.replicas.region_map import RegionMap
from flaredb.store.snapshots.rows import RowsParts, SnapshotRows
from flaredb.wire.records import StateCorrupted
from flaredb.wire.states import decode_region

BUFFERED_BYTES_MAX = 16 << 20
"""What the engine may write of a snapshot at once."""


class HeadStart:
    """The head start of one arriving snapshot at a time. ``file`` is None if there is none."""

    __slots__ = ("_chunks", "_config", "_engine", "_is_over", "_parts", "_rows", "file")

    def __init__(self, config: StoreConfig, engine: Engine, parts: RowsParts) -> None:
        self._config = config
        self._engine = engine
        self._parts = parts
        self.file: ReceivedSnapshot | None = None
        self._rows: SnapshotRows | None = None
        """None also if the file could not be read."""
        self._chunks = 0
        """How many chunks of the file may be read."""
        self._is_over = False

    def written_bytes(self, region_id: RegionId) -> int:
        """How much of this region's snapshot is in table files."""
        return self._rows.install.size_bytes if self._rows is not None and self._rows.region.id == region_id else 0

    def note(self, news: SnapshotArriving, regions: RegionMap) -> None:
        """Take the progress of a transfer."""
        if not news.chunks:
            self._is_over |= news.file is self.file
            return
        if news.size_bytes < self._config.bulk_load_bytes_min:
            return
        if self.file is None:
            assert news.envelope.message.snapshot is not None, "a message without one is refused"
            region = decode_region(news.envelope.message.snapshot.data)
            self.file = news.file
            self._rows = SnapshotRows(region, Install(news.file), self._engine.bulk_load(), self._parts)
            for other in regions.overlapping(region.start_key, region.end_key):
                self.yield_index(other)
        if self.file is news.file:
            self._chunks = news.chunks

    def yield_index(self, region: Region) -> None:
        """Leave the index to a replica that has some of the same keys: each could undo the other's rows."""
        if self._rows is not None and self._rows.region.overlaps(region):
            self._rows.copy.abandon()

    def has_work(self) -> bool:
        """True if ``run_slice`` could go on."""
        return self._rows is not None and self._rows.can_load(self._chunks)

    def run_slice(self, is_disk_full: bool) -> None:
        """Write one slice, if there is one and the disk has room."""
        if self._rows is None or not self.has_work():
            return
        if is_disk_full or not self._engine.make_room(BUFFERED_BYTES_MAX):
            self._chunks = 0  # until more arrives
            return
        try:
            self._rows.load_slice(self._config.install_slice_bytes, self._chunks)
        except StateCorrupted:  # the file was renamed or deleted before it was opened, or its installation will tell
            self._rows.abandon()
            self._rows = None

    def take(self, file: ReceivedSnapshot) -> SnapshotRows | None:
        """Hand over the rows if they are those of this file, which is now complete."""
        if file is not self.file:
            return None
        rows, self._rows = self._rows, None
        self.drop()
        return rows

    def drop_if_over(self) -> None:
        """Drop the rows of a transfer that has ended. Pre: the step has begun the installations that it accepted."""
        if self._is_over:
            self.drop()

    def drop(self) -> None:
        """Delete the table files, and make way for another snapshot."""
        if self._rows is not None:
            self._rows.abandon()
        self.file = self._rows = None
        self._chunks, self._is_over = 0, False
