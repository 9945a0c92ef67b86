"""A backup that is interrupted leaves no marker, which would keep pruning from freeing space for an hour."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from flaredb.backup import create, markers
from flaredb.backup.manifest import RUNNING
from flaredb.backup.storage import StorageError, open_storage
from tests.patience import HANG_S


async def interrupt(storage, reached, goes_on):
    """Cancel a backup once ``reached`` is set, and then let its threads go on. Returns the markers that stay."""
    backup = asyncio.create_task(create.create_backup(None, storage, create.Options()))
    await asyncio.wait_for(reached.wait(), HANG_S)
    backup.cancel()
    await asyncio.wait([backup], timeout=0.2)
    goes_on.set()
    with pytest.raises(asyncio.CancelledError):
        await backup
    await asyncio.get_running_loop().shutdown_default_executor()
    return list(storage.names(RUNNING))


async def test_while_its_marker_is_written(tmp_path, monkeypatch):
    storage, reached, goes_on = open_storage(str(tmp_path)), asyncio.Event(), threading.Event()
    loop, put = asyncio.get_running_loop(), type(storage).put

    def slow_put(*arguments):
        loop.call_soon_threadsafe(reached.set)
        goes_on.wait(HANG_S)
        put(*arguments)

    monkeypatch.setattr(type(storage), "put", slow_put)
    assert await interrupt(storage, reached, goes_on) == []


async def test_while_the_removal_of_its_marker_waits_for_a_thread(tmp_path, monkeypatch):
    storage, reached, goes_on = open_storage(str(tmp_path)), asyncio.Event(), threading.Event()
    executor = ThreadPoolExecutor(1)
    asyncio.get_running_loop().set_default_executor(executor)

    async def fail(*_):
        executor.submit(goes_on.wait, HANG_S)
        reached.set()
        raise StorageError("it ends")

    monkeypatch.setattr(create, "_catch_cut", fail)
    assert await interrupt(storage, reached, goes_on) == []


def test_a_marker_ends_an_hour_after_its_last_renewal(tmp_path, monkeypatch):
    storage, now_s, pruning = open_storage(str(tmp_path)), [time.time()], markers.PRUNING + "9"
    monkeypatch.setattr(markers, "time", SimpleNamespace(time=lambda: now_s[0]))
    storage.put(pruning, b"")
    marker = markers.BackupMarker(storage)
    marker.set()
    for _ in range(30):
        now_s[0] += markers.RENEW_S
        marker.renew()
        assert len(markers.running_backups(storage, pruning)) == 2
    assert marker.is_set()
    now_s[0] += 3_601
    assert not markers.running_backups(storage, pruning)
    for _ in range(3):
        now_s[0] += markers.RENEW_S
        marker.renew()
    assert not marker.is_set(), "a process that was only suspended may have lost chunks"
    marker.remove(pytest.fail)
    assert [*storage.names(RUNNING)] == [pruning]
