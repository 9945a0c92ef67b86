"""``flaredb demo`` and its tour as a newcomer runs them: real processes, and nothing left behind."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from bench.harness.official_client import connected

import flaredb.cli.demo as demo_module
from flaredb.cli.demo import DemoOptions
from flaredb.local.plan import PEER_PORT, STATUS_PORT, STORE_PORT, private_plan
from flaredb.local.ports import HOST
from flaredb.local.probe import Probe
from flaredb.local.processes import Processes
from flaredb.local.waiting import wait_until
from tests.integration.cluster import PORTS
from tests.patience import HANG_S

pytestmark = pytest.mark.process

SOON_S = 60.0


@contextlib.contextmanager
def demo(directory: Path, *options: str) -> Iterator[tuple[subprocess.Popen[str], dict[str, Any]]]:
    """A running demo and what its ready file says; ended with SIGINT if it still runs."""
    ready = directory / "ready.json"
    command = [sys.executable, "-m", "flaredb", "demo", "--ready-file", str(ready), *options]
    temporary = directory / "tmp"
    temporary.mkdir(exist_ok=True)
    output = directory / "output.txt"
    with output.open("w") as out:
        process = subprocess.Popen(
            command, stdout=out, stderr=subprocess.STDOUT, text=True, env=os.environ | {"TMPDIR": str(temporary)}
        )
    try:
        assert wait_until(lambda: ready.exists() or process.poll() is not None, HANG_S)
        assert process.poll() is None, output.read_text()
        yield process, json.loads(ready.read_text())
    finally:
        if process.poll() is None:
            process.send_signal(signal.SIGINT)
        try:
            process.wait(HANG_S)
        except subprocess.TimeoutExpired:
            process.kill()
            raise


def is_alive(pid: int) -> bool:
    """True unless the process is gone."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def pids_of(facts: dict[str, Any]) -> list[int]:
    return [*(member["pid"] for member in facts["pds"]), *(store["pid"] for store in facts["stores"])]


@contextlib.contextmanager
def listened_on(*ports: int) -> Iterator[None]:
    """This test listens on these ports, or somebody who does not end soon. The demos of other tests end soon."""
    with contextlib.ExitStack() as held:

        def is_held(port: int) -> bool:
            with contextlib.suppress(OSError):
                held.enter_context(socket.create_server((HOST, port)))
                return True
            return False

        for port in ports:
            wait_until(partial(is_held, port), SOON_S)
        yield


def free_port() -> str:
    return str(PORTS.pick())


def test_demo_serves_an_unmodified_client_and_leaves_nothing(tmp_path: Path) -> None:
    port = free_port()
    with demo(tmp_path, "--pd-port", port) as (process, facts):
        assert facts["pd"] == f"127.0.0.1:{port}"
        assert len(facts["stores"]) == 3
        assert len({store["id"] for store in facts["stores"]}) == 3
        with connected(facts["pd"]) as client:
            client.put(b"hello", b"world")
            client.batch_put({b"A": b"1", b"Z": b"2"})
            assert client.get(b"hello") == b"world"
            assert client.scan(b"", None, 10) == [(b"A", b"1"), (b"Z", b"2"), (b"hello", b"world")]
        with Probe(facts["pd"]) as probe:
            regions = probe.regions()
        assert [region.range_text for region in regions] == ["[-inf, raw 'L')", "[raw 'L', +inf)"]
        assert all(len(region.meta.peers) == 3 for region in regions)
        process.send_signal(signal.SIGINT)
        assert process.wait(HANG_S) == 0
    lines = (tmp_path / "output.txt").read_text().splitlines()
    screen = lines[: next(number for number, line in enumerate(lines) if line.startswith("Ready in ")) + 1]
    assert len(screen) <= 14
    assert not any(is_alive(pid) for pid in pids_of(facts))
    assert sorted(path.name for path in tmp_path.iterdir()) == ["output.txt", "tmp"]
    assert not list((tmp_path / "tmp").iterdir())


