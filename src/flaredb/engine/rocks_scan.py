"""Scans on RocksDB's raw iterators. rocks.py creates these, and lists the library's problems that are avoided here."""

from collections.abc import Iterator, Sequence
from itertools import chain, islice
from typing import Any, ClassVar, NoReturn
from weakref import WeakSet

from flaredb.engine.base import ALL_CFS, EngineClosed, ScanPlace
from flaredb.engine.rocks_errors import raise_read_error

_CHUNK_ROWS = 64
_CHUNK_BYTES = 256 * 1024
"""A scan reads at most this far ahead of its caller, and one row more."""

_QUICK_ROWS_MIN, _QUICK_CHUNK_ROWS = 16, 256
"""From so many rows on, LiveScan.quick pays for its second iterator; and the rows of its chunks."""

_SHORT_VALUES_CF = "txn-latest"
"""Its values have at most a few hundred bytes, so a chunk needs no limit in bytes."""


class ByName(dict[str, Any]):
    """A dict by column family whose missing key is the contract's ValueError."""

    def __missing__(self, cf: str) -> NoReturn:
        raise ValueError(f"unknown column family {cf!r}; there are {', '.join(ALL_CFS)}")


class LiveScan:
    """One scan: the rest of its range, and its iterator, which `close` releases."""

    __slots__ = (
        "__weakref__",
        "_bounds",
        "_end",
        "_keys_only",
        "_seeks",
        "_shared",
        "_start",
        "is_over",
        "iterator",
        "quick",
        "reverse",
    )

    def __init__(
        self, iterator: Any, bounds: Any, start: bytes, end: bytes | None, reverse: bool, keys_only: bool, shared: bool
    ) -> None:
        self._bounds = bounds  # of the iterator, which does not keep them alive itself
        self.iterator: Any | None = iterator
        self.quick: Iterator[tuple[bytes, bytes]] | None = None
        """The same rows at half the cost. It ends silently at any error, so only ``iterator`` can end the scan."""
        self._shared = shared  # other scans move the same iterator: seek before every chunk
        self._seeks = True
        self._start = start
        self._end = end
        self.reverse = reverse
        self._keys_only = keys_only
        self.is_over = False
        """The range has no more rows, and the iterator has no error."""

    @property
    def place(self) -> ScanPlace | None:
        """Where the rows begin that the iterator has not reached; None behind all keys."""
        key = self._end if self.reverse else self._start
        return None if key is None else (key, self.reverse)

    def take(self, wanted: int) -> list[tuple[bytes, bytes]]:
        """Up to `wanted` rows in the scan's order."""
        if self.quick is not None and (rows := list(islice(self.quick, wanted))):
            if self.reverse:
                self._end = rows[-1][0]
            else:
                self._start = rows[-1][0] + b"\0"
            return rows
        self.quick = None
        return self.take_descending(wanted) if self.reverse else self.take_ascending(wanted)

    def take_ascending(self, wanted: int) -> list[tuple[bytes, bytes]]:
        """Up to `wanted` rows; fewer if they are large or the range ends.

        The iterator stays at the last of them, because a step may have to pass over many deleted rows.
        """
        rows: list[tuple[bytes, bytes]] = []
        iterator, end, keys_only = self.iterator, self._end, self._keys_only
        assert iterator is not None
        key, value, step = iterator.key, iterator.value, iterator.next
        if self._seeks:
            iterator.seek(self._start)
            self._seeks = self._shared
        else:
            step()
        room_bytes = _CHUNK_BYTES
        while wanted:
            row_key = key()
            if row_key is None:  # the iterator is not valid
                if rows:  # a purge must begin here: the rows of a chunk can fill more files than it rewrites
                    self._start = rows[-1][0] + b"\0"
                iterator.status()
                self.is_over = True
                return rows
            if end is not None and row_key >= end:
                self.is_over = True
                return rows
            row_value = b"" if keys_only else value()
            rows.append((row_key, row_value))
            room_bytes -= len(row_value)
            if len(rows) == wanted or room_bytes <= 0:
                break
            step()
        if rows:
            self._start = rows[-1][0] + b"\0"
        return rows

    def take_descending(self, wanted: int) -> list[tuple[bytes, bytes]]:
        """As `take_ascending`, from the end of the range down."""
        rows: list[tuple[bytes, bytes]] = []
        iterator, start, keys_only = self.iterator, self._start, self._keys_only
        assert iterator is not None
        key, value, step = iterator.key, iterator.value, iterator.prev
        if self._seeks:
            self._seek_below_end()
            self._seeks = self._shared
        else:
            step()
        room_bytes = _CHUNK_BYTES
        while wanted:
            row_key = key()
            if row_key is None:  # the iterator is not valid
                if rows:
                    self._end = rows[-1][0]
                iterator.status()
                self.is_over = True
                return rows
            if row_key < start:
                self.is_over = True
                return rows
            row_value = b"" if keys_only else value()
            rows.append((row_key, row_value))
            room_bytes -= len(row_value)
            if len(rows) == wanted or room_bytes <= 0:
                break
            step()
        if rows:
            self._end = rows[-1][0]
        return rows

    def _seek_below_end(self) -> None:
        iterator, end = self.iterator, self._end
        assert iterator is not None
        if end is None:
            iterator.seek_to_last()
            return
        iterator.seek_for_prev(end)
        if iterator.valid() and iterator.key() == end:
            iterator.prev()


