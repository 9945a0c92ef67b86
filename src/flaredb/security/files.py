"""Replaces a file without giving anyone access who had none."""

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TextIO

ACL = "system.posix_acl_access"
"""The attribute in which Linux keeps a file's access list."""

_DEVICES = Path("/dev"), Path("/dev/fd")
"""Their entries are links to regular files if those are open, as /dev/stdout is after a redirection."""


@contextmanager
def replacing(path: Path, mode: int = 0o666, mode_max: int = 0o777) -> Iterator[TextIO]:
    """A file that gets the name ``path`` when the body ends without an error, so that nobody reads half of it.

    From the start it has the owner, the group and the rights of the file that it replaces, within ``mode_max``. A new
    one has ``mode``, less the umask. Errors: OSError.
    """
    former = path.stat() if path.exists() else None
    if former and (not stat.S_ISREG(former.st_mode) or path.absolute().parent in _DEVICES):
        raise OSError(errno.EINVAL, "Not a regular file", str(path))
    unfinished = path.with_name(f"{path.name}.{os.getpid()}.part")
    unfinished.unlink(missing_ok=True)
    handle = os.open(
        unfinished, os.O_WRONLY | os.O_CREAT | os.O_EXCL, former.st_mode & stat.S_IRWXU if former else mode
    )
    try:
        with open(handle, "w", encoding="utf-8", newline="") as file:
            if former:
                _take_rights(handle, path, former, mode_max)
            yield file
            file.flush()
            os.fsync(handle)
        unfinished.replace(path)
    except BaseException:
        unfinished.unlink(missing_ok=True)
        raise


def _take_rights(handle: int, path: Path, former: os.stat_result, mode_max: int) -> None:
    """The file stays private if it cannot get the group or the access list: the same mode would then admit others."""
    with suppress(OSError):  # only root may
        os.fchown(handle, former.st_uid, -1)
    with suppress(OSError):
        os.fchown(handle, -1, former.st_gid)
        if ACL in _attributes(path):
            os.setxattr(handle, ACL, os.getxattr(path, ACL))
        elif ACL in _attributes(handle):  # from its folder
            os.removexattr(handle, ACL)
        os.fchmod(handle, former.st_mode & mode_max)


def _attributes(file: Path | int) -> list[str]:
    try:
        return os.listxattr(file)
    except AttributeError, OSError:  # the system or the file system has none
        return []
