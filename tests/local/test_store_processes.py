"""flaredb server --processes: several stores under one process."""

from __future__ import annotations

import json
import os
import re
import signal
import socket
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from flaredb.local.store_processes import check, check_single, flags_of
from flaredb.local.waiting import wait_until
from flaredb.model.errors import ConfigError
from flaredb.server.settings.settings import StoreSettings, load_store_settings
from tests.patience import HANG_S
from tests.ports import pd_port, port_with


def settings(**server: Any) -> StoreSettings:
    return load_store_settings(None, {"server": server, "storage": {"data-dir": "data"}})


def test_each_store_has_ports_a_directory_and_files_of_its_own() -> None:
    given = {"server": {"labels": {"zone": "east"}}, "log": {"file": {"filename": "/log/store.log"}}}
    assert flags_of(load_store_settings(None, given), 3) == {
        "addr": "127.0.0.1:20162",
        "status-addr": "127.0.0.1:20182",
        "data-dir": "flaredb-store/store-3",
        "log-file": "/log/store-3.log",
        "labels": f"zone=east,host={socket.gethostname()}",
    }
    assert "labels" not in flags_of(settings(labels={"host": "a1"}), 1)
    advertised = flags_of(settings(**{"peer-addr": "127.0.0.1:30000", "advertise-addr": "a1:20160"}), 2)
    assert advertised["peer-addr"] == "127.0.0.1:30001"
    assert advertised["advertise-addr"] == "a1:20161"


def test_what_cannot_work_is_refused(tmp_path: Path) -> None:
    check(settings(), 10)
    with pytest.raises(ConfigError, match=r"server\.addr of store 4 and server\.status-addr of store 1"):
        check(settings(**{"status-addr": "127.0.0.1:20163"}), 4)
    (tmp_path / "CURRENT").touch()
    with pytest.raises(ConfigError, match="data of a single store"):
        check(load_store_settings(None, {"storage": {"data-dir": str(tmp_path)}}), 2)


def test_no_start_overlooks_or_overwrites_the_data_of_other_stores(tmp_path: Path) -> None:
    given = load_store_settings(None, {"storage": {"data-dir": str(tmp_path)}})
    for number in (1, 2):
        (tmp_path / f"store-{number}").mkdir()
    check_single(given)
    for number in (1, 2):
        (tmp_path / f"store-{number}" / "CURRENT").touch()
    check(given, 2)
    check(given, 4)
    with pytest.raises(ConfigError, match=r"several stores \(store-1, store-2\): start them with --processes 2"):
        check_single(given)
    with pytest.raises(ConfigError, match=r"also has the data of store-2: start with --processes 2"):
        check(given, 1)

    (tmp_path / "CURRENT").touch()
    with pytest.raises(ConfigError, match=r"beside store-1, store-2, .*/store-3, and start with --processes 3"):
        check(given, 2)


@pytest.mark.process
def test_a_store_does_not_start_where_processes_was_forgotten(tmp_path: Path) -> None:
    (tmp_path / "s1" / "store-1").mkdir(parents=True)
    (tmp_path / "s1" / "store-1" / "CURRENT").touch()
    command = [sys.executable, "-m", "flaredb", "server", "--data-dir", "s1", "--pd", "127.0.0.1:1"]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=HANG_S, check=False)
    assert ended.returncode == 2
    assert "start them with --processes 1" in ended.stderr
    assert [path.name for path in (tmp_path / "s1").iterdir()] == ["store-1"]


class Machine:
    """PD, and a machine with three stores."""

    def __init__(self, directory: Path) -> None:
        self.pd = f"127.0.0.1:{pd_port()}"
        base = port_with(1, 2, 10, 11, 12, 20, 21, 22)  # for clients, peers and status pages
        self.directory = directory
        self.first_port = base
        self._started = [
            self._start("pd", "--client-urls", f"http://{self.pd}", "--initial-stores", "3"),
            self._start(
                *("server", "--pd-endpoints", self.pd, "--processes", "3", "--memory-usage-limit", "3GiB"),
                *("--addr", f"127.0.0.1:{base}", "--status-addr", f"127.0.0.1:{base + 20}"),
                *("--ready-file", "store.json"),
            ),
        ]
        self.stores = self._started[1]

    def _start(self, *arguments: str) -> subprocess.Popen[bytes]:
        with open(self.directory / f"{arguments[0]}.log", "wb") as log:
            return subprocess.Popen([sys.executable, "-m", "flaredb", *arguments], cwd=self.directory, stderr=log)

    def log(self) -> str:
        return (self.directory / "server.log").read_text(encoding="utf-8")

    def ready(self, number: int) -> dict[str, Any]:
        """The ready file of a store; empty if there is none."""
        file = self.directory / f"store-{number}.json"
        return json.loads(file.read_bytes()) if file.exists() else {}

    def close(self) -> None:
        for process in reversed(self._started):
            process.terminate()
            process.wait(HANG_S)


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    running = Machine(tmp_path)
    try:
        yield running
    finally:
        running.close()


@pytest.mark.thorough
@pytest.mark.process
def test_several_stores_run_are_started_again_and_end_together(machine: Machine) -> None:
    assert wait_until(lambda: all(machine.ready(number) for number in (1, 2, 3)), HANG_S), machine.log()
    with urllib.request.urlopen(f"http://{machine.pd}/pd/api/v1/stores") as answer:
        stores = [item["store"] for item in json.load(answer)["stores"]]
    assert {store["address"] for store in stores} == {f"127.0.0.1:{machine.first_port + number}" for number in range(3)}
    assert all(store["labels"] == [{"key": "host", "value": socket.gethostname()}] for store in stores)
    with urllib.request.urlopen(f"http://127.0.0.1:{machine.first_port + 21}/config") as answer:
        config = json.load(answer)
    assert (config["memory-usage-limit"], config["rocksdb"]["write-buffer-size"]) == ("1GiB", "112MiB")

    pids = [machine.ready(number)["pid"] for number in (1, 2, 3)]
    os.kill(pids[1], signal.SIGKILL)
    assert wait_until(lambda: machine.ready(2)["pid"] != pids[1], HANG_S), machine.log()
    assert re.search(r"a server has ended, and is started again .*\[number=2\] \[exit_status=-9\]", machine.log())

    machine.stores.terminate()
    assert machine.stores.wait(HANG_S) == 0
    for pid in (pids[0], pids[2], machine.ready(2)["pid"]):
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)


@pytest.mark.process
@pytest.mark.thorough
def test_stores_end_when_the_process_above_them_is_killed(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "flaredb", "server", "--processes", "2", "--pd", "127.0.0.1:1"]
    above = subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.DEVNULL)
    below = Path(f"/proc/{above.pid}/task/{above.pid}/children")
    try:
        assert wait_until(lambda: len(below.read_text(encoding="ascii").split()) == 2, HANG_S)
        pids = below.read_text(encoding="ascii").split()
    finally:
        above.kill()
        above.wait()
    assert wait_until(lambda: not any(os.path.exists(f"/proc/{pid}") for pid in pids), HANG_S)
