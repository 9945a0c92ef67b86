"""Regions of a backup as sections (outcomes.py), whose rows are read when they are asked for."""

import tempfile
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

from flaredb.backup.manifest import RegionBackup, read_chunk
from flaredb.backup.outcomes import Row, Section
from flaredb.backup.storage import Storage, StorageError
from flaredb.model.commands import DATA_CFS, TXN_CFS, TXN_LATEST
from flaredb.model.keys import rows_range
from flaredb.model.limits import MIB
from flaredb.model.region import Region
from flaredb.wire.backup_stream import RowsChunk
from flaredb.wire.snapshots import decode_chunk

SPOOL_MEMORY_BYTES = 16 * MIB


def stored_sections(storage: Storage, regions: Iterable[RegionBackup], start: bytes) -> list[Section]:
    """Regions of a backup that begins at the user's key ``start``. Errors of reading: BackupDamaged, StorageError."""

    def rows(region: RegionBackup, cf: int) -> Iterator[Row]:
        for chunk in region.chunks:
            if chunk.family == DATA_CFS[cf]:
                yield from read_chunk(storage, chunk)

    first = rows_range(TXN_LATEST, start, b"")[0]
    return [
        Section(max(first, bytes.fromhex(region.start_key)), bytes.fromhex(region.end_key), partial(rows, region))
        for region in regions
    ]


class Spool(ExitStack):
    """Transactional rows of whole regions, in a temporary file: a store's view of a region can be read only once."""

    def __init__(self) -> None:
        super().__init__()
        self._file = self.enter_context(tempfile.SpooledTemporaryFile(SPOOL_MEMORY_BYTES))  # noqa: SIM115
        self._chunks: dict[tuple[int, int], list[tuple[int, int]]] = {}
        """Offsets and sizes by region and column family."""

    def add(self, region: Region, chunk: RowsChunk) -> None:
        """Keep a chunk if it is transactional. Errors: StorageError."""
        if chunk.cf in TXN_CFS:
            with temporary_file_errors():
                place = self._file.seek(0, 2), self._file.write(chunk.data)
            self._chunks.setdefault((region.id, chunk.cf), []).append(place)

    def section(self, region: Region) -> Section:
        """Pre: all chunks of the region were added."""

        def rows(cf: int) -> Iterator[Row]:
            for offset, size in self._chunks.get((region.id, cf), ()):
                with temporary_file_errors():
                    self._file.seek(offset)
                    data = self._file.read(size)
                yield from decode_chunk(data)[1]

        return Section(region.start_key, region.end_key, rows)


@contextmanager
def temporary_file_errors() -> Iterator[None]:
    """Turn OSError into StorageError."""
    try:
        yield
    except OSError as error:
        raise StorageError(f"cannot use a temporary file (TMPDIR sets the directory): {error}") from error
