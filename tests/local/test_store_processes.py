"""flaredb server --processes: several stores under one process."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from typing import Any

import pytest

from flaredb.engine.rocks import open_rocks
from flaredb.local.store_processes import count_of, fitting_count, flags_of, prepare
from flaredb.local.waiting import wait_until
from flaredb.model.errors import ConfigError
from flaredb.pd_member.start import begin_alone
from flaredb.server.settings.settings import StoreSettings, load_store_settings
from flaredb.status.pd_http import Pd
from flaredb.store.replicas.bootstrap import write_store_ident
from tests.cli.rig import run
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
    }
    advertised = flags_of(settings(**{"peer-addr": "127.0.0.1:30000", "advertise-addr": "a1:20160"}), 2)
    assert advertised["peer-addr"] == "127.0.0.1:30001"
    assert advertised["advertise-addr"] == "a1:20161"


def test_no_two_stores_have_the_same_port() -> None:
    assert settings().port_offsets(22) == [*range(10), *range(30, 40), 60, 61]
    assert settings(**{"peer-addr": "127.0.0.1:20161", "status-addr": "127.0.0.1:20162"}).port_offsets(3) == [0, 3, 6]
    assert settings(**{"advertise-addr": "a:1", "advertise-peer-addr": "a:3"}).port_offsets(3) == [0, 1, 4]
    assert settings(**{"advertise-addr": "a:1", "advertise-peer-addr": "b:2"}).port_offsets(3) == [0, 1, 2]
    assert len({port + more for more in settings().port_offsets(128) for port in (20160, 20170, 20180)}) == 3 * 128
    with pytest.raises(ConfigError, match="out of range"):
        flags_of(settings(addr="127.0.0.1:65520"), 8)


def machine_with(monkeypatch: pytest.MonkeyPatch, cores: int, gib: int) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(cores), raising=False)
    monkeypatch.setattr("flaredb.server.settings.memory._machine_bytes", lambda: gib << 30)


@pytest.mark.parametrize(
    ("cores", "gib", "files", "count"),
    [
        (64, 256, {}, 64),
        (512, 4096, {}, 128),
        (64, 16, {}, 8),
        (4, 1, {}, 1),
        (64, 256, {"a/cpu.max": "650000 100000", "a/cpu.stat": "usage_usec 1", "a/b/cpu.max": "max 100000"}, 6),
        (64, 256, {"a/b/cpu.max": "50000 100000", "a/b/cpu.stat": "usage_usec 1"}, 1),
        (64, 256, {"a/memory.max": 5 << 30, "a/b/memory.max": "max"}, 5),
        (64, 256, {"cpu/a/cpu.cfs_quota_us": 3000, "cpu/a/cpu.cfs_period_us": 1000, "cpu/a/cpuacct.usage": 1}, 3),
        (64, 256, {"cpu/a/cpu.cfs_quota_us": 3000, "cpu/a/cpu.cfs_period_us": 1000}, 3),
        (64, 256, {"cpu/b/cpu.cfs_quota_us": 2000, "cpu/b/cpu.cfs_period_us": 1000, "cpu/cpu.cfs_quota_us": -1}, 2),
        (64, 256, {"memory/b/memory.limit_in_bytes": 1 << 30, "memory/a/b/memory.limit_in_bytes": 7 << 30}, 7),
        (64, 256, {"memory/a/memory.limit_in_bytes": 7 << 30}, 7),
    ],
)
def test_auto_follows_the_cores_and_the_memory(tmp_path, monkeypatch, cores, gib, files, count) -> None:
    machine_with(monkeypatch, cores, gib)
    groups = {"proc/self/cgroup": "2:memory:/a/b\n1:cpu,cpuacct:/a/b\n0::/a/b\n"}
    write(tmp_path, groups | {f"sys/fs/cgroup/{name}": text for name, text in files.items()})
    assert fitting_count(settings(), root=tmp_path) == count


def write(directory: Path, files: dict[str, Any]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(str(text))


def start(directory: Path, processes: int | str) -> int:
    """How many processes a start would run."""
    given = load_store_settings(None, {"processes": processes, "storage": {"data-dir": str(directory)}})
    count = count_of(given)
    return count and len(prepare(given, count, ["server"]))


def test_no_start_overlooks_or_overwrites_the_data_of_other_stores(tmp_path, monkeypatch) -> None:
    machine_with(monkeypatch, cores=1, gib=1)
    for number in (1, 2):
        (tmp_path / f"store-{number}").mkdir()
    assert start(tmp_path, 0) == start(tmp_path, "auto") == 0
    write(tmp_path, {"store-1/CURRENT": 1, "store-2/CURRENT": 2})
    assert [start(tmp_path, processes) for processes in (2, 4, "auto")] == [2, 4, 2]
    with pytest.raises(ConfigError, match=r"several stores \(store-1, store-2\): start them with --processes 2"):
        start(tmp_path, 0)
    with pytest.raises(ConfigError, match=r"also has the data of store-2: start with --processes 2"):
        start(tmp_path, 1)

    (tmp_path / "CURRENT").touch()
    for processes in (2, "auto"):
        with pytest.raises(ConfigError, match=r"beside store-1, store-2, .*/store-3, and start with --processes 3"):
            start(tmp_path, processes)


@pytest.mark.parametrize("renames", range(9))
def test_a_single_store_becomes_the_first_even_if_the_move_is_interrupted(tmp_path, monkeypatch, renames) -> None:
    own = {name: name for name in ("CURRENT", "000004.log", "000007.sst", "MANIFEST-000005", "HEALTH", "snap/1")}
    others = {"store.toml": "", "lost+found/1": "", "damaged-1/CURRENT": ""}
    write(tmp_path, own | others)
    allowed = [os.rename] * renames
    with monkeypatch.context() as patched, suppress(IndexError):
        patched.setattr(os, "rename", lambda *paths: allowed.pop()(*paths))
        start(tmp_path, 2)
    with pytest.raises(ConfigError, match="several stores"):
        start(tmp_path, 0)
    assert start(tmp_path, 2) == 2
    found = {str(path.relative_to(tmp_path)): path.read_text() for path in tmp_path.rglob("*") if path.is_file()}
    assert found == others | {f"store-1/{name}": name for name in own}


def test_files_that_only_have_the_names_of_a_stores_stay(tmp_path) -> None:
    write(tmp_path, {"snap/editor/notes": "", "VERSION": "1.0", "20240131.log": ""})
    before = {*tmp_path.rglob("*")}
    assert (start(tmp_path, 2), {*tmp_path.rglob("*")}) == (2, before)


def test_the_files_of_pd_are_not_taken_for_those_of_an_older_store(tmp_path) -> None:
    with closing(open_rocks(tmp_path / "pd")) as pd, closing(open_rocks(tmp_path / "store")) as store:
        begin_alone(pd, Random(1))
        write_store_ident(store, 1, 1)
    with pytest.raises(ConfigError, match="data of PD"):
        start(tmp_path / "pd", 2)
    assert start(tmp_path / "store", 2) == 2
    assert sorted(tmp_path.rglob("CURRENT")) == [tmp_path / "pd/CURRENT", tmp_path / "store/store-1/CURRENT"]


@pytest.mark.parametrize("text", ["129", "-1", "many", "1.5"])
def test_a_wrong_number_is_refused(text: str) -> None:
    ran = run("server", "--pd", "127.0.0.1:1", "--processes", text)
    assert ran.code == 2
    assert '"auto" or a whole number of at most 128' in ran.err


def test_the_flag_wins_over_the_variable_and_that_over_the_file(tmp_path, monkeypatch) -> None:
    write(tmp_path, {"store.toml": "processes = 1", **{f"store-{number}/CURRENT": "" for number in range(1, 5)}})
    command = ("server", "--pd", "127.0.0.1:1", "--config", str(tmp_path / "store.toml"), "--data-dir", str(tmp_path))
    assert "also has the data of store-2" in run(*command).err
    monkeypatch.setenv("FLAREDB_PROCESSES", "2")
    assert "also has the data of store-3" in run(*command).err
    assert "also has the data of store-4" in run(*command, "--processes=3").err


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
    ready = ("ctl", "ready", f"127.0.0.1:{machine.first_port + 20}", "--pd", machine.pd)
    assert wait_until(lambda: run(*ready, "--all").code == 0, HANG_S)
    with pytest.raises(ConfigError, match="in use by a running store"):
        start(machine.directory / "flaredb-store/store-1", 2)
    machine.stores.send_signal(signal.SIGSTOP)
    try:
        os.kill(pids[1], signal.SIGKILL)
        assert wait_until(lambda: run(*ready).code == 0, HANG_S)
        assert run(*ready, "--all").code == 1
    finally:
        machine.stores.send_signal(signal.SIGCONT)
    assert wait_until(lambda: machine.ready(2)["pid"] != pids[1], HANG_S), machine.log()
    assert re.search(r"a server has ended, and is started again .*\[number=2\] \[exit_status=-9\]", machine.log())

    pd = Pd(machine.pd)
    pd.post("/config", {"max-replicas": 1})
    removal = ("ctl", "store", "delete", str(machine.ready(1)["store_id"]), "--wait", "--yes", "--pd", machine.pd)
    assert wait_until(lambda: run(*removal).code == 0, HANG_S)
    os.kill(pids[0], signal.SIGKILL)
    assert wait_until(lambda: "was removed" in run(*ready).out, HANG_S), machine.log()
    assert wait_until(lambda: run(*ready, "--all").code == 0, HANG_S), "the first store's address leads to the others"
    shutil.rmtree(machine.directory / "flaredb-store/store-1")
    assert wait_until(lambda: len(pd.stores()) == 3 and machine.ready(1)["pid"] != pids[0], HANG_S), "a new one starts"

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


@pytest.mark.parametrize("removed", range(3))
def test_a_removed_store_keeps_its_share_of_the_memory_for_its_successor(tmp_path, removed) -> None:
    write(tmp_path, {f"store-{number + 1}/REMOVED": "" for number in range(removed)})
    tables = {"processes": 2, "memory-usage-limit": "1GiB", "storage": {"data-dir": str(tmp_path)}}
    commands = prepare(load_store_settings(None, tables), 2, ["server"])
    assert [f"--memory-usage-limit={512 << 20}" in each.arguments for each in commands] == [True, True]
