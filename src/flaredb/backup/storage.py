"""Where backups are kept: a directory, or an S3 bucket (s3_storage.py)."""

import errno
import os
import stat
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from typing import Protocol, runtime_checkable

from flaredb.engine.ballast import file_system
from flaredb.engine.rocks_options import RocksOptions
from flaredb.model.errors import ConfigError, FlareDBError
from flaredb.support.durable import sync_directory

RETRY_PAUSES_S = (0.1, 0.5, 1.0, 2.0, 4.0)
TRANSIENT = frozenset(
    (
        errno.EIO,
        errno.ESTALE,
        errno.EAGAIN,
        errno.EBUSY,
        errno.ETIMEDOUT,
        errno.ENOTCONN,
        errno.ECONNRESET,
        errno.EHOSTDOWN,
    )
)
"""Errors of network directories that may pass."""

OWNERS = "owners/"
"""See ownership.py."""

RESERVE_SHARES = {"chunks": 1.25, "log": 0.75}
"""How much of a store's reserve the files of a folder leave free, because a store may share the disk.

A backup stops before that store refuses writes, and the log after it. Pruning can always write its markers.

See docs/design/disks.md#full-disks.
"""


class StorageError(FlareDBError):
    """The place for backups fails or lacks a file; the text names both."""


class FileMissing(StorageError):
    """The place answers that it has no such file. Any other StorageError says nothing about the file."""


class LocationFull(StorageError):
    """The disk of the backups has no space to spare."""


class Storage(Protocol):
    """Named files, each written at once and never changed. Methods block and may be called from several threads.

    Errors of all methods: StorageError.
    """

    def put(self, name: str, data: bytes) -> None:
        """Write a file. It appears only when it is complete and durable."""
        ...

    def get(self, name: str) -> bytes:
        """Read a whole file."""
        ...

    def names(self, prefix: str) -> Iterator[str]:
        """Names that start with ``prefix``, which ends with a slash: all of them, or an error."""
        ...

    def delete(self, name: str) -> None:
        """Delete a file, if it exists."""
        ...


@runtime_checkable
class Ageing(Protocol):
    """A storage whose owner may delete files by their age."""

    def renew(self, name: str) -> bool:
        """Prepare a listed file for use by a new backup. False: it is too old, and must be written again."""
        ...


class Location(Storage, Ageing, Protocol):
    """A directory or a bucket, with what it takes to own it (ownership.py)."""

    def put_if_absent(self, name: str, data: bytes) -> None:
        """Like ``put``, but a file that exists stays as it is. Of several callers at once, one writes it."""
        ...

    def is_mounted(self) -> bool:
        """False if it may only look empty because its volume is missing."""
        ...


def retried[T](attempt: Callable[[], T], is_transient: Callable[[Exception], bool]) -> T:
    """The result of ``attempt``, which is repeated for some seconds while its errors are transient."""
    for pause_s in RETRY_PAUSES_S:
        try:
            return attempt()
        except Exception as error:
            if not is_transient(error):
                raise
        time.sleep(pause_s)  # noqa: TID251
    return attempt()


def open_storage(place: str) -> Location:
    """The storage that ``place`` names: a directory, or s3://bucket/prefix. Errors: ConfigError, StorageError."""
    if place.startswith("s3://"):
        from flaredb.backup.s3_storage import S3Storage

        return S3Storage.open(place)
    if "://" in place:
        raise ConfigError(f"{place}: backups are kept in a directory or at s3://BUCKET/PREFIX")
    return DirectoryStorage(Path(place))


