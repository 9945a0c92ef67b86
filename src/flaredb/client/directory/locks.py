"""The locks by which the programs that use a directory, and its servers, know of each other.

All are flock(2) locks: the kernel releases them however a process ends, and a copy of the directory has none.
"""

import contextlib
import errno
import fcntl
import os
import posix
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from flaredb.client.directory.descriptors import Descriptor, uninterrupted
from flaredb.client.directory.layout import IDENTITY, RUN, STORE, version_of
from flaredb.model.errors import ConfigError

USERS = "users.lock"
"""Shared by all that have the database open. The servers wait for it exclusively, and hold it while they stop."""

SERVERS = "servers.lock"
"""Taken by the user that starts the servers, and inherited by their process, which holds it to its end."""

ADDRESS = "address"
"""PD's address. It counts only while the servers hold its lock."""

ORIGIN = "origin"
"""The address again, the network in which it is valid, and the data that is served there. 0.3 does not write it."""

_NO_LOCKS = (errno.ENOLCK, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP, errno.EINVAL, errno.EBADF)


class Locks:
    """The files in run/ of a database."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.run = directory / RUN
        self._published: Descriptor | None = None

    def open(self, name: str, *, is_shared: bool = False) -> Descriptor:
        """Open a lock's file, which is made if it is missing. Errors: OSError."""
        with contextlib.suppress(FileExistsError):
            os.mkdir(self.run, 0o700)
        # NFS grants an exclusive lock only on a file that is open for writing.
        return Descriptor.open(self.run / name, os.O_RDWR | os.O_CREAT, is_shared=is_shared)

    @contextlib.contextmanager
    def trying(self, name: str) -> Iterator[bool]:
        """Hold a lock exclusively for the block if it is free. Yields whether it was."""
        with self.open(name) as file:
            yield bool(self.take(file.fileno(), fcntl.LOCK_EX))

    def take(self, fd: int, kind: int, *then: partial[Any]) -> list[Any]:
        """Take a lock without waiting, and make the calls ``then`` before anything can interrupt.

        Returns the results of all; none if others hold the lock. Errors: OSError; ConfigError if there are no locks.
        """
        try:
            return uninterrupted(partial(fcntl.flock, fd, kind | fcntl.LOCK_NB), *then)
        except OSError as error:
            if error.filename is not None:  # of one of the other calls
                raise
            if isinstance(error, BlockingIOError):
                return []
            if error.errno not in _NO_LOCKS:
                raise
            raise without_locks(self._directory, str(error.strerror)) from error

    def _is_free(self, path: Path, kind: int = fcntl.LOCK_SH) -> bool:
        try:
            file = Descriptor.open(path, os.O_RDWR if kind == fcntl.LOCK_EX else os.O_RDONLY)
        except FileNotFoundError:
            return True
        with file:
            fd = file.fileno()
            return bool(self.take(fd, kind, partial(fcntl.flock, fd, fcntl.LOCK_UN)))

    def has_users(self) -> bool:
        """True if any process has the database open."""
        path = self.run / USERS
        # Servers that end between the first two checks would pass for a user.
        return not self._is_free(path, fcntl.LOCK_EX) and self._is_free(path) and not self._is_free(path, fcntl.LOCK_EX)

    def has_servers(self) -> bool:
        """True from their launch to their end. They also lock the directory store/, which outlasts run/."""
        if not self._is_free(self.run / SERVERS):
            return True
        with contextlib.suppress(ConfigError):  # some file systems lock only files
            return not self._is_free(self._directory / STORE)
        return False

    def address(self) -> str:
        """host:port of PD; "" unless the servers are serving."""
        try:
            file = Descriptor.open(self.run / ADDRESS, os.O_RDONLY)
        except FileNotFoundError:
            return ""
        with file:
            fd = file.fileno()
            return "" if self.take(fd, fcntl.LOCK_SH) else posix.pread(fd, 256, 0).decode().strip()

    def serves_here(self, address: str) -> bool:
        """False if the servers at ``address`` have other data than is in the directory now; they are about to end.

        Errors: OSError; ConfigError if they listen on the 127.0.0.1 of another machine or container, or serve
        another directory that has the same files.
        """
        try:
            published, network, host, data, store = (self.run / ORIGIN).read_text(encoding="utf-8").split("\n")
        except FileNotFoundError, ValueError:
            return True
        if published != address:
            return True
        if network and _network() not in ("", network):
            raise ConfigError(
                f"{self._directory} is open on another machine, or in a container with another network ({host}): "
                "close it there first, or make it a cluster with flaredb grow"
            )
        if data != self._data():
            return False
        if store != self._store():
            raise ConfigError(
                f"{self._directory} shares files through hard links with an open database: close that one, and "
                "copy it with cp -a"
            )
        return True

    def _store(self) -> str:
        return str((self._directory / STORE).stat().st_ino)

    def _data(self) -> str:
        return str((version_of(self._directory / IDENTITY) or ())[1:])  # the device differs between mounts

    def publish(self, address: str) -> None:
        """Make ``address`` valid until ``withdraw``, or the end of this process."""
        origin = (address, _network(), os.uname().nodename, self._data(), self._store())
        (self.run / ORIGIN).write_text("\n".join(origin), encoding="utf-8")
        unfinished = self.run / f"{ADDRESS}.new"
        unfinished.write_text(f"{address}\n", encoding="utf-8")
        self._published = Descriptor.open(unfinished, os.O_RDWR)
        fcntl.flock(self._published, fcntl.LOCK_EX)
        unfinished.replace(self.run / ADDRESS)

    def withdraw(self) -> None:
        """Undo ``publish``."""
        if self._published is not None:
            self._published.close()


def without_locks(directory: Path, reason: str) -> ConfigError:
    """The error for a file system on which two machines or programs would not know of each other."""
    return ConfigError(
        f"the file system of {directory} has no file locks that all its users share ({reason}): put the database on "
        "a local disk, or mount NFS with locks"
    )


def _network() -> str:
    """Tells this network namespace from all others, on any machine; "" where the system does not say."""
    try:
        boot = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="utf-8").strip()
        return f"{boot} {os.readlink('/proc/self/ns/net')}"
    except OSError:
        return ""
