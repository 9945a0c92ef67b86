"""Which machine a process runs on, and which of its disks it uses."""

from __future__ import annotations

import hashlib
import socket
from pathlib import Path


def machine_id() -> int:
    """A number above 0 that is equal for processes which share a clock, also in different containers."""
    try:
        name = Path("/proc/sys/kernel/random/boot_id").read_bytes()
    except OSError:
        name = socket.gethostname().encode()
    return int.from_bytes(hashlib.sha256(name).digest()[:7]) + 1


def disk_id(directory: str | Path) -> int:
    """A number above 0 that is equal for directories on the same file system; 0 if that cannot be found out."""
    try:
        name = f"{machine_id()}/{Path(directory).stat().st_dev}"
    except OSError:
        return 0
    return int.from_bytes(hashlib.sha256(name.encode()).digest()[:7]) + 1