class DirectoryStorage:
    """Files below a directory, which is created with the first of them. Only their owner can read them."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def put(self, name: str, data: bytes) -> None:
        self._do(name, "written", lambda path: self._put(path, data, RESERVE_SHARES.get(name.partition("/")[0], 0)))

    def put_if_absent(self, name: str, data: bytes) -> None:
        self._do(name, "written", lambda path: self._put(path, data, 0, replaces=False))

    def is_mounted(self) -> bool:
        return any(self._do(folder, "read", _is_directory) for folder in (OWNERS, "backups"))

    def _put(self, path: Path, data: bytes, reserve_share: float, replaces: bool = True) -> None:
        missing = [*takewhile(lambda directory: not directory.exists(), path.parents)]
        existing = path.parents[len(missing)]
        if reserve_share:
            _check_space(existing, len(data), reserve_share)
        owner = None
        if os.geteuid() == 0:
            owner = (self._root / OWNERS if (self._root / OWNERS).exists() else existing).stat()
        for directory in reversed(missing):
            with suppress(FileExistsError):
                directory.mkdir(mode=0o700 if directory == path.parent else 0o777)
                _give(directory, owner)
        _write(path, data, owner, replaces)
        for new in (path, *missing):
            sync_directory(new.parent)

    def get(self, name: str) -> bytes:
        return self._do(name, "read", Path.read_bytes)

    def names(self, prefix: str) -> Iterator[str]:
        for path in self._do(prefix, "listed", lambda directory: sorted(_files(directory))):
            yield path.relative_to(self._root).as_posix()

    def delete(self, name: str) -> None:
        self._do(name, "deleted", lambda path: path.unlink(missing_ok=True))

    def renew(self, name: str) -> bool:
        with suppress(OSError):  # some file systems keep no times
            os.utime(self._root / name)
        return True

    def _do[T](self, name: str, done: str, operation: Callable[[Path], T]) -> T:
        path = self._root / name
        try:
            return retried(lambda: operation(path), lambda error: getattr(error, "errno", None) in TRANSIENT)
        except OSError as error:
            kinds = {errno.ENOENT: FileMissing, errno.ENOSPC: LocationFull, errno.EDQUOT: LocationFull}
            kind = kinds.get(error.errno or 0, StorageError)
            raise kind(f"{path} cannot be {done}: {error.strerror or error}{_advice(error)}") from error


def _advice(error: OSError) -> str:
    if error.errno != errno.EROFS:
        return ""
    return ". Under systemd, add the directory to the unit's ReadWritePaths=; in a container, mount a volume there"


def _is_directory(path: Path) -> bool:
    """Unlike Path.is_dir, it hides no error."""
    try:
        return stat.S_ISDIR(path.stat().st_mode)
    except FileNotFoundError, NotADirectoryError:
        return False


def _files(directory: Path) -> Iterator[Path]:
    """All finished files below a directory. Unlike Path.rglob, it hides no error."""
    try:
        entries = os.scandir(directory)
    except FileNotFoundError:
        if not os.path.lexists(directory):
            return
        entries = os.scandir(directory)  # it has just been created, or is a broken link
    with entries:
        for entry in entries:
            if not entry.name.startswith("."):
                yield from _files(Path(entry.path)) if entry.is_dir() else [Path(entry.path)]


def _check_space(directory: Path, size_bytes: int, reserve_share: float) -> None:
    disk = file_system(directory)
    kept_bytes = int(reserve_share * RocksOptions().kept_bytes(disk.capacity, disk.capacity))
    if disk.free - size_bytes < kept_bytes:
        raise OSError(errno.ENOSPC, f"its disk is full, but for the {kept_bytes >> 20} MiB that backups leave free")


def _give(path: str | Path, owner: os.stat_result | None) -> None:
    """What root writes belongs to the user of the location, who could not read or prune it otherwise."""
    if owner is not None and owner.st_uid:
        with suppress(OSError):  # where root may not, it has no more rights than that user has given to all
            os.lchown(path, owner.st_uid, owner.st_gid)


def _write(path: Path, data: bytes, owner: os.stat_result | None, replaces: bool) -> None:
    handle, unfinished = tempfile.mkstemp(prefix=".part-", dir=path.parent)
    try:
        with os.fdopen(handle, "wb") as file:
            _give(unfinished, owner)
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        (os.replace if replaces else _rename_if_absent)(unfinished, path)
    except BaseException:
        with suppress(OSError):
            os.unlink(unfinished)
        raise


def _rename_if_absent(source: str, target: Path) -> None:
    with suppress(FileExistsError):
        try:
            os.link(source, target)
        except OSError:  # without hard links, an empty file reserves the name
            target.touch(0o600, exist_ok=False)
            os.replace(source, target)
            return
    os.unlink(source)
