"""A directory is a database: its servers come and go with its users."""

import contextlib
import os
import shutil
import signal
import sys
import time
from pathlib import Path

import pytest

import flaredb
from flaredb.client.directory.naming import path_of
from flaredb.client.directory.use import Directory
from flaredb.errors import ClosedError, ConfigError, ConnectionError
from flaredb.local.plan import load_plan
from flaredb.model.timestamps import LOGICAL_BITS
from tests.local.directories import kill_servers, no_servers, opened, running, servers_of
from tests.patience import HANG_S

process = pytest.mark.process
pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="finds processes in /proc")

USER = """
import flaredb, signal, sys
signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job inherits that it is ignored
db = flaredb.open(sys.argv[1], timeout=120)
for _ in sys.stdin:
    print(db.increment(b"n"))
"""


def count(user):
    print(file=user.stdin, flush=True)
    return int(user.stdout.readline())


@process
def test_data_stays_whatever_the_path_and_wherever_it_is_moved(tmp_path, monkeypatch):
    name = Path("a b?c&d%20,é", *["long" * 20] * 3)
    monkeypatch.chdir(tmp_path)
    with opened(f"./{name}") as db:
        monkeypatch.chdir("/")
        db.put(b"k", b"1")
        (tmp_path / "link").symlink_to(name)
        with opened(tmp_path / "link") as same:
            assert same.increment(b"k") == 2
        assert len(servers_of(tmp_path / name)) == 1
        assert db.increment(b"k") == 3
    (tmp_path / name).rename(tmp_path / "moved")
    assert no_servers(tmp_path / "moved")
    with pytest.raises(ClosedError):
        db.get(b"k")
    with opened(tmp_path / "moved") as db:
        with db.transaction() as txn:
            assert txn.increment(b"k") == 4
        assert txn.commit_ts >> LOGICAL_BITS < time.time() * 1000 + 500, "restarts do not push time ahead"


@process
def test_only_its_owner_gets_in(shop):
    shop.mkdir(mode=0o755)
    with opened(shop) as db:
        db.put(b"k", b"v")
        assert shop.stat().st_mode & 0o777 == 0o700
        address = (shop / "run/address").read_text().strip()
        with flaredb.connect(address, timeout=0.5) as stranger, pytest.raises(ConnectionError):
            stranger.get(b"k")


@process
def test_users_come_at_once_and_die_alone(shop):
    with contextlib.ExitStack() as stack:
        killed, interrupted, last = users = [stack.enter_context(running("-c", USER, shop)) for _ in range(3)]
        assert [count(user) for user in users] == [1, 2, 3]
        servers = servers_of(shop)
        assert len(servers) == 1
        for user, number in ((killed, signal.SIGKILL), (interrupted, signal.SIGINT)):
            os.killpg(user.pid, number)
            user.wait()
        assert count(last) == 4
        assert servers_of(shop) == servers
        last.kill()
        last.wait()
        with opened(shop) as db:  # while the servers stop, or just before
            assert db.get(b"n") == b"4"
    assert no_servers(shop)


@process
def test_nothing_runs_after_the_last_user_is_killed(shop):
    with running("-c", USER, shop) as user:
        assert count(user) == 1
    assert no_servers(shop)


FORKING = """
import flaredb, os, sys
db = flaredb.open(sys.argv[1], timeout=120)
db.put(b"n", b"0")
if os.fork():
    db.close()
    sys.exit()
for _ in sys.stdin:
    print(db.increment(b"n"))
"""


@process
def test_a_forked_child_goes_on_without_its_parent(shop):
    with running("-c", FORKING, shop) as user:
        assert user.wait() == 0
        assert count(user) == 1
        kill_servers(shop)
        assert count(user) == 2
    assert no_servers(shop)


@process
def test_calls_bring_servers_back_and_never_reach_a_copy(shop):
    copy = shop.with_name("copy")
    with opened(shop) as db:
        db.put(b"k", b"original")
        kill_servers(shop)
        shutil.copytree(shop, copy)
        with opened(copy) as other:
            assert other.get_and_set(b"k", b"copy") == b"original"
            assert db.get(b"k") == b"original"
            assert (shop / "certs/ca.crt").read_bytes() != (copy / "certs/ca.crt").read_bytes()


