"""Measures the CPU time of the store's loop, and how much the cores on which it may run have left."""

import asyncio
import os
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

from flaredb.model.cpu_load import PERIOD_MS, CpuLoad
from flaredb.rpc.this_process import machine_id
from flaredb.server.cgroups import cgroup_directories, read_text
from flaredb.store.placement.load import LoadWindow

_UNREADABLE = (OSError, ValueError, LookupError)


class _Pool(NamedTuple):
    """Cores that processes share: those that this one may run on, or the quota of a control group."""

    cores: float
    used_s: float
    """CPU time of all processes since some moment."""


class CpuMeter:
    """Each ``read`` covers the time since the last. Use it on the thread that is to be measured."""

    def __init__(
        self,
        polled_s: Callable[[], float],
        root: Path = Path("/"),
        now_s: Callable[[], float] = time.monotonic,
        thread_s: Callable[[], float] = time.thread_time,
    ) -> None:
        """``polled_s``: the time that the thread has spent in idle polling."""
        self._worked_s: Callable[[], float] = lambda: thread_s() - polled_s()
        self._now_s = now_s
        self._root = root
        self._machine = machine_id()
        self._last = now_s(), self._worked_s(), self._pools()
        self._timer: asyncio.TimerHandle | None = None

    def start(self, window: LoadWindow, on_news: Callable[[], None]) -> None:
        """End a period of the window at every PERIOD_MS. ``on_news`` is called if PD should hear of it at once."""

        def end_period() -> None:
            self.start(window, on_news)
            seconds = self._now_s() - self._last[0]
            if window.end_period(self.read(), seconds):
                on_news()

        self._timer = asyncio.get_running_loop().call_later(PERIOD_MS / 1000, end_period)

    def stop(self) -> None:
        """End what ``start`` began."""
        if self._timer is not None:
            self._timer.cancel()

    def read(self) -> CpuLoad:
        """The thread's load, and that of the pool with the fewest idle cores."""
        (since_s, before_s, before), self._last = self._last, (self._now_s(), self._worked_s(), self._pools())
        now_s, worked_s, pools = self._last
        seconds = max(now_s - since_s, 0.001)
        found = []
        for name, pool in pools.items():
            if name in before:
                used = min(max((pool.used_s - before[name].used_s) / seconds, 0.0), pool.cores)
                found.append((pool.cores - used, used, name))
        if not any(name.startswith("cpu") for _, _, name in found):  # the system is not Linux
            cores = os.cpu_count() or 1
            used = min(os.getloadavg()[0], cores)
            found.append((cores - used, used, ""))
        idle, used, name = min(found)
        load = min(max((worked_s - before_s) / seconds, 0.0), 1.0)
        return CpuLoad(load, idle, used, self._machine ^ crc32(name.encode()))

    def _pools(self) -> dict[str, _Pool]:
        pools = {}
        with suppress(*_UNREADABLE):
            pools.update(self._allowed_cores())
        for group in cgroup_directories("cpu", self._root):  # a running process may be put into another
            with suppress(*_UNREADABLE):
                if cores := _quota(group):  # its inode is the same in every container
                    pools[f"group {group.stat().st_ino}"] = _Pool(cores, _used_s(group))
        return pools

    def _allowed_cores(self) -> dict[str, _Pool]:
        """Time in which the hypervisor ran something else is not idle either."""
        allowed = {f"cpu{core}" for core in os.sched_getaffinity(0)} if hasattr(os, "sched_getaffinity") else set()
        lines = [line.split() for line in read_text(self._root / "proc/stat").splitlines() if line.startswith("cpu")]
        lines = [fields for fields in lines if fields[0] in allowed]
        if not lines:
            return {}
        idle_s = sum(int(fields[4]) + int(fields[5]) for fields in lines) / os.sysconf("SC_CLK_TCK")
        return {" ".join(fields[0] for fields in lines): _Pool(len(lines), len(lines) * self._now_s() - idle_s)}


def cores_quota(root: Path = Path("/")) -> float:
    """How many cores this process may use: its lowest quota, or the number of those on which it may run."""
    cores: list[float] = [len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1]
    for group in cgroup_directories("cpu", root):
        with suppress(*_UNREADABLE):
            cores.append(_quota(group))
    return min(filter(None, cores))


def _quota(group: Path) -> float:
    """The cores that a control group may use; 0 if it has no quota."""
    names = ("cpu.cfs_quota_us", "cpu.cfs_period_us")
    quota, period = read_text(group / "cpu.max").split() or (read_text(group / name) for name in names)
    return int(quota) / int(period) if quota.strip().isdecimal() else 0


def _used_s(group: Path) -> float:
    if (group / "cpu.max").exists():
        return int(dict(map(str.split, read_text(group / "cpu.stat").splitlines()))["usage_usec"]) / 1e6
    apart = Path(str(group).replace("fs/cgroup/cpu", "fs/cgroup/cpuacct", 1))  # if it is mounted by itself
    return int(read_text(group / "cpuacct.usage") or read_text(apart / "cpuacct.usage")) / 1e9
