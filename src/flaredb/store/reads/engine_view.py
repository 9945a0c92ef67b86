"""The state of the engine that one long read sees."""

from collections.abc import Iterator, Sequence

from flaredb.engine.base import Engine, Reader, Snapshot
from flaredb.model.commands import DATA_CFS

DELETED_MAX = 16_384
"""How many deleted rows a scan may skip in a row, which takes one or two milliseconds."""


class EngineView:
    """The engine's state when a read began: the engine itself within that step, a snapshot afterwards."""

    __slots__ = ("_engine", "_snapshot", "deleted_max", "scanned_cf")

    def __init__(self, engine: Engine, deleted_max: int) -> None:
        self._engine = engine
        self._snapshot: Snapshot | None = None
        self.deleted_max = deleted_max
        self.scanned_cf = DATA_CFS[0]
        """The column family of the last scan, which may meet too many deleted rows."""

    @property
    def reader(self) -> Reader:
        """The engine or the snapshot to read from."""
        return self._snapshot or self._engine

    def get(self, cf: str, key: bytes) -> bytes | None:
        """As Reader.get."""
        return self.reader.get(cf, key)

    def multi_get(self, cf: str, keys: Sequence[bytes]) -> list[bytes | None]:
        """As Reader.multi_get."""
        return self.reader.multi_get(cf, keys)

    def scan(
        self,
        cf: str,
        start: bytes,
        end: bytes | None,
        *,
        reverse: bool = False,
        limit: int | None = None,
        keys_only: bool = False,
    ) -> Iterator[tuple[bytes, bytes]]:
        """As Reader.scan, with the limit for deleted rows."""
        self.scanned_cf = cf
        return self.reader.scan(
            cf, start, end, reverse=reverse, limit=limit, keys_only=keys_only, deleted_max=self.deleted_max
        )

    def keep(self) -> None:
        """Take a snapshot, so that the read can go on in later steps. Pre: nothing was written since it began."""
        self._snapshot = self._snapshot or self._engine.snapshot(DELETED_MAX)

    def close(self) -> None:
        """Release the snapshot."""
        if self._snapshot is not None:
            self._snapshot.close()
