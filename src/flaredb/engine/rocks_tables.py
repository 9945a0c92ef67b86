"""The table files of the RocksDB engine, and how much of one is still alive.

RocksDB frees the space of deleted rows only when a compaction happens to meet them, and nothing says which files these
are. So files are examined from outside, by reads. That needs no record of deletions: it finds them whatever made them,
also after a restart.
"""

from collections.abc import Generator
from itertools import accumulate, pairwise
from typing import Any

from flaredb.engine.base import RangeReader, Reader, ScanPlace, TooManyDeleted
from flaredb.engine.rocks_size import file_numbers
from flaredb.support.lazy_dataclasses import dataclass

ALIVE_SHARE_MIN = 2 / 3
"""A file of which less is alive is worth a compaction."""

_LEVEL0_FILES_FEW = 8
_SIDE_BY_SIDE_FILES_MAX = 800
"""Those of four of the largest snapshots. Further files count in full, because RocksDB's own brake counts all."""

_SLICE_ROWS = 256
_SLICE_BYTES = 256 * 1024
_SKIPPED_ROWS_MAX = 4_096
_ROW_OVERHEAD_BYTES = 32
"""More than a row takes in a file beside its key and value."""


@dataclass(frozen=True, slots=True)
class Table:
    """A table file, which never changes."""

    cf: str
    name: str
    level: int
    first_key: bytes
    last_key: bytes
    size_bytes: int
    entries: int
    """Rows, their older versions, and deletions. 0: unknown; a start looks only 20 files up, as does each flush."""


def tables_of(cf: str, family: Any) -> list[Table]:
    """The files of one column family. The library's list has those of all, and does not tell them apart."""
    numbers = file_numbers(family.property_value("rocksdb.sstables") or "")
    if not numbers:
        return []
    fields = ("name", "level", "start_key", "end_key", "size", "num_entries")
    return [
        Table(cf, *(file[field] for field in fields))
        for file in family.live_files()
        if int(file["name"].strip("/").removesuffix(".sst")) in numbers
    ]


