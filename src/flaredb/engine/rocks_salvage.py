"""Reads all that is readable in a RocksDB directory, and notes the gaps (docs/design/disks.md#salvage).

An iterator fails at a bad block of any file. The keys of that block are then read from a database that lacks the file,
so rows in a gap may be missing, outdated, or deleted ones. All other rows are exact.
"""

import contextlib
import tempfile
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache, partial
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import rocksdict as rd

from flaredb.engine.base import ALL_CFS, EngineError
from flaredb.engine.rocks_copy import WorkingCopy, at_rest
from flaredb.engine.rocks_errors import is_lack_of_resources, raise_open_error
from flaredb.engine.rocks_tables import Table, tables_of

_DATABASES_MAX = 8
_SEARCHED_BYTES = 32
"""The end of a gap is searched among keys that are so much longer than those around it."""

_Without = frozenset[Table]


class Gap(NamedTuple):
    """Keys [start, end) that were asked for, and that a file could not tell about."""

    cf: str
    start: bytes
    end: bytes
    file: str


@contextlib.contextmanager
def open_salvage(directory: Path, scratch: Path | None = None) -> Iterator[SalvageReader]:
    """Read a directory without changing it. Temporary files go to ``scratch``. Errors: EngineError, OSError."""
    with at_rest(directory), tempfile.TemporaryDirectory(dir=scratch) as home:
        try:
            reader = SalvageReader(WorkingCopy(directory, Path(home)), str(directory))
        except Exception as error:
            raise_open_error(str(directory), error)
        with contextlib.closing(reader):
            yield reader


class SalvageReader:
    """The reads of an engine. A gap is in ``gaps`` before any row of it is returned."""

    def __init__(self, copy: WorkingCopy, path: str) -> None:
        self.path = path
        self.damage = copy.damage
        self.gaps: list[Gap] = []
        self._is_rebuilt = copy.is_rebuilt

        @lru_cache(_DATABASES_MAX)
        def families(without: _Without) -> dict[str, Any]:
            database = copy.open_without(without)
            return {cf: database.get_column_family(cf) for cf in ALL_CFS}

        self._families = families
        self._tables = {cf: tables_of(cf, family) for cf, family in families(frozenset()).items()}

    def close(self) -> None:
        """Release the files."""
        self._families.cache_clear()

    def get(self, cf: str, key: bytes) -> bytes | None:
        """See Reader."""
        if self._is_rebuilt:
            return dict(self.scan(cf, key, key + b"\0")).get(key)
        without: _Without = frozenset()
        while True:
            try:
                return self._families(without)[cf].get(key)  # type: ignore[no-any-return]
            except Exception as error:
                table = self._damaged_table(cf, str(error), without)
            self._note(table, key, key + b"\0")
            without |= {table}

    def multi_get(self, cf: str, keys: Sequence[bytes]) -> list[bytes | None]:
        """See Reader."""
        return [self.get(cf, key) for key in keys]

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
        """See Reader. A reverse scan holds its whole range in memory."""
        if end is None:
            end = max((table.last_key + b"\0" for table in self._tables[cf]), default=b"")
        rows = ((key, b"" if keys_only else value) for key, value in self._rows(cf, start, end, frozenset()))
        return islice(reversed(list(rows)) if reverse else rows, limit)

    def _rows(self, cf: str, start: bytes, end: bytes, without: _Without) -> Iterator[tuple[bytes, bytes]]:
        bounds = rd.ReadOptions()
        bounds.set_iterate_upper_bound(end)
        while start < end:
            family = self._families(without)[cf]
            iterator = family.iter(bounds)
            if error := _seek(iterator, start):
                table = self._damaged_table(cf, error, without)
                behind = _behind(partial(family.iter, bounds), error, start, end, table)
                self._note(table, start, behind)
                yield from self._rows(cf, start, behind, without | {table})
                start = behind
                continue
            while iterator.valid():
                key = iterator.key()
                yield key, iterator.value()
                start = key + b"\0"
                iterator.next()
            if not _error_of(iterator):
                return

    def _note(self, table: Table, start: bytes, end: bytes) -> None:
        start, end = max(start, table.first_key), min(end, table.last_key + b"\0")
        if start < end:
            self.gaps.append(Gap(table.cf, start, end, Path(table.name).name))

    def _damaged_table(self, cf: str, error: str, without: _Without) -> Table:
        """The file that an error names, or else one that cannot be opened. Errors: EngineError if it is no damage."""
        if not is_lack_of_resources(error):
            tables = [table for table in self._tables[cf] if table not in without]
            for table in tables:
                if table.name in error:
                    return table
            for table in tables:
                if _seek(self._families(frozenset(self._tables[cf]) - {table})[cf].iter(), table.first_key):
                    return table
        raise EngineError(f"{self.path}: read failed: {error}")


def _behind(new_iterator: Callable[[], Any], error: str, start: bytes, end: bytes, table: Table) -> bytes:
    """The end of the keys from ``start`` on at which a seek fails with this error, which names the block.

    An iterator that has failed repeats its error, so each seek needs a new one.
    """
    width = max(map(len, (start, end, table.first_key, table.last_key))) + _SEARCHED_BYTES
    low, high = (int.from_bytes(key.ljust(width, b"\0")) for key in (start, end))
    while high - low > 1:
        middle = (low + high) // 2
        low, high = (middle, high) if _seek(new_iterator(), middle.to_bytes(width)) == error else (low, middle)
    behind = min(high.to_bytes(width), end)
    if _seek(iterator := new_iterator(), behind):
        return behind
    return iterator.key() if iterator.valid() else end  # a real key reads better in a report


def _seek(iterator: Any, key: bytes) -> str:
    iterator.seek(key)
    return _error_of(iterator)


def _error_of(iterator: Any) -> str:
    try:
        iterator.status()
    except Exception as error:
        return str(error)
    return ""
