"""The control groups of this process, in version 1 or 2."""

import os
from collections.abc import Iterator
from pathlib import Path, PurePosixPath


def cgroup_directories(controller: str, root: Path = Path("/")) -> Iterator[Path]:
    """The directories of this process's control group for ``controller``, and of those above it. Some may not exist.

    In a container the groups above its own are not visible, and that one may be mounted as the root.
    """
    mount = root / "sys/fs/cgroup"
    for line in read_text(root / "proc/self/cgroup").splitlines():
        controllers, _, path = line.partition(":")[2].partition(":")
        if not controllers or controller in controllers.split(","):
            top = mount / controller if controllers else mount
            group = PurePosixPath(path.lstrip("/"))
            below_mount = (PurePosixPath(*group.parts[skipped:]) for skipped in range(len(group.parts)))
            group = next((each for each in below_mount if os.path.isdir(top / each)), group)
            yield from (top / directory for directory in (group, *group.parents))


def read_text(path: Path) -> str:
    """The text of a file of the kernel; "" if it cannot be read."""
    try:
        return path.read_text(encoding="utf-8", errors="surrogateescape")
    except OSError:
        return ""