def likely_entries(tables: list[Table]) -> list[int]:
    """The entries of each file. Those that RocksDB has not looked up count as being as dense as the others."""
    known_bytes = sum(table.size_bytes for table in tables if table.entries)
    known_entries = sum(table.entries for table in tables)
    return [table.entries or table.size_bytes * known_entries // max(known_bytes, 1) for table in tables]


def level0_files(family: Any) -> int:
    """The number of a column family's files on level 0."""
    return int(family.property_value("rocksdb.num-files-at-level0") or 0)


def level0_depth(tables: list[Table]) -> int:
    """The most files on level 0 that can hold one key. Those of a snapshot lie side by side, and count as one."""
    upper = [table for table in tables if table.level == 0]
    edges = sorted([(table.first_key, -1) for table in upper] + [(table.last_key, 1) for table in upper])
    depth = max(accumulate(-step for _, step in edges), default=0)
    return max(depth, len(upper) - _SIDE_BY_SIDE_FILES_MAX)


class Level0:
    """Measures level 0 for flow control. Files are listed only if there are many, and once after each change."""

    __slots__ = ("_known",)

    def __init__(self) -> None:
        self._known: dict[str, tuple[int, int]] = {}
        """By column family: the version of its set of files, and the depth."""

    def depth(self, cf: str, family: Any, is_damaged: bool = False) -> int:
        """``level0_depth`` of a column family, or the number of its files on level 0 if they are few."""
        count = level0_files(family)
        if is_damaged:  # it is not compacted, so writes would wait in vain
            return max(count - _SIDE_BY_SIDE_FILES_MAX, 0)
        if count <= _LEVEL0_FILES_FEW:
            return count
        version = family.property_int_value("rocksdb.current-super-version-number")
        if cf not in self._known or self._known[cf][0] != version:
            self._known[cf] = version, level0_depth(tables_of(cf, family))
        return self._known[cf][1]


def deleted_ends(reader: Reader, table: Table) -> int:
    """How many of the file's first and last key are deleted: a sample of its rows that costs two lookups."""
    return reader.multi_get(table.cf, [table.first_key, table.last_key]).count(None)


def is_wasteful(reader: Reader, table: Table) -> Generator[None, None, bool]:
    """True if the file's range has far fewer rows, or bytes, than the file. Yields after each slice of reading."""
    rows_left, bytes_left = table.entries * ALIVE_SHARE_MIN, table.size_bytes * ALIVE_SHARE_MIN
    start, end = table.first_key, table.last_key + b"\0"
    while rows_left > 0 or bytes_left > 0:
        try:
            last_key, rows, size_bytes = _read_slice(reader, table.cf, start, end)
        except TooManyDeleted:
            return True
        if not rows:
            return True
        rows_left -= rows
        bytes_left -= size_bytes + rows * _ROW_OVERHEAD_BYTES
        start = last_key + b"\0"
        yield
    return False


def _read_slice(reader: Reader, cf: str, start: bytes, end: bytes) -> tuple[bytes, int, int]:
    key, rows, size_bytes = start, 0, 0
    for key, value in reader.scan(cf, start, end, limit=_SLICE_ROWS, deleted_max=_SKIPPED_ROWS_MAX):
        rows += 1
        size_bytes += len(key) + len(value)
        if size_bytes >= _SLICE_BYTES:
            break
    return key, rows, size_bytes


def in_runs(wanted: list[Table], every: list[Table], size_bytes_max: int) -> list[list[Table]]:
    """The wanted files as runs of neighbours on one level, the deepest first: those cover the fewest keys."""
    names = {table.name for table in wanted}
    runs: list[list[Table]] = []
    before: Table | None = None
    size_bytes = 0
    for table in sorted(every, key=lambda each: (each.cf, -each.level, each.first_key)):
        if table.name not in names:
            before = None
            continue
        if before is None or (before.cf, before.level) != (table.cf, table.level) or size_bytes >= size_bytes_max:
            runs.append([])
            size_bytes = 0
        runs[-1].append(table)
        size_bytes += table.size_bytes
        before = table
    return runs


def range_ahead(
    tables: list[Table], start: bytes, end: bytes | None, place: ScanPlace, size_bytes: int
) -> tuple[bytes, bytes | None]:
    """The part of [start, end) in front of a scan that has about so many bytes of files, or all that is in front."""
    key, descends = place
    if descends:
        edges = sorted(((each.last_key, each.size_bytes) for each in tables if each.last_key < key), reverse=True)
    else:
        edges = sorted((each.first_key, each.size_bytes) for each in tables if each.first_key > key)
    sums = accumulate(file_bytes for _, file_bytes in edges)
    far = next((edge for (edge, _), total in zip(edges, sums, strict=True) if total > size_bytes), None)
    low, high = (far or start, key) if descends else (key, far)
    return max(low, start), min((each for each in (high, end) if each is not None), default=None)


def room_to_compact(tables: list[Table], start: bytes, end: bytes | None) -> int:
    """About the most bytes that a compaction of [start, end] writes before it deletes any, if all rows are alive.

    It takes one level after the other, with the files that these overlap on the next.
    """
    levels = [[table for table in tables if table.level == at] for at in sorted({table.level for table in tables})]
    most_bytes = 0
    for upper, lower in pairwise([*levels, []]):
        taken = _taken(upper, start, end)
        if taken:
            below = _overlapping(lower, *_bounds_of(taken))
            most_bytes = max(most_bytes, sum(table.size_bytes for table in (*taken, *below)))
    return most_bytes


def compacted_range(tables: list[Table], start: bytes, end: bytes | None) -> tuple[bytes, bytes | None]:
    """The keys of all files that a compaction of [start, end] may rewrite, as [start, end)."""
    low, high = start, end
    above: list[Table] = []
    for level in sorted({table.level for table in tables}):
        files = [table for table in tables if table.level == level]
        taken = _taken(files, start, end)
        below = _overlapping(files, *_bounds_of(above)) if above else []
        if taken or below:
            first, last = _bounds_of(taken + below)
            low, high = min(low, first), None if high is None else max(high, last)
        above = taken + below
    return low, None if high is None else high + b"\0"


def alive_bytes(rows: RangeReader, cf: str, limit_bytes: int) -> int:
    """More than these rows take in table files. They are counted only until that exceeds the limit."""
    size_bytes, count = 0, 1
    while size_bytes <= limit_bytes and (page := rows.take(cf, count)):
        page_bytes = sum(len(key) + len(value) + _ROW_OVERHEAD_BYTES for key, value in page)
        size_bytes += page_bytes + page_bytes // 32  # index and filter
        count = max(min(count * _SLICE_BYTES // page_bytes, 2 * count, _SLICE_ROWS), 1)
    return size_bytes


def _taken(level: list[Table], start: bytes, end: bytes | None) -> list[Table]:
    """The files of a level that a compaction of [start, end] takes: on level 0 also those that overlap these."""
    taken = _overlapping(level, start, end)
    while taken and not taken[0].level and len(more := _overlapping(level, *_bounds_of(taken))) > len(taken):
        taken = more
    return taken


def _bounds_of(tables: list[Table]) -> tuple[bytes, bytes]:
    return min(table.first_key for table in tables), max(table.last_key for table in tables)


def _overlapping(tables: list[Table], start: bytes, end: bytes | None) -> list[Table]:
    return [table for table in tables if (end is None or table.first_key <= end) and start <= table.last_key]
