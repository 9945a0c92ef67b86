"""A copy of PD's directory beside the original, and a PD that has moved."""

import asyncio
import shutil
from pathlib import Path

import pytest

import flaredb
from flaredb.model.errors import ConfigError
from flaredb.server.pd import backup_worker
from flaredb.status.pd_http import Pd
from flaredb.testing import Cluster
from tests.patience import HANG_S
from tests.server.pd_rig import pd_node, running_pd, until

pytestmark = pytest.mark.process


async def test_a_copy_reaches_nothing_and_a_moved_pd_serves(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(backup_worker, "SETTLED_POLLS", 1)
    monkeypatch.setattr(backup_worker, "POLL_SECONDS", 0.05)
    commands = []

    async def note_command(_worker, command, *_arguments, **_named):
        commands.append(command)

    monkeypatch.setattr(backup_worker.BackupWorker, "_run_process", note_command)
    with Cluster(1, directory=tmp_path / "original") as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        db.put(b"order", b"tea")
        cluster.kill_pd()
        for name in ("copy", "moved"):
            shutil.copytree(tmp_path / "original" / "pd", tmp_path / name / "pd")
        cluster.restart_pd()
        refused = pd_node(tmp_path / "copy")
        with pytest.raises(ConfigError, match=f"is a copy.*{cluster.address}"):
            await refused.start()
        await refused.stop()

        cluster.kill_pd()
        schedule = {"backup-place": str(tmp_path / "backups"), "backup-window": "1h"}
        async with running_pd(tmp_path / "copy", schedule=schedule) as copy:
            async with flaredb.aio.open(copy.node.address, timeout=2) as staging:
                with pytest.raises(flaredb.errors.TimeoutError):
                    await staging.delete(b"order")
            assert not commands
            (listed,) = await asyncio.to_thread(Pd(copy.node.address).stores)
            assert {listed.address, listed.peer_address, listed.status_address} == {"127.0.0.1:0"}
            assert listed.shown_address != listed.address

        moved = pd_node(tmp_path / "moved", cluster.address)
        try:
            await moved.start()
            await until(lambda: moved.loop.core.reaches_data)
            async with flaredb.aio.open(cluster.url, timeout=HANG_S) as again:
                assert await again.get(b"order") == b"tea"
        finally:
            await moved.stop()
