"""Servers go on working when the FlareDB that they run is replaced or removed on disk."""

import os
import shutil
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest

import flaredb
from flaredb.local.ports import PortPicker
from flaredb.local.processes import Processes
from flaredb.local.waiting import wait_until
from tests.patience import HANG_S
from tests.ports import pd_port

pytestmark = pytest.mark.process

IMPORT_ALL = """
import importlib, pathlib, shutil, sys
import flaredb.local.lone_node
from flaredb.server import kept_code
kept_code.keep_code()
kept_code.import_libraries()
root = pathlib.Path(flaredb.__file__).parent
files = [file for part in ("server", "client/txn", "security") for file in (root / part).rglob("*.py")]
shutil.rmtree(root / "server")
for file in root.rglob("*.py"):
    file.write_text("raise ImportError('another release')")
before = set(sys.modules)
for file in files:
    importlib.import_module(".".join(file.relative_to(root.parent).with_suffix("").parts).removesuffix(".__init__"))
own = {"flaredb", *sys.stdlib_module_names}
print(*sorted(name for name in set(sys.modules) - before if name.split(".")[0] not in own))
"""


@pytest.fixture
def release(tmp_path):
    """A copy of FlareDB, and the environment of processes that run it."""
    copy = shutil.copytree(Path(flaredb.__file__).parent, tmp_path / "release" / "flaredb")
    return copy, os.environ | {"PYTHONPATH": str(copy.parent)}


def test_a_server_imports_its_own_release_and_no_library_that_it_has_not_loaded_ahead(release):
    done = subprocess.run([sys.executable, "-c", IMPORT_ALL], env=release[1], capture_output=True, timeout=HANG_S)
    assert (done.returncode, done.stdout.strip()) == (0, b""), done.stderr


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_a_server_of_a_cluster_has_its_libraries_before_it_serves(tmp_path):
    with Processes(tmp_path, forks=False) as processes:
        address = f"http://127.0.0.1:{pd_port()}"
        pd = processes.add_flaredb("pd", ["pd", "--client-urls", address, "--data-dir", str(tmp_path / "pd")])
        pd.start()
        pd.wait_ready(HANG_S)
        mapped = Path(f"/proc/{pd.pid}/maps").read_text()
    assert "/aiohttp/" in mapped
    assert "/cryptography/" in mapped


def command(*words):
    done = subprocess.run([sys.executable, "-m", "flaredb", *map(str, words)], capture_output=True, timeout=HANG_S)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.thorough
def test_the_servers_of_a_directory_outlive_the_release_that_started_them(release, tmp_path):
    program = (
        "import flaredb, sys; db = flaredb.open(sys.argv[1], timeout=300); db.get(b'k'); print(flush=True); input()"
    )
    pipe, path = subprocess.PIPE, tmp_path / "db"
    with subprocess.Popen([sys.executable, "-c", program, path], env=release[1], stdin=pipe, stdout=pipe) as old:
        try:
            old.stdout.readline()
            shutil.rmtree(release[0])
            command("status", "--db", path)
            command("ctl", "store", "--db", path)
        finally:
            old.kill()
    flaredb.open(path).close()


@pytest.mark.thorough
def test_pd_and_a_store_serve_their_pages_after_their_release_was_removed(release, tmp_path):
    ports = PortPicker()
    pd, pd_peer, store, peer, status = (f"127.0.0.1:{ports.pick()}" for _ in range(5))
    commands = {
        "pd": ["pd", "--client-urls", f"http://{pd}", "--peer-urls", f"http://{pd_peer}"],
        "store": ["server", "--pd", pd, "--addr", store, "--peer-addr", peer, "--status-addr", status],
    }
    servers = []
    try:
        for name, words in commands.items():
            ready = tmp_path / f"{name}.ready"
            more = ["--data-dir", tmp_path / name, "--ready-file", ready]
            servers.append(subprocess.Popen([sys.executable, "-m", "flaredb", *words, *more], env=release[1]))
            assert wait_until(lambda ready=ready: ready.exists() or servers[-1].poll() is not None, HANG_S)
        shutil.rmtree(release[0])
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        for page in (f"{pd}/pd/api/v1/stores", f"{pd}/", f"{pd}/console/data/overview", f"{status}/metrics"):
            with opener.open(f"http://{page}", timeout=HANG_S) as answer:
                assert answer.read()
    finally:
        for server in servers:
            server.kill()
            server.wait()