class Reader:
    """Scans, over iterators that a subclass provides."""

    _SHARED_ITERATORS: ClassVar[bool] = False

    __slots__ = ("_scans", "_sources", "path")

    def __init__(self, path: str, sources: ByName) -> None:
        self.path = path
        self._sources = sources
        self._scans: WeakSet[LiveScan] = WeakSet()

    def scan(
        self,
        cf: str,
        start: bytes,
        end: bytes | None,
        *,
        reverse: bool = False,
        limit: int | None = None,
        keys_only: bool = False,
        deleted_max: int | None = None,
        ahead_bytes: int = 0,
    ) -> Iterator[tuple[bytes, bytes]]:
        self._check_usable()
        iterator, bounds = self._iterator(cf, end, deleted_max, ahead_bytes)
        if end is not None and start >= end:
            return iter(())
        live = LiveScan(iterator, bounds, start, end, reverse, keys_only, self._SHARED_ITERATORS)
        if cf == _SHORT_VALUES_CF and not keys_only and (limit is None or limit >= _QUICK_ROWS_MIN):
            live.quick = self._quick_rows(cf, start, end, reverse, deleted_max, bounds)
        if limit is not None and limit <= _CHUNK_ROWS:
            rows = self._take(live, limit)
            if live.is_over or len(rows) == limit:
                return iter(rows)
            self._scans.add(live)
            return chain(rows, self._rows(live, limit - len(rows)))
        self._scans.add(live)
        return self._rows(live, limit)

    def scan_each(
        self, cf: str, ranges: Sequence[tuple[bytes, bytes]], reverse: bool, limit: int, deleted_max: int
    ) -> list[list[tuple[bytes, bytes]]]:
        self._check_usable()
        iterator, _bounds = self._iterator(cf, ranges[-1][1], deleted_max, 0)
        seek, step = (iterator.seek_for_prev, iterator.prev) if reverse else (iterator.seek, iterator.next)
        key, value, found = iterator.key, iterator.value, []
        try:
            for start, end in ranges:
                seek(end if reverse else start)
                if (at := key()) == end and reverse:
                    step()
                    at = key()
                rows = []
                while at is not None and start <= at < end:
                    rows.append((at, value()))
                    if len(rows) == limit:
                        break
                    step()
                    at = key()
                if at is None:
                    iterator.status()
                found.append(rows)
        except Exception as error:
            raise_read_error(self.path, error)
        finally:
            del iterator, seek, step, key, value  # before its bounds
        return found

    def _rows(self, live: LiveScan, limit: int | None) -> Iterator[tuple[bytes, bytes]]:
        return chain.from_iterable(self._chunks(live, limit))

    def _chunks(self, live: LiveScan, limit: int | None) -> Iterator[list[tuple[bytes, bytes]]]:
        left = limit
        while not live.is_over and (left is None or left > 0):
            rows = _CHUNK_ROWS if live.quick is None else _QUICK_CHUNK_ROWS
            chunk = self._take(live, rows if left is None else min(left, rows))
            yield chunk
            if left is not None:
                left -= len(chunk)

    def _take(self, live: LiveScan, wanted: int) -> list[tuple[bytes, bytes]]:
        if live.iterator is None:
            raise EngineClosed(f"{self.path}: closed during a scan")
        try:
            return live.take(wanted)
        except Exception as error:
            raise_read_error(self.path, error, live.place)

    def _iterator(self, cf: str, end: bytes | None, deleted_max: int | None, ahead_bytes: int) -> tuple[Any, Any]:
        """An iterator of the reader's state, perhaps with `end` as its upper bound, and the options that it needs."""
        raise NotImplementedError

    def _quick_rows(
        self, _cf: str, _start: bytes, _end: bytes | None, _reverse: bool, _deleted_max: int | None, _bounds: Any, /
    ) -> Iterator[tuple[bytes, bytes]] | None:
        """LiveScan.quick for the iterator that was just made with these bounds, if this reader has one."""
        return None

    def _drop_scans(self) -> None:
        for live in list(self._scans):
            live.iterator = live.quick = None
        self._scans.clear()

    def _check_usable(self) -> Any:
        raise NotImplementedError
