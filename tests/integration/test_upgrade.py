"""Clusters go on with a newer version: on old data directories, and store by store while clients write."""

from __future__ import annotations

import io
import subprocess
import tarfile
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from flaredb import __version__, errors
from flaredb.cli.doctor.examine import examine
from flaredb.client.core.limits import ClientOptions
from flaredb.client.sync_client import Client
from flaredb.local.waiting import wait_until
from flaredb.server.data_format import FORMAT, VERSION_FILE
from flaredb.testing import Cluster as KeptCluster
from tests.integration.cluster import Cluster
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

pytestmark = [pytest.mark.process, pytest.mark.thorough]

FIRST_FORMAT = ROOT / "tests" / "integration" / "testdata" / "first-format.tar.xz"
"""PD and three stores of format 1, killed while store 2 was down. Each of two regions had 150 rows; every tenth row was
deleted."""

FIRST = "c3079db7e8b9f9fa6a7f7d25ea5b2a2af78e375f"
FORMER = "4ed4f5fc210270c4aec9389a716b8834255eeb3c"
"""The commit of the version before this one. Its processes must serve together with today's."""


def test_a_cluster_of_the_first_format_goes_on(tmp_path: Path) -> None:
    with tarfile.open(FIRST_FORMAT) as archive:
        archive.extractall(tmp_path, filter="data")
    with KeptCluster(3, split_keys=["m"], directory=tmp_path) as cluster, cluster.connect() as db:
        kept = {b"%s%03d" % (b"az"[at % 2 :][:1], at): b"value %d" % at for at in range(300) if at % 10}
        assert dict(db.scan(limit=None)) == {**kept, b"swapped": b"once", b"after": b"kill"}
        db.put(b"new", b"row", ttl=600)
        db.run_transaction(lambda txn: txn.put(b"new", b"transaction"))
    assert f"format {FORMAT}\n" in (tmp_path / "store-2" / VERSION_FILE).read_text()


class Load:
    """Clients that write until the end: plain rows to both regions, and a counter by transactions."""

    def __init__(self, address: str) -> None:
        self._db = Client(address, options=ClientOptions(timeout_ms=60_000, idempotent=True))
        self._is_over = threading.Event()
        self.rows = 0
        self.counted = 0
        self.unknown = 0
        self.failed: list[Exception] = []
        self._threads = [threading.Thread(target=self._run, args=[work]) for work in (self._put, self._count)]

    def __enter__(self) -> Load:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        for thread in self._threads:
            thread.join()
        try:
            assert dict(self._db.scan(prefix=b"A", limit=None)).keys() >= {b"A%06d" % row for row in range(self.rows)}
            with self._db.snapshot() as snapshot:
                counter = int(snapshot.get(b"counter") or b"0")
            assert self.counted <= counter <= self.counted + self.unknown
        finally:
            self._db.close()

    def await_progress(self) -> None:
        """Wait until both clients have written some more."""
        rows, counted = self.rows, self.counted
        done = wait_until(lambda: self.failed or (self.rows > rows + 20 and self.counted > counted + 20), HANG_S)
        assert not self.failed
        assert done

    def _run(self, work: Callable[[], None]) -> None:
        try:
            while not self._is_over.is_set():
                work()
        except Exception as error:
            self.failed.append(error)

    def _put(self) -> None:
        for letter in (b"A", b"z"):
            self._db.put(letter + b"%06d" % self.rows, b"1")
        self.rows += 1

    def _count(self) -> None:
        def add(txn: object) -> None:
            number = int(txn.get(b"counter") or b"0")  # type: ignore[attr-defined]
            txn.put(b"counter", b"%d" % (number + 1))  # type: ignore[attr-defined]

        try:
            self._db.run_transaction(add)
        except errors.UndeterminedError:
            self.unknown += 1
        else:
            self.counted += 1


@pytest.fixture
def former(tmp_path: Path) -> dict[str, str]:
    """The environment in which a process runs the former version."""
    return environment_of(FORMER, tmp_path)


def environment_of(commit: str, tmp_path: Path) -> dict[str, str]:
    archive = subprocess.run(["git", "archive", commit, "src"], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"needs the project's history: {archive.stderr.decode().strip()}")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as source:
        source.extractall(tmp_path / "former", filter="data")
    return {"PYTHONPATH": str(tmp_path / "former" / "src")}


def test_processes_are_upgraded_one_by_one_under_load(tmp_path: Path, former: dict[str, str]) -> None:
    cluster = Cluster(tmp_path, 3)
    children = [cluster.pd, *(store.child for store in cluster.stores)]
    for child in children:
        child.environment = former
    with cluster, Load(cluster.pd_address) as load:
        load.await_progress()
        assert not upgraded(tmp_path), "the former version runs"
        cluster.kill_pd()
        cluster.pd.environment = {}
        cluster.restart_pd()
        # Store 1 goes back once, as an operator would who does not like what he sees.
        for number, environment in ((1, {}), (1, former), (1, {}), (2, {}), (3, {})):
            cluster.stop_store(number)
            cluster.store(number).child.environment = environment
            cluster.restart(number)
            load.await_progress()
        assert upgraded(tmp_path) == len(children)


def upgraded(directory: Path) -> int:
    return sum(__version__ in file.read_text() for file in directory.glob(f"*/{VERSION_FILE}"))


def test_the_doctor_asks_for_a_full_stop_beside_the_first_release(tmp_path: Path) -> None:
    cluster, first = Cluster(tmp_path, 3), environment_of(FIRST, tmp_path)
    for store in cluster.stores:
        store.child.environment = first
    with cluster:
        cluster.kill(1)
        cluster.store(1).child.environment = {}
        cluster.restart(1)
        assert wait_until(lambda: "needs a full stop" in str(next(examine(None, None, cluster.pd_address))), HANG_S)


def test_the_former_version_is_refused_on_a_newer_directory(tmp_path: Path) -> None:
    with Cluster(tmp_path, 3) as cluster:
        cluster.stop_store(2)
        version = next(tmp_path.glob(f"*2/{VERSION_FILE}"))
        version.write_text(f"format {FORMAT + 1}\nFlareDB 99.0\n")
        child = cluster.store(2).child
        child.start()
        assert wait_until(lambda: not child.is_running(), HANG_S)
        assert child.exit_code == 2
        assert "Start version 99.0 or newer on it" in child.log_tail()
