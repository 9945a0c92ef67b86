"""Server processes as they start: obeying the log settings, and refusing a data directory that is damaged."""

import json
import os
import signal
import subprocess
import sys
from asyncio import create_subprocess_exec
from asyncio.subprocess import PIPE
from pathlib import Path

import pytest

from flaredb.engine.base import CF_META
from flaredb.engine.rocks import open_rocks
from flaredb.local.processes import Processes
from flaredb.local.waiting import wait_until
from flaredb.model.ids import ClusterId, PeerId, RegionId, StoreId
from flaredb.model.keys import region_state_key
from flaredb.model.region import INITIAL_EPOCH, Peer, Region
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.pd.cluster.state import IDENT_KEY
from flaredb.server.pd.node import _core_config
from flaredb.server.settings.settings import load_pd_settings
from flaredb.store.replicas.bootstrap import create_regions, write_store_ident
from tests.patience import HANG_S
from tests.server.fake_pd import FakePd

pytestmark = pytest.mark.thorough


def flaredb(*arguments: str) -> list[str]:
    return [sys.executable, "-m", "flaredb", *arguments]


def pd_arguments(directory: Path) -> list[str]:
    """A PD on any free port."""
    return flaredb("pd", "--data-dir", str(directory), "--client-urls", "http://127.0.0.1:0")


def overwrite_record(directory: Path, key: bytes, value: bytes) -> None:
    engine = open_rocks(directory)
    batch = engine.batch()
    assert engine.get(CF_META, key) is not None, "the damage must hit a record that exists"
    batch.put(CF_META, key, value)
    engine.write(batch)
    engine.sync()
    engine.close()


def start_once(directory: Path, arguments: list[str]) -> None:
    """Run a server process until it serves."""
    with Processes(directory) as processes:
        child = processes.add("server", arguments)
        child.start()
        child.wait_ready(HANG_S)


def assert_one_line_that_names(stderr: str, directory: Path, *words: str) -> None:
    assert stderr.count("\n") == 1, stderr
    for word in (str(directory), *words):
        assert word in stderr


def test_pd_on_a_damaged_record_ends_with_one_line_and_65(tmp_path: Path) -> None:
    data = tmp_path / "pd"
    ready = tmp_path / "server.ready"
    start_once(tmp_path, [*pd_arguments(data), "--ready-file", str(ready)])
    overwrite_record(data, IDENT_KEY, b"\x01garbage")
    ended = subprocess.run(pd_arguments(data), capture_output=True, text=True, timeout=HANG_S)
    assert ended.returncode == 65
    assert_one_line_that_names(ended.stderr, data, "damaged", "start PD on its latest backup")


def test_pd_on_a_damaged_database_ends_with_one_line_and_65(tmp_path: Path) -> None:
    data = tmp_path / "pd"
    open_rocks(data).close()
    manifest = next(data.glob("MANIFEST-*"))
    content = bytearray(manifest.read_bytes())
    for at in range(len(content)):
        content[at] ^= 0x55
    manifest.write_bytes(content)
    ended = subprocess.run(pd_arguments(data), capture_output=True, text=True, timeout=HANG_S)
    assert ended.returncode == 65
    assert_one_line_that_names(ended.stderr, data, "damaged", "start PD on its latest backup")


async def test_store_on_a_damaged_region_ends_with_one_line_and_65(tmp_path: Path) -> None:
    pd = await FakePd().start()
    try:
        data = tmp_path / "store"
        region = Region(RegionId(4), b"", b"", INITIAL_EPOCH, (Peer(PeerId(5), StoreId(1)),))
        engine = open_rocks(data)
        write_store_ident(engine, ClusterId(pd.cluster_id), StoreId(1))
        create_regions(engine, StoreId(1), [region])
        engine.close()
        overwrite_record(data, region_state_key(region.id), b"\x01garbage")
        address = "127.0.0.1:0"
        process = await create_subprocess_exec(
            *flaredb("server", "--pd", pd.address, "--data-dir", str(data), "--addr", address),
            *("--status-addr", address, "--peer-addr", address),
            stderr=PIPE,
        )
        _, stderr = await process.communicate()
        assert process.returncode == 65
        assert_one_line_that_names(stderr.decode(), data, "damaged", "_Region record", "Keep this directory")
    finally:
        await pd.stop()


def test_pd_survives_closed_streams_and_hangups_and_keeps_its_files_private(tmp_path: Path) -> None:
    """As some init scripts start it: the next files would get the numbers of the standard streams."""
    data, log, ready = tmp_path / "pd", tmp_path / "log", tmp_path / "ready"
    data.mkdir(mode=0o755)
    arguments = [*pd_arguments(data), "--log-file", str(log), "--ready-file", str(ready)]
    process = subprocess.Popen(["/bin/sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh", *arguments])
    try:
        assert wait_until(lambda: ready.exists() or process.poll() is not None, HANG_S)
        assert [os.readlink(f"/proc/{process.pid}/fd/{number}") for number in range(3)] == ["/dev/null"] * 3
        log.rename(tmp_path / "log.1")
        process.send_signal(signal.SIGHUP)
        assert wait_until(log.exists, HANG_S)
        made = [data, log, ready, *data.rglob("*")]
        assert {path.name for path in made if path.lstat().st_mode & 0o077 and not path.is_socket()} == set()
    finally:
        process.send_signal(signal.SIGTERM)
        assert process.wait(HANG_S) == 0


def test_log_format_is_obeyed(tmp_path: Path) -> None:
    config = tmp_path / "pd.toml"
    config.write_text('[log]\nformat = "json"\n')
    ready = tmp_path / "server.ready"
    with Processes(tmp_path) as processes:
        child = processes.add(
            "server", [*pd_arguments(tmp_path / "pd"), "--config", str(config), "--ready-file", str(ready)]
        )
        child.start()
        child.wait_ready(HANG_S)
        child.send(signal.SIGTERM)
        assert wait_until(lambda: not child.is_running(), HANG_S)
        lines = child.log_path.read_text().splitlines()
    assert any("PD is serving" in json.loads(line).values() for line in lines)


def test_settings_of_scheduling_reach_pd() -> None:
    table = {
        "schedule": {"max-store-down-time": "7m", "store-limit": 600, "low-space-ratio": 0.5},
        "replication": {"location-labels": ["zone", "host"]},
    }
    config = _core_config(load_pd_settings(None, table))
    schedule = config.schedule
    assert (schedule.max_store_down_time_ms, schedule.store_limit, schedule.low_space_ratio) == (420_000, 600, 0.5)
    assert config.replication.location_labels == ("zone", "host")
    assert _core_config(load_pd_settings(None, {})).schedule == ScheduleConfig()
