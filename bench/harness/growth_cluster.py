"""Clusters with default settings for ``bench growth``, and what their processes use."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

from bench.harness.load.kv_load import cpu_seconds

from flaredb.local.ports import HOST, PortPicker
from flaredb.local.processes import Child, Processes
from flaredb.server.settings.toml_file import dump_toml
from flaredb.status.pd_http import Pd

STORES = 3
START_SECONDS_MAX = 120.0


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


class GrowingCluster(Servers):
    """PD and three stores, started as a user would. ``processes`` ends them."""

    def __init__(
        self, directory: Path, processes: Processes, store_tables: Mapping[str, Any], split_keys: Sequence[str] = ()
    ) -> None:
        super().__init__(directory, [])
        directory.mkdir(exist_ok=True)
        self._processes = processes
        self._picker = PortPicker()
        self._config = directory / "store.toml"
        self._config.write_text(dump_toml(store_tables), encoding="utf-8")
        self.address = self._new_address()
        self.pd = Pd(self.address)
        urls = ["--client-urls", f"http://{self.address}", "--peer-urls", f"http://{self._new_address()}"]
        layout = ["--initial-stores", str(STORES), *(["--split-keys", ",".join(split_keys)] if split_keys else [])]
        self._pd_child = self._start("pd", ["pd", *urls, *layout])
        stores = [self.add_store() for _ in range(STORES)]
        for child in (self._pd_child, *stores):
            child.wait_ready(START_SECONDS_MAX)

    @property
    def pids(self) -> list[int]:
        """Of PD and the stores."""
        return [child.pid for child in (self._pd_child, *self.children)]

    def add_store(self) -> Child:
        """Start one more, without waiting for it."""
        words = ["server", "--config", str(self._config), "--pd-endpoints", self.address]
        for flag in ("--addr", "--status-addr", "--peer-addr"):
            words += [flag, self._new_address()]
        self.children.append(self._start(f"store-{len(self.children) + 1}", words))
        return self.children[-1]

    def is_caught_up(self) -> bool:
        """True if no leader reports a replica that lags or is silent."""
        return not any(region.pending or region.down for region in self.pd.regions())

    def replicas(self) -> list[int]:
        """Of each store, as PD knows."""
        return [store.regions for store in self.pd.stores()]

    def is_even(self) -> bool:
        """True if nothing moves, and the store with the least data lacks at most a tenth of the mean, or what whole
        regions cannot even out, and leads half of its share.
        """
        stores = self.pd.stores()
        sizes, leaders = [store.region_mib for store in stores], [store.leaders for store in stores]
        if min(leaders) < sum(leaders) // (2 * len(self.children)):
            return False
        mean, largest = sum(sizes) / len(self.children), max(region.size_mib for region in self.pd.regions())
        is_shared = len(sizes) == len(self.children) and min(sizes) >= mean - max(mean / 10, 1.25 * largest)
        return is_shared and not self.pd.operators("region")

    def __str__(self) -> str:
        leaders = [store.leaders for store in self.pd.stores()]
        return f"{len(self.pd.regions())} regions, replicas {self.replicas()}, leaders {leaders}, {super().__str__()}"

    def _new_address(self) -> str:
        return f"{HOST}:{self._picker.pick()}"

    def _start(self, name: str, words: list[str]) -> Child:
        child = self._processes.add_flaredb(name, [*words, "--data-dir", str(self.directory / name)])
        child.start()
        return child
