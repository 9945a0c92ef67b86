"""The last change of each key in a part of a log, in key order: a merge sort in temporary files."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import groupby
from operator import itemgetter
from typing import IO

import msgspec

from flaredb.backup.sections import temporary_file_errors
from flaredb.backup.segments import Change
from flaredb.model.limits import KIB, MIB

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
        self._runs: list[tuple[int, IO[bytes]]] = []
        """Sorted files, oldest first, each with the number of merges that have made it."""
        self.is_empty = True
        self.expires = False
        """A change had a value that expires."""

    def add(self, changes: Iterable[Change]) -> None:
        """Pre: they are in commit order, and later than all so far."""
        for change in changes:
            _, _, key, value, expires_ms = change
            if (older := self._newest.get(key)) is not None:
                self._size_bytes -= CHANGE_BYTES + len(key) + len(older[3] or b"")
            self._newest[key] = change
            self._size_bytes += CHANGE_BYTES + len(key) + len(value or b"")
            self.is_empty = False
            self.expires |= expires_ms > 0
            if self._size_bytes >= MEMORY_BYTES:
                self._spill()

    def __iter__(self) -> Iterator[Change]:
        return _last_of([*(_read(file) for _, file in self._runs), sorted(self._newest.values(), key=_key)])

    def close(self) -> None:
        """Delete the files."""
        while self._runs:
            self._runs.pop()[1].close()

    def _spill(self) -> None:
        runs = self._runs
        runs.append((0, _write(sorted(self._newest.values(), key=_key))))
        self._newest, self._size_bytes = {}, 0
        while len(runs) >= RUNS_AT_ONCE and runs[-RUNS_AT_ONCE][0] == runs[-1][0]:
            files = [file for _, file in runs[-RUNS_AT_ONCE:]]
            runs[-RUNS_AT_ONCE:] = [(runs[-1][0] + 1, _write(_last_of([*map(_read, files)])))]
            for file in files:
                file.close()


def _last_of(runs: list[Iterable[Change]]) -> Iterator[Change]:
    if len(runs) == 1:
        return iter(runs[0])
    return (next(alike) for _, alike in groupby(merge(*reversed(runs), key=_key), key=_key))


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