@pytest.mark.thorough
def test_demo_keeps_its_data_directory(tmp_path: Path) -> None:
    data = tmp_path / "data"
    options = ("--data-dir", str(data), "--stores", "1", "--split-keys", "g,hex:78", "--pd-port", free_port())
    # Another demo of this machine could take the usual ports between the two starts.
    with listened_on(STORE_PORT, PEER_PORT, STATUS_PORT):
        with demo(tmp_path, *options) as (_, facts), connected(facts["pd"]) as client:
            client.batch_put({b"a": b"1", b"m": b"2", b"z": b"3"})
        with demo(tmp_path, "--data-dir", str(data)) as (_, again):
            check_is_kept(facts, again)


def check_is_kept(facts: dict[str, Any], again: dict[str, Any]) -> None:
    assert again["pd"] == facts["pd"]
    assert [store["address"] for store in again["stores"]] == [store["address"] for store in facts["stores"]]
    with connected(again["pd"]) as client:
        assert client.scan(b"", None, 10) == [(b"a", b"1"), (b"m", b"2"), (b"z", b"3")]
    with Probe(again["pd"]) as probe:
        assert [region.meta.start_key for region in probe.regions()] == [b"", b"g", b"x"]


def test_killed_demo_takes_its_processes_along(tmp_path: Path) -> None:
    with demo(tmp_path, "--stores", "1", "--pd-port", free_port()) as (process, facts):
        process.kill()
        process.wait()
    assert wait_until(lambda: not any(is_alive(pid) for pid in pids_of(facts)), HANG_S)


@pytest.mark.thorough
def test_a_port_taken_after_it_was_looked_at_makes_the_demo_try_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.create_server((HOST, 0)) as quicker:
        taken = quicker.getsockname()[1]
        first = private_plan(2, (), PORTS)
        plans = [replace(first, stores=(first.stores[0], replace(first.stores[1], peer=taken)))]
        look = demo_module._plan
        monkeypatch.setattr(demo_module, "_plan", lambda *given: plans.pop() if plans else look(*given))
        with Processes(tmp_path) as processes:
            cluster, regions = demo_module._started(DemoOptions(), tmp_path, processes, {})
            with connected(cluster.plan.pd_address) as client:
                client.put(b"a", b"1")
                assert client.get(b"a") == b"1"
    assert (regions, len(cluster.stores)) == (1, 2)
    assert cluster.plan.pd_address == first.pd_address
    assert cluster.plan.stores[0] == first.stores[0]
    assert cluster.plan.stores[1].peer != taken


def test_store_file_that_a_store_refuses_is_told(tmp_path: Path) -> None:
    config = tmp_path / "store.toml"
    config.write_text("[raftstore]\nraft-hearbeat-ticks = 3\n")
    command = [sys.executable, "-m", "flaredb", "demo", "--config", str(config)]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=HANG_S)
    assert ran.returncode == 2
    assert "did you mean raftstore.raft-heartbeat-ticks?" in ran.stderr


@pytest.mark.thorough  # `make demo` runs the same
def test_tour_verifies_everything_and_ends_by_itself(tmp_path: Path) -> None:
    ran = subprocess.run(
        [sys.executable, "-m", "flaredb", "demo", "--tour", "--pd-port", free_port()],
        capture_output=True,
        text=True,
        timeout=HANG_S,
        env=os.environ | {"TMPDIR": str(tmp_path)},
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr
    for part in (
        "start",
        "load",
        "read back",
        "scan",
        "kill",
        "go on",
        "restart",
        "grow",
        "drain",
        "compare",
        "kill PD",
        "verify",
    ):
        assert f" {part} " in ran.stdout
    after_the_kill = ran.stdout.partition("ended by SIGKILL")[2]
    for said in ("one transaction wrote order 2", "the same watch", "the hold has", "the watch missed nothing"):
        assert said in after_the_kill
    assert "nothing was lost when a leader's process was killed" in ran.stdout
    assert not list(tmp_path.iterdir())
