"""A directory's calls take the short ways: a Unix socket to the servers, and a function call from the store to PD."""

import os
import shutil
import sys
from pathlib import Path

import pytest

from flaredb.rpc import channels
from tests.local.directories import hook_servers, kill_servers, opened

pytestmark = [
    pytest.mark.process,
    pytest.mark.thorough,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux has abstract sockets"),
]

NO_REMOTE_TIMESTAMPS = """
import os, sys

def watch(frame, event, _):
    if event == "call" and frame.f_code.co_qualname in ("PdClient.store_timestamp", "BriefTimestamps.ask"):
        open("asked over the network", "w").close()

sys.setprofile(watch)
"""


def test_a_long_path_needs_no_tcp_and_can_be_copied_while_it_is_open(shop, monkeypatch):
    path = shop / ("long" * 50) / ("er" * 50)
    monkeypatch.setattr(channels, "dial", None)
    with opened(path) as db:
        db.put(b"large", value := os.urandom(3_000_000))
        kill_servers(path)
        copy = shutil.copytree(path, shop / "copy")
        assert db.get(b"large") == value
        with opened(copy) as other:
            other.put(b"large", b"of the copy")
            assert (db.get(b"large"), other.get(b"large")) == (value, b"of the copy")


def test_the_store_asks_for_no_timestamp_over_the_network(shop, tmp_path, monkeypatch):
    hook_servers(tmp_path, monkeypatch, NO_REMOTE_TIMESTAMPS)
    with opened(shop) as db:
        for number in range(5):
            assert db.get(b"n") == (b"%d" % number if number else None)
            db.increment(b"n")
    assert not Path(shop, "asked over the network").exists()
