"""File descriptors in a program that may close them, fork, or be interrupted at any moment.

Calls go to ``posix``: gevent and eventlet replace those of ``os`` by some that wait.
"""

import errno
import fcntl
import operator
import os
import posix
import stat
import sys
from collections.abc import Callable
from typing import Any, Self
from weakref import WeakSet

_unshared: WeakSet[Descriptor] = WeakSet()
_forks = 0


class Descriptor:
    """An open file or pipe, which is used and closed only while its number still stands for it.

    A daemon closes all descriptors, and its next files get the same numbers. One may even be the same file, so each
    open file is marked by a position of its own.
    """

    _fd = -1

    def __init__(self, fd: int, *, is_shared: bool = False) -> None:
        """Take over ``fd``. Forked children keep it only if it ``is_shared``."""
        try:
            self.stat = posix.fstat(fd)
            self._position = 0
            if stat.S_ISREG(self.stat.st_mode) and not fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_APPEND:
                self._position = posix.lseek(fd, 1 + (int.from_bytes(posix.urandom(4)) >> 2), os.SEEK_SET)
            self._fd = fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, 3)  # never in the place of a closed standard stream
        finally:
            posix.close(fd)
        if not is_shared:
            _unshared.add(self)

    @classmethod
    def open(cls, path: str | os.PathLike[str], flags: int, *, is_shared: bool = False) -> Self:
        """Errors: OSError."""
        while True:
            forks = _forks
            opened = cls(posix.open(path, flags, 0o600), is_shared=is_shared)
            if forks == _forks:  # otherwise a child has a copy that it does not know of
                return opened
            opened.close()

    def fileno(self) -> int:
        """Errors: OSError if it was closed, by anybody."""
        if not self.is_open():
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        return self._fd

    def is_open(self) -> bool:
        """False once the number is free, or stands for something else."""
        try:
            if not os.path.samestat(posix.fstat(self._fd), self.stat):
                return False
            return not self._position or posix.lseek(self._fd, 0, os.SEEK_CUR) == self._position
        except OSError as error:
            if error.errno is None:  # from a signal handler
                raise
            return False

    def is_at(self, path: str | os.PathLike[str]) -> bool:
        """True if it is open, and ``path`` still leads to its file. Errors: OSError."""
        try:
            return self.is_open() and os.path.samestat(posix.stat(path), self.stat)
        except FileNotFoundError:
            return False

    def close(self) -> None:
        """Close it, unless that has happened. A lock stays for as long as another process has a copy."""
        is_open = self.is_open()
        fd, self._fd = self._fd, -1
        if is_open and fd >= 0:
            posix.close(fd)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if not is_finalizing():  # modules may be gone, and descriptors end with the process
            self.close()


def uninterrupted(*calls: Callable[[], Any]) -> list[Any]:
    """Make calls of built-in functions with no Python code in between, so that no signal handler can run there."""
    return list(map(operator.call, calls))


def _count_fork() -> None:
    global _forks
    _forks += 1


def _close_unshared() -> None:
    for descriptor in list(_unshared):
        descriptor.close()


os.register_at_fork(after_in_parent=_count_fork, after_in_child=_close_unshared)
