"""The CPU time, memory and disk that the servers of a cluster use."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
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

    def written_bytes(self) -> int:
        """What a server has written to its disk, on average."""
        return sum(self._facts("io", "write_bytes")) // len(self.children)

    def read_bytes(self) -> int:
        """What all have read from their disks."""
        return sum(self._facts("io", "read_bytes"))

    def fill_page_cache(self) -> bool:
        """Read all data files once. False, and nothing is read, if the free memory could not hold them."""
        if sum(self.disk_mib()) << 20 > _available_bytes():
            return False
        files = [path for child in self.children for path in (self.directory / child.name).rglob("*") if path.is_file()]
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(_read_file, files))
        return True

    def disk_mib(self) -> list[int]:
        """Of each."""
        return [_disk_bytes(self.directory / child.name) >> 20 for child in self.children]

    def __str__(self) -> str:
        now, peak = ([kib >> 10 for kib in self._facts("status", name)] for name in ("VmRSS", "VmHWM"))
        return f"disk {self.disk_mib()} MiB, memory {now} MiB, at most {peak}"

    def _facts(self, file: str, name: str) -> list[int]:
        texts = (Path(f"/proc/{child.pid}/{file}").read_text() for child in self.children if child.is_running())
        return [int(text.split(f"\n{name}:")[1].split()[0]) for text in texts]


def _available_bytes() -> int:
    return int(Path("/proc/meminfo").read_text().split("MemAvailable:")[1].split()[0]) << 10


def _read_file(path: Path) -> None:
    buffer = bytearray(1 << 20)
    with suppress(FileNotFoundError), open(path, "rb", buffering=0) as file:
        while file.readinto(buffer):
            pass


def _disk_bytes(directory: Path) -> int:
    total = 0
    for folder, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):
                total += os.stat(os.path.join(folder, name)).st_blocks * 512
    return total
