"""The locks by which the programs that use a directory, and its servers, know of each other.

All are flock(2) locks: the kernel releases them however a process ends, a forked child shares those of its parent, and
a copy of the directory has none.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Iterator

USERS = "users.lock"
"""Shared by all that have the database open. The servers wait for it exclusively, and hold it while they stop."""

SERVERS = "servers.lock"
"""Held by the process of the servers, from its beginning to its end."""

START = "start.lock"
"""Held by the user that starts the servers, so that the others need not."""

ADDRESS = "address"
"""PD's address. It counts only while the servers hold its lock."""


class Locks:
    """The directory run/. It is held open, so it stays the same one if the database is moved or replaced."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)

    def close(self) -> None:
        """Close the directory. Locks that are held stay."""
        os.close(self.fd)

    def open(self, name: str) -> int:
        """Open a lock's file, which is made if it is missing. Errors: OSError."""
        return os.open(name, os.O_RDONLY | os.O_CREAT, 0o600, dir_fd=self.fd)

    @contextlib.contextmanager
    def trying(self, name: str, kind: int = fcntl.LOCK_EX) -> Iterator[bool]:
        """Hold a lock for the block if it is free. Yields whether it was."""
        fd = self.open(name)
        try:
            yield take(fd, kind)
        finally:
            _release(fd)

    def is_free(self, name: str, kind: int = fcntl.LOCK_SH) -> bool:
        """True if the lock could be taken now."""
        with self.trying(name, kind) as is_mine:
            return is_mine

    def has_users(self) -> bool:
        """True if any process has the database open."""
        return not self.is_free(USERS, fcntl.LOCK_EX) and self.is_free(USERS)

    def address(self) -> str:
        """host:port of PD; "" unless the servers are serving."""
        try:
            fd = os.open(ADDRESS, os.O_RDONLY, dir_fd=self.fd)
        except FileNotFoundError:
            return ""
        try:
            return "" if take(fd, fcntl.LOCK_SH) else os.read(fd, 256).decode().strip()
        finally:
            _release(fd)

    def publish(self, address: str) -> None:
        """Make ``address`` valid until ``withdraw``, or the end of this process."""
        fd = os.open(f"{ADDRESS}.new", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600, dir_fd=self.fd)
        fcntl.flock(fd, fcntl.LOCK_EX)
        os.write(fd, f"{address}\n".encode())
        os.replace(f"{ADDRESS}.new", ADDRESS, src_dir_fd=self.fd, dst_dir_fd=self.fd)

    def withdraw(self) -> None:
        """Undo ``publish``."""
        with contextlib.suppress(OSError):
            os.unlink(ADDRESS, dir_fd=self.fd)


def take(fd: int, kind: int) -> bool:
    """Take a lock without waiting; False if others hold it."""
    try:
        fcntl.flock(fd, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _release(fd: int) -> None:
    fcntl.flock(fd, fcntl.LOCK_UN)  # closing is not enough if another thread has forked meanwhile
    os.close(fd)
