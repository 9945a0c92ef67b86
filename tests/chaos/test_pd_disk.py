"""PD's disk fails or becomes read-only: PD stops and says why, and goes on afterwards. On a full one it serves."""

import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import pytest

from flaredb import Database
from flaredb.client.core.limits import ClientOptions
from flaredb.engine.base import EngineFailed
from flaredb.errors import ClientError
from flaredb.local.waiting import wait_until
from flaredb.testing import Cluster
from tests.chaos import needs, syncs
from tests.chaos.disks import NEEDS, LoopDisk
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]


Trouble = Callable[[LoopDisk, int], AbstractContextManager[None]]
"""Trouble with a disk until the end of the block; the number is the id of the process that uses it."""


def failing(_disk: LoopDisk, pid: int) -> AbstractContextManager[None]:
    return syncs.injected(pid, syncs.FAILING)


@contextmanager
def read_only(disk: LoopDisk, _pid: int) -> Iterator[None]:
    """The file system gives up, as after an error of its journal, and is mounted again at the end of the block."""
    subprocess.run(["mount", "-o", "remount,abort", str(disk.mount_point)], check=True)
    yield
    disk.mount_again()


@pytest.mark.parametrize(
    ("trouble", "reason"),
    [(failing, "Input/output error"), (read_only, "Read-only file system")],
)
def test_pd_stops_and_goes_on(trouble: Trouble, reason: str, tmp_path: Path) -> None:
    needs.skip_without(*NEEDS, *syncs.NEEDS)
    options = ClientOptions(timeout_ms=60_000)
    with (
        LoopDisk(tmp_path / "pd", 64 << 20) as disk,
        Cluster(1, directory=tmp_path) as cluster,
        cluster.connect(options=options) as db,
    ):
        db.put(b"k", b"1")
        with Database(db).snapshot() as snapshot:
            before = snapshot.ts
        pd = cluster._running().pd
        with trouble(disk, pd.pid):
            assert wait_until(lambda: _is_stopped(cluster), HANG_S)
            assert pd.exit_code == EngineFailed.exit_status
            assert reason in cluster.log(0)
            db.put(b"k", b"2")
            assert db.get(b"k") == b"2"
        cluster.restart_pd()
        with Database(db).snapshot() as snapshot:
            assert snapshot.ts > before


def test_pd_serves_and_starts_on_a_full_disk(tmp_path: Path) -> None:
    needs.skip_without(*NEEDS)
    with (
        LoopDisk(tmp_path / "pd", 64 << 20) as disk,
        Cluster(1, directory=tmp_path) as cluster,
        cluster.connect(options=ClientOptions(timeout_ms=60_000)) as db,
        disk.full(),
    ):
        for number in range(3):
            Database(db).run_transaction(lambda txn: txn.put(b"k", b"%d" % number), timeout=60)  # noqa: B023
            assert cluster._running().pd.is_running()
            cluster.kill_pd()
            cluster.restart_pd()


def test_pd_with_a_slow_disk_goes_on() -> None:
    needs.skip_without(*syncs.NEEDS)
    with Cluster(1) as cluster, cluster.connect(options=ClientOptions(timeout_ms=60_000)) as db:
        pd = cluster._running().pd
        with syncs.injected(pd.pid, syncs.SLOW):
            for number in range(50):
                Database(db).run_transaction(lambda txn: txn.put(b"k", b"%d" % number), timeout=60)  # noqa: B023
        assert pd.is_running()


def _is_stopped(cluster: Cluster) -> bool:
    """Ask for timestamps, which PD must save from time to time, until it has ended."""
    with cluster.connect(options=ClientOptions(timeout_ms=500)) as db:
        try:
            with Database(db).snapshot() as snapshot:
                snapshot.get(b"k")
        except ClientError:
            pass
    return not cluster._running().pd.is_running()
