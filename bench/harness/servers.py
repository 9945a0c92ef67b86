"""The CPU time, memory and disk that the servers of a cluster use."""

import os
from contextlib import suppress
from pathlib import Path

from bench.harness.machine import cpu_seconds

from flaredb.local.processes import Child


class Servers:
    """The processes that hold data. Each has a directory of its name."""

    def __init__(self, directory: Path, children: list[Child]) -> None:
        self.directory = directory
        self.children = children

    def cpu_s(self) -> float:
        """Of all that run."""
        return cpu_seconds([child.pid for child in self.children if child.is_running()])

    def take_peak_memory_mib(self) -> int:
        """The most resident memory that any of them has had since the last call."""
        peaks = [0]
        for child in filter(Child.is_running, self.children):
            with suppress(OSError, IndexError):  # it has just ended
                peaks.append(int(Path(f"/proc/{child.pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10)
                Path(f"/proc/{child.pid}/clear_refs").write_text("5")
        return max(peaks)

    def disk_mib(self) -> list[int]:
        """Of each."""
        return [_disk_bytes(self.directory / child.name) >> 20 for child in self.children]


def _disk_bytes(directory: Path) -> int:
    total = 0
    for folder, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):
                total += os.stat(os.path.join(folder, name)).st_blocks * 512
    return total
