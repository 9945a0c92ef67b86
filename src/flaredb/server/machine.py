"""Which of its machine's disks a process uses."""

import hashlib
from pathlib import Path

from flaredb.rpc.this_process import machine_id


def disk_id(directory: str | Path) -> int:
    """A number above 0 that is equal for directories on the same file system; 0 if that cannot be found out."""
    try:
        name = f"{machine_id()}/{Path(directory).stat().st_dev}"
    except OSError:
        return 0
    return int.from_bytes(hashlib.sha256(name.encode()).digest()[:7]) + 1
