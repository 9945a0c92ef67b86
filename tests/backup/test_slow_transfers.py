"""Only silence ends a transfer of rows."""

import asyncio
from types import SimpleNamespace

import pytest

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
    assert transfer(monkeypatch, Channel(3 * admin.LOOKS, is_alive=True))


def test_a_frozen_store_is_given_up_although_its_machine_takes_the_health_check(monkeypatch):
    with pytest.raises(admin.StoreUnreachable, match="silent"):
        transfer(monkeypatch, Channel(3, is_alive=False))


def test_a_large_upload_to_s3_begins_with_the_longest_timeout():
    used = []
    clients = [SimpleNamespace(put_object=lambda each=each, **_: used.append(each)) for each in ATTEMPTS]
    for size_bytes in (100, 8 * MIB):
        S3Storage(clients, "bucket", "").put("name", bytes(size_bytes))
    assert used == [ATTEMPTS[0], ATTEMPTS[-1]]
