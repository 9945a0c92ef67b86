"""Gives each of some processes the same small share of a core, by a control group of its own."""

import os
from contextlib import suppress
from pathlib import Path

from flaredb.server.cgroups import cgroup_directories, read_text

PERIOD_US = 20_000
"""A process that has used its share waits for the rest of this time."""

SHARE_MIN = 0.05
"""The kernel takes no smaller quota."""


class NoControlGroups(Exception):
    """This process may not limit others; the message says why."""


class CpuShares:
    """Makes its groups below the nearest group of this process that can have them."""

    def __init__(self, share: float | None) -> None:
        """Without a ``share`` it does nothing. Errors: NoControlGroups."""
        self.share = share
        self._made: list[Path] = []
        if share is None:
            return
        self._quota_us = round(share * PERIOD_US)
        able = (
            group
            for group in cgroup_directories("cpu")
            if (group / "cpu.cfs_quota_us").exists() or "cpu" in read_text(group / "cgroup.subtree_control").split()
        )
        parent = next(able, None)
        if parent is None or not os.access(parent, os.W_OK):
            raise NoControlGroups("no control group with the cpu controller can be written; that needs Linux and root")
        self._parents = [parent]
        if (parent / "cpu.cfs_quota_us").exists() and not (parent / "cpuacct.usage").exists():
            self._parents.append(Path(str(parent).replace("fs/cgroup/cpu", "fs/cgroup/cpuacct", 1)))

    def limit(self, pid: int) -> None:
        """Put a process, with all its threads, into a new group. Errors: NoControlGroups."""
        if self.share is None:
            return
        groups = [parent / f"flaredb-bench-{pid}" for parent in self._parents]
        try:
            for group in groups:
                group.mkdir()
                self._made.append(group)
                (group / "cgroup.procs").write_text(str(pid))
            if (groups[0] / "cpu.max").exists():
                (groups[0] / "cpu.max").write_text(f"{self._quota_us} {PERIOD_US}")
            else:
                (groups[0] / "cpu.cfs_period_us").write_text(str(PERIOD_US))
                (groups[0] / "cpu.cfs_quota_us").write_text(str(self._quota_us))
        except OSError as error:
            raise NoControlGroups(f"a control group cannot be set up: {error}") from None

    def lift(self) -> None:
        """Let all processes run at full speed again."""
        for group in self._made:
            for name, unlimited in ("cpu.max", "max"), ("cpu.cfs_quota_us", "-1"):
                if (group / name).exists():
                    (group / name).write_text(unlimited)

    def close(self) -> None:
        """Remove the groups. Pre: their processes have ended."""
        while self._made:
            with suppress(OSError):
                self._made.pop().rmdir()
