"""Tells a database directory from its copies (docs/design/backups.md#branches)."""

from __future__ import annotations

import os
import struct
from contextlib import suppress

_AT_FDCWD, _STATX_BTIME = -100, 0x800
_STATX = struct.Struct("=I76xqI164x")
"""stx_mask and stx_btime of statx(2), which has the same layout on all architectures."""


def timeline_of(path: str, known: str) -> str:
    """INODE-BIRTH of a folder, which a rename keeps and a copy does not; ``known`` if that names the same folder.

    Inodes alone repeat, on another disk or after a deletion, and some file systems change them at every mount. So an
    exact birth time decides alone on Linux, where a copy cannot be given one. Errors: OSError.
    """
    found = os.stat(path)
    linux_birth = _linux_birth(path)
    birth = str(getattr(found, "st_birthtime", "")) or linux_birth
    known_inode, _, known_birth = known.partition("-")
    if linux_birth == known_birth and linux_birth.partition(".")[2].strip("0"):
        return known
    is_same = known_inode == str(found.st_ino) and (birth == known_birth or "" in (birth, known_birth))
    return known if is_same else f"{found.st_ino}-{birth}"


def _linux_birth(path: str) -> str:
    """Empty if the file system, the C library or a sandbox does not tell it."""
    with suppress(ImportError, AttributeError, OSError):
        import ctypes

        buffer = ctypes.create_string_buffer(_STATX.size)
        if ctypes.CDLL(None).statx(_AT_FDCWD, os.fsencode(path), 0, _STATX_BTIME, buffer) == 0:
            mask, seconds, nanoseconds = _STATX.unpack(buffer.raw)
            return f"{seconds}.{nanoseconds:09d}" if mask & _STATX_BTIME else ""
    return ""
