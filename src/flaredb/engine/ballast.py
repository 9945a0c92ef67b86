"""A file that does nothing but take space, which a server gives to itself when other programs have filled its disk.

It grows and shrinks with the data, so that a small database stays small. Its content means nothing, and it may be
missing.

File systems differ. XFS creates no file unless some hundred KiB are free. Btrfs frees an extent only as a whole, and
shows freed space only after its next commit.
"""

import fcntl
import os
from contextlib import suppress
from functools import cache, lru_cache
from typing import NamedTuple

from flaredb.model.limits import KIB, MIB

BALLAST_FILE = "BALLAST"
START_BYTES = 256 * KIB
"""What a start writes besides the rows of the write-ahead log: RocksDB's own files, certificates, the address."""

_PIECE_BYTES_MIN = 16 * KIB
_GROWTH_BYTES_MAX = 16 * MIB
"""At a time. Some file systems have to write them."""

_EXT4_KEPT_BYTES_MAX = 16 * MIB
_UNKNOWN_BYTES = 1 << 61
_MARGIN_BYTES = {"xfs": MIB, "btrfs": MIB}
_MARGIN_BYTES_MAX = max(_MARGIN_BYTES.values())
_BTRFS_IOC_START_SYNC, _BTRFS_IOC_WAIT_SYNC = 0x80089418, 0x40089416


class FileSystem(NamedTuple):
    """Sizes in bytes."""

    capacity: int
    """0 if the file system does not tell."""

    free: int
    """As df shows it."""

    usable: int
    """What this process can write. For root it includes the blocks that other users cannot have. It is negative if
    less than the margin is free."""

    margin: int = 0
    """What the file system itself needs to be free. The ballast is larger by so much."""


def file_system(path: str | os.PathLike[str]) -> FileSystem:
    """The sizes of the file system with this path. One that does not tell them counts as unlimited."""
    with suppress(OSError):
        found = os.statvfs(path)
        capacity, free = found.f_blocks * found.f_frsize, found.f_bavail * found.f_frsize
        margin = _MARGIN_BYTES.get(file_system_type(path), 0)
        if capacity and (margin or found.f_bfree == found.f_bavail or os.geteuid()):
            return FileSystem(capacity, free, free - margin, margin)
        if capacity:
            kept = _kept_from_root(os.stat(path).st_dev, capacity, found.f_frsize)
            return FileSystem(capacity, free, max(free, found.f_bfree * found.f_frsize - kept))
    return FileSystem(0, _UNKNOWN_BYTES, _UNKNOWN_BYTES)


def file_system_type(path: str | os.PathLike[str]) -> str:
    """Such as "ext4"; "" if /proc does not show it."""
    try:
        return _mounted_type(os.fspath(path), os.stat(path).st_dev)
    except OSError:
        return ""


@lru_cache(64)
def _mounted_type(path: str, _device: int) -> str:
    """The list of mounts lacks the devices of btrfs's subvolumes, so it is searched by path."""
    inside, best, kind = os.path.join(os.path.realpath(path), ""), "", ""
    with suppress(FileNotFoundError), open("/proc/self/mounts", encoding="utf-8", errors="surrogateescape") as mounts:
        for line in mounts:
            _, place, its_kind, *_ = line.split(" ")
            place = os.path.join(place.replace("\\040", " "), "")
            if len(place) >= len(best) and inside.startswith(place):
                best, kind = place, its_kind
    return kind


def show_freed_space(directory: str | os.PathLike[str]) -> None:
    """Let btrfs commit, which takes about as long as a sync. Unlike syncfs, it does not write other programs' data."""
    if file_system_type(directory) == "btrfs":
        with suppress(OSError):
            file = os.open(directory, os.O_RDONLY)
            try:
                fcntl.ioctl(file, _BTRFS_IOC_WAIT_SYNC, fcntl.ioctl(file, _BTRFS_IOC_START_SYNC, bytes(8)))
            finally:
                os.close(file)


def _missing_bytes(path: str | os.PathLike[str], size_bytes: int) -> int:
    """How much of this size cannot be written there; 0: all can. Each sync asks, so the usual answer is quick."""
    try:
        found = os.statvfs(path)
    except OSError:
        return 0
    if found.f_bavail * found.f_frsize >= size_bytes + _MARGIN_BYTES_MAX or file_system(path).usable >= size_bytes:
        return 0
    show_freed_space(path)
    return max(size_bytes - file_system(path).usable, 0)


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

    __slots__ = ("_directory", "_path", "size_bytes")

    def __init__(self, directory: str | os.PathLike[str]) -> None:
        self._directory = directory
        self._path = os.path.join(directory, BALLAST_FILE)
        self.size_bytes = 0
        self._measure()

    def make_room(self, size_bytes: int, kept_bytes: int) -> bool:
        """Shrink until so much can be written. False if that would leave less than ``kept_bytes``."""
        lacking_bytes = _missing_bytes(self._directory, size_bytes)
        if not lacking_bytes:
            return True
        if _piece_start(self.size_bytes - lacking_bytes) < kept_bytes:
            return False
        self.shrink(self.size_bytes - lacking_bytes)
        # A snapshot of the file system may hold on to the space, or another program may have taken it.
        return _missing_bytes(self._directory, size_bytes) <= _PIECE_BYTES_MIN

    def shrink(self, size_bytes: int) -> None:
        """Give up all but so many bytes, in whole pieces."""
        if size_bytes < self.size_bytes:
            with suppress(OSError):
                os.truncate(self._path, _piece_start(max(size_bytes, 0)))
            self._measure()

    def grow(self, size_bytes: int) -> None:
        """Take a step towards this size. Each piece is allocated by itself, so that it can be freed by itself."""
        end = _piece_start(min(size_bytes, self.size_bytes + _GROWTH_BYTES_MAX))
        if end <= self.size_bytes:
            return
        with suppress(OSError):
            file = os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o600)
            try:
                at = _piece_start(min(self.size_bytes, os.fstat(file).st_size))
                end = min(end, at + _GROWTH_BYTES_MAX)
                while at < end:
                    _allocate(file, at, _piece_bytes(at))
                    at += _piece_bytes(at)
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


def _piece_bytes(offset: int) -> int:
    """The size of the piece at an offset: a power of two, and about 2 % of the offset."""
    return min(max(1 << offset.bit_length() >> 6, _PIECE_BYTES_MIN), _GROWTH_BYTES_MAX // 4)


def _piece_start(offset: int) -> int:
    return offset - offset % _piece_bytes(offset)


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
    needed_bytes = 2 * START_BYTES + log_bytes(directory)
    if ballast.size_bytes and _missing_bytes(directory, needed_bytes):
        with suppress(OSError):  # RocksDB's messages, which it would replace anyway
            os.truncate(os.path.join(directory, "LOG"), 0)
        if not ballast.make_room(needed_bytes, 0):
            ballast.shrink(0)
            show_freed_space(directory)
