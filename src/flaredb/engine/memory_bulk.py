"""Bulk loads and range readers of the engine in memory, made of batches and scans."""

from collections import deque
from collections.abc import Sequence
from itertools import islice
from math import inf

from flaredb.engine.base import ALL_CFS, CF_DEFAULT, Engine, Snapshot


class MemoryLoad:
    """A `BulkLoad` that writes and syncs one batch in each `finish`."""

    __slots__ = ("_engine", "_rows")

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._rows: deque[tuple[str, bytes, bytes]] = deque()

    def add(self, cf: str, rows: Sequence[tuple[bytes, bytes]]) -> None:
        if cf not in ALL_CFS:
            raise ValueError(f"unknown column family {cf!r}; there are {', '.join(ALL_CFS)}")
        self._rows.extend((cf, key, value) for key, value in rows)

    def prepare(self) -> None:
        """There is nothing to flush."""

    def finish(self, size_bytes: float = inf) -> bool:
        batch = self._engine.batch()
        while self._rows and size_bytes > 0:
            cf, key, value = self._rows.popleft()
            batch.put(cf, key, value)
            size_bytes -= len(key) + len(value)
        self._engine.write(batch)
        self._engine.sync()
        return not self._rows

    def abandon(self) -> None:
        self._rows.clear()


class MemoryRangeReader:
    """A `RangeReader` over a snapshot."""

    __slots__ = ("_rows", "_snapshot")

    def __init__(self, snapshot: Snapshot, start: bytes, end: bytes | None) -> None:
        self._snapshot = snapshot
        self._rows = {cf: snapshot.scan(cf, start, end) for cf in ALL_CFS}

    def take(self, cf: str, count: int) -> list[tuple[bytes, bytes]]:
        self._snapshot.multi_get(CF_DEFAULT, ())  # raises EngineClosed if the engine or this reader is closed
        if cf not in self._rows:
            raise ValueError(f"unknown column family {cf!r}; there are {', '.join(ALL_CFS)}")
        return list(islice(self._rows[cf], count))

    def close(self) -> None:
        self._snapshot.close()
