"""Only silence ends a transfer of rows."""

import asyncio
from types import SimpleNamespace

import pytest

from flaredb.backup import create
from flaredb.backup.s3_storage import ATTEMPTS, S3Storage
from flaredb.model.limits import MIB
from flaredb.rpc import admin


class Channel:
    """Responds to the call after so many health checks."""

    def __init__(self, checks, is_alive):
        self.left, self.is_alive, self.is_done = checks, is_alive, asyncio.Event()

    def traffic(self):
        return self.left, 0

    def unary_unary(self, _path):
        self.left -= 1
        if not self.left:
            self.is_done.set()
        check = SimpleNamespace(stream=SimpleNamespace(has_ended=self.is_alive), cancel=lambda: None)
        return lambda *_, **__: check


def transfer(monkeypatch, channel):
    monkeypatch.setattr(admin, "TIMEOUT_S", 0.01)
    monkeypatch.setattr(admin, "open_channel", lambda *_: channel)
    monkeypatch.setattr(admin.StoreAdmin, "call", lambda *_: channel.is_done.wait())
    return asyncio.run(admin.StoreAdmin("store").transfer(None))


def test_a_write_is_awaited_while_its_store_responds(monkeypatch):
    assert transfer(monkeypatch, Channel(3 * admin.POLLS, is_alive=True))


def test_a_frozen_store_is_given_up_although_its_machine_takes_the_health_check(monkeypatch):
    with pytest.raises(admin.StoreUnreachable, match="silent"):
        transfer(monkeypatch, Channel(3, is_alive=False))


def test_a_large_upload_to_s3_begins_with_the_longest_timeout():
    used = []
    clients = [SimpleNamespace(put_object=lambda each=each, **_: used.append(each)) for each in ATTEMPTS]
    for size_bytes in (100, 8 * MIB):
        S3Storage(clients, "bucket", "").put("name", bytes(size_bytes))
    assert used == [ATTEMPTS[0], ATTEMPTS[-1]]


@pytest.mark.parametrize(("chunk_s", "total_s"), [(0.05, 0.2), (4, 4.5)])
def test_a_backup_rests_for_the_stores_but_does_not_multiply_the_time_of_a_slow_link(monkeypatch, chunk_s, total_s):
    spent_s = []

    async def sleep(seconds):
        spent_s.append(seconds)

    async def read(_wanted):
        await sleep(chunk_s)
        yield SimpleNamespace(size_bytes=4 * MIB)

    async def copy():
        copying = create._Copy(None, create.Options(), frozenset(), set())
        copying._read_bytes = 0
        return [chunk async for chunk in copying._paced(SimpleNamespace(read=read), None)]

    monkeypatch.setattr(create, "time", SimpleNamespace(monotonic=lambda: sum(spent_s)))
    monkeypatch.setattr(create, "asyncio", SimpleNamespace(sleep=sleep))
    asyncio.run(copy())
    assert sum(spent_s) == pytest.approx(total_s)
