"""The last changes and range deletes in a part of a log, in key order: a merge sort in temporary files."""

import os
import tempfile
from collections.abc import Callable, Iterable, Iterator
from heapq import heappop, heappush, merge
from itertools import chain, groupby
from operator import itemgetter
from typing import IO

import msgspec

from flaredb.backup.sections import temporary_file_errors
from flaredb.backup.segments import Change, size_of
from flaredb.model.limits import KIB, MIB
from flaredb.txn.commits import DeletedRange
from flaredb.txn.range_records import END

MEMORY_BYTES = 32 * MIB
BLOCK_BYTES = 128 * KIB
CHANGE_BYTES = 250
"""What a change takes in memory besides its key and value."""

RUNS_AT_ONCE = 32
"""So many runs of one size are merged into one, so that open files and blocks in memory stay few."""

_LENGTH_BYTES = 4
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[Change]).decode
_key = itemgetter(2)


class LastChanges:
    """Can be iterated any number of times, until it is closed. Errors of all methods: StorageError."""

    def __init__(self) -> None:
        self._newest: dict[bytes, Change] = {}
        self._size_bytes = 0
        self._runs = _Runs(_last_of)
        self._ranges: list[Change] = []
        """Range deletes, with the start as the key and the end as the value."""
        self._ranges_bytes = 0
        self._range_runs = _Runs(_newest_ranges)
        self.is_empty = True
        self.expires = False
        """A change had a value that expires."""

    def add(self, changes: Iterable[Change]) -> None:
        """Pre: they are in commit order, and not earlier than any so far."""
        for change in changes:
            _, _, key, value, expires_ms = change
            if (older := self._newest.get(key)) is not None:
                self._size_bytes -= CHANGE_BYTES + len(key) + len(older[3] or b"")
            self._newest[key] = change
            self._size_bytes += CHANGE_BYTES + len(key) + len(value or b"")
            self.is_empty = False
            self.expires |= expires_ms > 0
            if self._size_bytes >= MEMORY_BYTES:
                self._runs.add(self._newest.values())
                self._newest, self._size_bytes = {}, 0

    def add_ranges(self, ranges: Iterable[DeletedRange]) -> None:
        """They may overlap in any way."""
        new: list[Change] = [(commit_ts, start_ts, start, end or END, 0) for commit_ts, start_ts, start, end in ranges]
        self._ranges += new
        self._ranges_bytes += size_of(new)
        if self._ranges_bytes >= MEMORY_BYTES:
            self._range_runs.add(self._ranges)
            self._ranges, self._ranges_bytes = [], 0

    def __iter__(self) -> Iterator[Change]:
        """The last change of each key by name. A later range may have deleted the key."""
        return self._runs.read(self._newest.values())

    def ranges(self) -> Iterator[DeletedRange]:
        """Ascending ranges that do not overlap, each with the last range delete that covers it."""
        for commit_ts, start_ts, start, end, _ in self._range_runs.read(self._ranges):
            yield commit_ts, start_ts, start, end if end and end != END else b""

    def close(self) -> None:
        """Delete the files."""
        self._runs.close()
        self._range_runs.close()


class _Runs:
    """Files that are sorted by key."""

    def __init__(self, combine: Callable[[list[Iterable[Change]]], Iterator[Change]]) -> None:
        """``combine`` makes one run of several, of which it gets the oldest first."""
        self._combine = combine
        self.files: list[tuple[int, IO[bytes]]] = []
        """Oldest first, each with the number of merges that have made it."""

    def read(self, newest: Iterable[Change]) -> Iterator[Change]:
        return self._combine([*(_read(file) for _, file in self.files), sorted(newest, key=_key)])

    def close(self) -> None:
        while self.files:
            self.files.pop()[1].close()

    def add(self, changes: Iterable[Change]) -> None:
        runs = self.files
        runs.append((0, _write(self._combine([sorted(changes, key=_key)]))))
        while len(runs) >= RUNS_AT_ONCE and runs[-RUNS_AT_ONCE][0] == runs[-1][0]:
            files = [file for _, file in runs[-RUNS_AT_ONCE:]]
            runs[-RUNS_AT_ONCE:] = [(runs[-1][0] + 1, _write(self._combine([*map(_read, files)])))]
            for file in files:
                file.close()


def _last_of(runs: list[Iterable[Change]]) -> Iterator[Change]:
    if len(runs) == 1:
        return iter(runs[0])
    return (next(alike) for _, alike in groupby(merge(*reversed(runs), key=_key), key=_key))


def _newest_ranges(runs: list[Iterable[Change]]) -> Iterator[Change]:
    """Cut overlapping ranges, so that each key is left in the one that has committed last."""
    begun: list[tuple[int, int, bytes]] = []
    """A heap of (-commit_ts, start_ts, end)."""
    done = b""
    for commit_ts, start_ts, start, end, _ in chain(merge(*runs, key=_key), [(0, 0, END, END, 0)]):
        assert end is not None
        while begun and begun[0][2] <= start:
            newest = heappop(begun)
            if done < newest[2]:
                yield -newest[0], newest[1], done, newest[2], 0
                done = newest[2]
        if not begun or commit_ts > -begun[0][0]:
            if begun and done < start:
                yield -begun[0][0], begun[0][1], done, start, 0
            done = start
        elif end <= begun[0][2]:
            continue
        heappush(begun, (-commit_ts, start_ts, end))


def _write(changes: Iterable[Change]) -> IO[bytes]:
    with temporary_file_errors():
        file = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115
        try:
            with open(file.fileno(), "wb", closefd=False) as writer:
                for block in map(_encode, _blocks(changes)):
                    writer.write(len(block).to_bytes(_LENGTH_BYTES) + block)
        except BaseException:
            file.close()
            raise
    return file


def _blocks(changes: Iterable[Change]) -> Iterator[list[Change]]:
    block: list[Change] = []
    size_bytes = 0
    for change in changes:
        block.append(change)
        size_bytes += CHANGE_BYTES + len(change[2]) + len(change[3] or b"")
        if size_bytes >= BLOCK_BYTES:
            yield block
            block, size_bytes = [], 0
    if block:
        yield block


def _read(file: IO[bytes]) -> Iterator[Change]:
    offset = 0
    with temporary_file_errors():
        while length := int.from_bytes(os.pread(file.fileno(), _LENGTH_BYTES, offset)):
            yield from _decode(os.pread(file.fileno(), length, offset + _LENGTH_BYTES))
            offset += _LENGTH_BYTES + length
