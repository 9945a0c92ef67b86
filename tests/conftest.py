"""What holds for all tests: settings, temporary files, the fork server, and how tests are collected and ordered."""

import contextlib
import fcntl
import gc
import importlib.util
import os
import sys
import tempfile
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, settings

from tests import memory_files, skips

# As in the Makefile: without bytecode, each of the hundreds of processes compiles all modules again.
sys.dont_write_bytecode = False
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)

# grpcio, which tests use as a foreign peer, would restart its threads in forked children and print failed handshakes.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
os.environ.setdefault("GRPC_VERBOSITY", "ERROR")

settings.register_profile("flaredb", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("flaredb")


def pytest_configure(config: pytest.Config) -> None:
    if "TMPDIR" not in os.environ and memory_files.has_room():
        config.pluginmanager.register(memory_files.MemoryFiles())
    skips.pytest_configure(config)


@pytest.fixture
def tmp_path(tmp_path: Path) -> Iterator[Path]:
    if not memory_files.is_in_memory():
        yield tmp_path
        return
    with tempfile.TemporaryDirectory(prefix=tmp_path.name, ignore_cleanup_errors=True) as directory:
        yield Path(directory)


@pytest.fixture(scope="session", autouse=True)
def shared_fork_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    if importlib.util.find_spec("flaredb.local") is None:  # raft/test_mutations.py runs tests on a copy of Raft alone
        yield
        return
    from flaredb.local import processes
    from tests.shared_fork_server import ForkServers

    with (
        (tmp_path_factory.getbasetemp() / "fork-server.log").open("ab") as log,
        contextlib.closing(ForkServers(log)) as fork_servers,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setattr(processes, "ForkServerClient", fork_servers)
        yield


def _skipping() -> Generator[None, Any, Any]:
    """Skip a test that needs the official client where there is none."""
    try:
        return (yield)
    except ModuleNotFoundError as error:
        if error.name == "tikv_client":
            pytest.skip(str(error))
        raise


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup() -> Generator[None, Any, Any]:
    return (yield from _skipping())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None, Any, Any]:
    return (yield from _skipping())


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, Any, Any]:
    """Keep the garbage collector away from the modules and the collected tests, which live until the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000)
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, Any, Any]:
    """Let one worker at a time import a test file, so that only the first rewrites its assertions and compiles it."""
    if not isinstance(collector, pytest.Module) or not hasattr(collector.config, "workerinput"):
        return (yield)
    with collector.path.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


THOROUGH = (
    "chaos/test_chaos.py",
    "client/raw/test_journey.py",
    "fuzz/test_sockets.py",
    "integration/test_confchange.py",
    "integration/test_split.py",
    "sim/test_drift_and_pressure.py",
    "sim/test_runs.py",
)
"""Files of long tests, which `make test` leaves to `make test-all`."""

ALONE = ("sim", "raft")
"""Folders whose tests are handed to workers one by one."""

IN_VIRTUAL_TIME = tuple(f"{Path(__file__).parent}/{name}/" for name in ("sim", "raft", "txn", "store", "pd"))
"""Folders whose tests only compute, so that CI can run their long ones while other tests wait."""

TOGETHER = ("tidy",)
"""Folders that one worker runs."""


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the long tests, and put the folders that take longest first, so that no worker waits for another in the end.

    A worker runs whole files, because their tests may share a cluster. Those of ALONE share nothing, and those of
    TOGETHER share the parsed source.
    """
    for item in items:
        if item.path.as_posix().endswith(THOROUGH):
            item.add_marker(pytest.mark.thorough)
        if (folder := item.path.parent).name not in ALONE:
            item.add_marker(pytest.mark.xdist_group(str(folder if folder.name in TOGETHER else item.path)))
        if _starts_processes(item):
            item.add_marker(pytest.mark.process)
        elif str(item.path).startswith(IN_VIRTUAL_TIME):
            item.add_marker(pytest.mark.simulated)
    starts_processes = {item.path for item in items if _starts_processes(item)}
    items.sort(key=lambda item: (item.path.parent.name not in ("sim", *TOGETHER), item.path not in starts_processes))


def _starts_processes(item: pytest.Item) -> bool:
    return item.get_closest_marker("process") is not None or "shared_cluster" in getattr(item, "fixturenames", ())
