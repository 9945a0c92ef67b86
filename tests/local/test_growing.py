"""A database directory grows into a cluster of three, which survives the loss of the first node."""

import contextlib
import os
import random
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

import flaredb
from flaredb.client.directory import layout
from flaredb.client.directory.use import Directory
from flaredb.errors import ConfigError
from flaredb.local.growing import commands_of, grow
from flaredb.local.ports import is_free
from flaredb.local.waiting import wait_until
from flaredb.server.settings.toml_file import read_toml
from flaredb.server.store.pd_members import members_in
from flaredb.status.pd_http import Pd
from tests.cli.rig import run
from tests.local.directories import running, servers_of
from tests.patience import HANG_S

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="finds processes in /proc")


def read_until(process, start):
    assert any(line.startswith(start) for line in process.stdout), f"it ended before it said {start}"


def free_hosts():
    bases = random.sample(range(12_000, 20_000, 5), 100)
    return [f"127.0.0.1:{base}" for base in bases if all(map(is_free, range(base, base + 5)))][:3]


@pytest.mark.process
@pytest.mark.thorough
def test_it_grows_to_three_machines_and_a_lost_one_is_replaced(tmp_path):
    """The steps of docs/recovery.md."""
    shop, second, third, new = (tmp_path.resolve() / name for name in ("shop", "second", "third", "new"))
    with flaredb.open(shop, timeout=HANG_S) as db:
        db.put(b"k", b"1")
        with pytest.raises(ConfigError, match="open in another process"):
            grow(str(shop), ())
    with contextlib.ExitStack() as stack:
        first = stack.enter_context(running("-m", "flaredb", "grow", shop, *free_hosts()))
        read_until(first, "url")
        assert "processes" not in read_toml(shop / "store.toml"), "it has only five ports"
        for name, place in (("node-2", second), ("node-3", third)):
            shutil.move(shop / name, place)
            stack.enter_context(running("-m", "flaredb", "node", place))
        read_until(first, "Healthy")
        with flaredb.open(shop, timeout=HANG_S) as db:
            assert db.increment(b"k") == 2
        shutil.copytree(shop / "certs", new / "certs")
        for name in ("flaredb.json", "pd.toml", "store.toml"):
            shutil.copy(shop / name, new)
        first.kill()
        assert wait_until(lambda: not servers_of(shop), HANG_S)
        shutil.rmtree(shop / "pd")
        again = [sys.executable, "-m", "flaredb", "pd", "--config", "pd.toml"]
        ended = subprocess.run(again, cwd=shop, capture_output=True, text=True, timeout=HANG_S)
        assert "If its data is lost, remove it first" in ended.stderr, "it must not begin an empty cluster"
        shutil.rmtree(shop)
        with flaredb.open(second, timeout=HANG_S) as db:
            assert db.increment(b"k") == 3
        remove = ("ctl", "member", "delete", "name", "pd", "--yes", "--db", str(second))
        assert wait_until(lambda: run(*remove).code == 0, HANG_S)
        read_until(stack.enter_context(running("-m", "flaredb", "node", new)), "Healthy")
        with flaredb.open(new, timeout=HANG_S) as db:
            assert db.increment(b"k") == 4
    assert wait_until(lambda: not servers_of(second) + servers_of(third) + servers_of(new), HANG_S)


@pytest.mark.parametrize(
    ("hosts", "said"),
    [
        (["127.0.0.1"], "name 3 hosts"),
        (["127.0.0.1:12000", "127.0.0.1:12002", "127.0.0.1:12010"], "same port"),
        (["0.0.0.0", "127.0.0.2", "127.0.0.3"], "is not a valid host"),
        ([], "no database"),
    ],
)
def test_what_cannot_grow(tmp_path, hosts, said):
    with pytest.raises(ConfigError, match=said):
        grow(str(tmp_path / "shop"), hosts)
    assert not list(tmp_path.iterdir())


@pytest.mark.process
@pytest.mark.thorough
def test_its_store_becomes_several_and_a_machine_is_added_without_a_member_of_pd(tmp_path, monkeypatch):
    shop = tmp_path.resolve() / "shop"
    hosts = [f"127.{128 + os.getpid() % 64}.{os.getpid() // 64 % 250}.{number}" for number in range(1, 6)]
    with flaredb.open(shop, timeout=HANG_S) as db:
        db.put(b"k", b"1")
    assert "not a cluster yet" in run("grow", str(shop), "--add", hosts[3]).err
    grow(str(shop), hosts[:3])
    assert read_toml(shop / "node-2/store.toml")["processes"] == "auto"
    assert "member of PD already" in run("grow", str(shop), "--add", hosts[1]).err
    assert "on the first machine" in run("grow", str(shop / "node-2"), "--add", hosts[3]).err
    with running("-m", "flaredb", "node", shop, "--processes=2"), flaredb.open(shop, timeout=HANG_S) as db:
        assert db.increment(b"k") == 2
        assert run("grow", str(shop), "--add", hosts[3], "--processes=1").code == 0
        pd = Pd(Directory(str(shop)).url)
        with running("-m", "flaredb", "node", shop / f"node-{hosts[3]}"):
            wanted = [(hosts[0], 0), (hosts[0], 1), (hosts[3], 1)]
            assert wait_until(lambda: sorted((at.labels["host"], at.regions) for at in pd.stores()) == wanted, HANG_S)
            assert len(pd.members().all) == 1
    assert wait_until(lambda: not servers_of(shop) + servers_of(shop / f"node-{hosts[3]}"), HANG_S)
    assert run("grow", str(shop), "--add", hosts[4], "--with-pd").code == 0
    monkeypatch.chdir(shop / f"node-{hosts[4]}")
    assert [command.arguments[0] for command in commands_of(["."], {}, 2)] == ["pd", "server", "server"]


@pytest.mark.parametrize("has_data", [False, True])
def test_only_a_new_store_learns_the_members_of_its_directory(tmp_path, monkeypatch, has_data):
    """The store of a copied node would register with the original's PD."""
    cluster = ("127.0.0.1:41010", "127.0.0.1:41020")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(layout, "read_marker", lambda _path: SimpleNamespace(cluster=cluster))
    Path("store.toml").write_text('[storage]\ndata-dir = "store"\n[pd]\nendpoints = ["127.0.0.1:41510"]\n')
    if has_data:
        Path("store/db").mkdir(parents=True)
    commands_of(["."], {}, 0)
    assert members_in(Path("store")) == (() if has_data else cluster)
