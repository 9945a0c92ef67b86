"""A file that does nothing but take space, which a server gives to itself when other programs have filled its disk.

It grows and shrinks with the data, so that a small database stays small. Its content means nothing, and it may be
missing.
"""

from __future__ import annotations

import os
from contextlib import suppress
from functools import cache
from typing import NamedTuple

from flaredb.model.limits import KIB, MIB

BALLAST_FILE = "BALLAST"
START_BYTES = 256 * KIB
"""What a start writes besides the rows of the write-ahead log: RocksDB's own files, certificates, the address."""

_BLOCK_BYTES = 4 * KIB
_GROWTH_BYTES_MAX = 16 * MIB
"""At a time. Some file systems have to write them."""

_EXT4_KEPT_BYTES_MAX = 16 * MIB
_UNKNOWN_BYTES = 1 << 61


class FileSystem(NamedTuple):
    """Sizes in bytes."""

    capacity: int
    """0 if the file system does not tell."""

    free: int
    """As df shows it."""

    usable: int
    """What this process can write. For root it includes the blocks that other users cannot have."""


def file_system(path: str | os.PathLike[str]) -> FileSystem:
    """The sizes of the file system with this path. One that does not tell them counts as unlimited."""
    with suppress(OSError):
        found = os.statvfs(path)
        capacity, free = found.f_blocks * found.f_frsize, found.f_bavail * found.f_frsize
        if capacity and (found.f_bfree == found.f_bavail or os.geteuid()):
            return FileSystem(capacity, free, free)
        if capacity:
            kept = _kept_from_root(os.stat(path).st_dev, capacity, found.f_frsize)
            return FileSystem(capacity, free, max(free, found.f_bfree * found.f_frsize - kept))
    return FileSystem(0, _UNKNOWN_BYTES, _UNKNOWN_BYTES)


def missing_bytes(path: str, size_bytes: int) -> int:
    """How much of this size cannot be written there; 0: all can. Each sync asks, so the usual answer is quick."""
    try:
        found = os.statvfs(path)
    except OSError:
        return 0
    return 0 if found.f_bavail * found.f_frsize >= size_bytes else max(size_bytes - file_system(path).usable, 0)


@cache
def _kept_from_root(device: int, capacity_bytes: int, block_bytes: int) -> int:
    """The free space of ext4 that not even root gets; an estimate if Linux does not tell."""
    with suppress(OSError, ValueError):
        name = os.path.basename(os.readlink(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}"))
        with open(f"/sys/fs/ext4/{name}/reserved_clusters", encoding="ascii") as clusters:
            return int(clusters.read()) * block_bytes
    return min(capacity_bytes // 40, _EXT4_KEPT_BYTES_MAX)


class Ballast:
    """The ballast of a data directory. Failures to change it are ignored: the server works without it."""

    __slots__ = ("_path", "size_bytes")

    def __init__(self, directory: str | os.PathLike[str]) -> None:
        self._path = os.path.join(directory, BALLAST_FILE)
        self.size_bytes = 0
        self._measure()

    def shrink(self, size_bytes: int) -> None:
        """Give up all but so many bytes."""
        if size_bytes < self.size_bytes:
            with suppress(OSError):
                os.truncate(self._path, max(size_bytes, 0) // _BLOCK_BYTES * _BLOCK_BYTES)
            self._measure()

    def grow(self, size_bytes: int) -> None:
        """Take a step towards this size."""
        more_bytes = min(size_bytes - self.size_bytes, _GROWTH_BYTES_MAX) // _BLOCK_BYTES * _BLOCK_BYTES
        if more_bytes <= 0:
            return
        with suppress(OSError):
            file = os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o600)
            try:
                _allocate(file, min(self.size_bytes, os.fstat(file).st_size), more_bytes)
            finally:
                os.close(file)
        self._measure()

    def _measure(self) -> None:
        try:
            self.size_bytes = os.stat(self._path).st_size
        except OSError:
            self.size_bytes = 0

    def drop_if_sparse(self) -> None:
        """Begin anew if the file takes less than its length, as a copy of it may."""
        with suppress(OSError):
            if os.stat(self._path).st_blocks * 512 < self.size_bytes:
                self.shrink(0)


def _allocate(file: int, offset: int, size_bytes: int) -> None:
    if hasattr(os, "posix_fallocate"):
        os.posix_fallocate(file, offset, size_bytes)
    else:
        os.pwrite(file, bytes(size_bytes), offset)


def log_bytes(directory: str | os.PathLike[str]) -> int:
    """The size of the write-ahead logs in a data directory."""
    total = 0
    with suppress(OSError), os.scandir(directory) as entries:
        total = sum(entry.stat().st_size for entry in entries if entry.name.endswith(".log"))
    return total


def make_room_to_start(directory: str | os.PathLike[str]) -> None:
    """Give up as much of a directory's ballast as a start lacks. Call it before anything is written."""
    ballast = Ballast(directory)
    ballast.drop_if_sparse()
    lacking_bytes = 2 * START_BYTES + log_bytes(directory) - file_system(directory).usable
    if lacking_bytes > 0 and ballast.size_bytes:
        ballast.shrink(ballast.size_bytes - lacking_bytes)
        with suppress(OSError):  # RocksDB's messages, which it would replace anyway
            os.truncate(os.path.join(directory, "LOG"), 0)