@process
def test_a_database_that_is_gone_is_not_made_anew(shop):
    with opened(shop) as db:
        db.put(b"k", b"v")
        shop.rename(moved := shop.with_name("moved"))
        kill_servers(moved)
        with pytest.raises(ConnectionError, match="moved or deleted"):
            db.get(b"k", timeout=2)
    assert not shop.exists()
    shutil.rmtree(moved / "store")
    with pytest.raises(ConnectionError, match="store/ is missing"):
        opened(moved)
    assert no_servers(moved)


@process
async def test_asyncio(shop):
    async with flaredb.aio.open(shop, timeout=HANG_S) as db:
        await db.put(b"k", b"v")
    db = flaredb.aio.open(shop, timeout=HANG_S)
    assert await db.get(b"k") == b"v"
    await db.close()
    assert no_servers(shop)


@process
def test_a_python_that_cannot_serve_is_reported(shop, monkeypatch):
    monkeypatch.setattr(sys, "frozen", True, raising=False)
    with pytest.raises(ConfigError, match="set FLAREDB_PYTHON"):
        opened(shop)
    assert not shop.exists()
    monkeypatch.setenv("FLAREDB_PYTHON", str(shop.with_name("missing")))
    with pytest.raises(ConnectionError, match="FLAREDB_PYTHON must name a Python"):
        opened(shop)
    monkeypatch.setenv("FLAREDB_PYTHON", shutil.which("false"))
    with pytest.raises(ConnectionError, match="their process has ended"):
        opened(shop)


@pytest.mark.parametrize(
    ("name", "said"),
    [
        ("notes.txt", "neither empty nor a database"),
        ("cluster.json", "data of a demo"),
        ("CURRENT", "data of a store"),
        ("flaredb.json", "not the file that marks a database"),
    ],
)
def test_a_foreign_directory_is_left_as_it_is(shop, name, said):
    shop.mkdir()
    shop.chmod(0o755)
    (shop / name).write_text("{}")
    with pytest.raises(ConfigError, match=said):
        opened(shop)
    assert (os.listdir(shop), shop.stat().st_mode & 0o777) == ([name], 0o755)


def test_places_that_cannot_hold_a_database(shop, monkeypatch):
    shop.write_text("")
    with pytest.raises(ConfigError, match="is a file"):
        opened(shop)
    with pytest.raises(ConfigError, match="cannot hold a database"):
        opened(shop / "below")
    shop.unlink()
    shop.mkdir(mode=0o500)
    with pytest.raises(ConfigError, match="read-only"):
        opened(shop)
    monkeypatch.setattr(os, "geteuid", lambda: shop.stat().st_uid + 1)
    with pytest.raises(ConfigError, match="another user"):
        opened(shop)


def test_formats_and_other_commands(shop):
    Directory(str(shop))
    with pytest.raises(ConfigError, match="flaredb grow"):
        load_plan(shop)
    (shop / "flaredb.json").write_text('{"flaredb-directory": 1}\n')
    assert Directory(str(shop)).cluster == ()
    (shop / "flaredb.json").write_text('{"flaredb-directory": 2}\n')
    with pytest.raises(ConfigError, match="has format 2"):
        opened(shop)


@pytest.mark.parametrize("arguments", [{"isolation": "none"}, {"timeout": -1}, {"ca": "ca.crt"}])
def test_wrong_arguments_make_no_directory(shop, arguments):
    with pytest.raises((ValueError, ConfigError)):
        flaredb.open(shop, **arguments)
    assert not shop.exists()


def test_paths_and_addresses_are_told_apart(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for path in ("shop", "data/shop", "./pd:2379", "~/shop", "shop.db", "a/b:1", Path("pd:2379")):
        assert path_of(path) == str(path)
    for address in ("pd:2379", "a:1,b:2", "a:1,b", "[::1]:2379", "pd:2379/?ca=/a/b", "flaredb://pd", ["pd"]):
        assert path_of(address) is None
    (tmp_path / "both:2379").mkdir()
    for doubtful in ("", "localhost", "10.0.0.1", "pd1,pd2", "both:2379", ":memory:", Path("flaredb://pd")):
        with pytest.raises(ConfigError):
            path_of(doubtful)
    for named, path in (("./shop", "./shop"), ("pd", None)):
        monkeypatch.setenv("FLAREDB_URL", named)
        assert path_of(None) == path
