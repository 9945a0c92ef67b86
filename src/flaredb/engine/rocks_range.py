"""Range readers of the RocksDB engine."""

from collections.abc import Callable
from itertools import islice
from typing import Any

from flaredb.engine.base import ALL_CFS, EngineClosed
from flaredb.engine.rocks_errors import raise_read_error


class RocksRangeReader:
    """A `RangeReader` on the library's own row iterators, which cost half as much per row as raw iterators.

    They end silently at a corrupt block, and at too many consecutive deleted rows. So a raw iterator of the same state
    checks whether the range is really over, and reads the rest if not.
    """

    __slots__ = ("__weakref__", "_check_engine", "_next_keys", "_options", "_raw", "_rows", "path")

    def __init__(
        self,
        path: str,
        check_engine: Callable[[], Any],
        start: bytes,
        rows: dict[str, Any],
        raw: dict[str, Any],
        options: tuple[Any, ...],
    ) -> None:
        """``options`` contain the upper bound of the iterators, which do not keep them alive themselves."""
        self.path = path
        self._check_engine: Callable[[], Any] | None = check_engine
        self._next_keys = dict.fromkeys(rows, start)
        self._options: tuple[Any, ...] = options
        self._rows = rows
        self._raw = raw

    def take(self, cf: str, count: int) -> list[tuple[bytes, bytes]]:
        if self._check_engine is None:
            raise EngineClosed(f"{self.path}: the reader is closed")
        self._check_engine()
        if cf not in self._rows:
            raise ValueError(f"unknown column family {cf!r}; there are {', '.join(ALL_CFS)}")
        rows = list(islice(self._rows[cf], count))
        if rows:
            self._next_keys[cf] = rows[-1][0] + b"\0"
        if len(rows) < count:
            rows += self._take_raw(cf, count - len(rows))
        return rows

    def _take_raw(self, cf: str, count: int) -> list[tuple[bytes, bytes]]:
        """The next rows, if there are any. Errors: EngineCorrupted if they cannot be read."""
        raw = self._raw[cf]
        rows: list[tuple[bytes, bytes]] = []
        try:
            raw.seek(self._next_keys[cf])
            while len(rows) < count and raw.valid():
                rows.append((raw.key(), raw.value()))
                raw.next()
            if len(rows) < count:
                raw.status()
        except Exception as error:
            raise_read_error(self.path, error)
        if rows:
            self._next_keys[cf] = rows[-1][0] + b"\0"
        return rows

    def close(self) -> None:
        """Release the iterators first, then the options with their bound."""
        self._check_engine = None
        self._rows = {}
        self._raw = {}
        self._options = ()
