"""Servers last on a disk that another program has filled, and can then still delete. `make soak` gives them longer."""

import os
import shutil
import signal
import time
from contextlib import ExitStack
from dataclasses import dataclass

import pytest

import flaredb
from flaredb.errors import DiskFullError
from flaredb.local.waiting import wait_until
from flaredb.testing import Cluster
from tests.chaos import needs
from tests.chaos.disks import NEEDS, LoopDisk, fill
from tests.cli.rig import run
from tests.local.directories import kill_servers, no_servers, opened, servers_of
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]

KINDS = ("ext4", "xfs", "btrfs")
SOAK = pytest.param(float(os.environ.get("FLAREDB_SOAK_SECONDS", "3600")), marks=pytest.mark.soak, id="long")


@dataclass
class Order:
    number: int
    customer: str


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def mount(stack, path, kind):
    if reason := needs.lacks((*NEEDS, f"mkfs.{kind}")):
        pytest.skip(reason)
    try:
        return stack.enter_context(LoopDisk(path, (64 if kind == "ext4" else 320) << 20, kind))
    except AssertionError as error:
        pytest.skip(str(error))


def orders_of(db):
    return db.table("orders", Order, key="number", indexes={"by_customer": "customer"})


def load(db):
    orders_of(db).put_many([Order(number, f"c{number % 7}") for number in range(300)])
    db.put_many({b"kept": b"1", b"gone": b"1"})


def wait(db, seconds, disks):
    began_s = time.monotonic()
    while (passed_s := time.monotonic() - began_s) < seconds:
        time.sleep(min(seconds, 30))  # noqa: TID251  # idle time is what is tested
        assert db.get(b"kept") == b"1"
        with pytest.raises(DiskFullError):
            db.put(b"new", b"1")
        print(f"{passed_s:.0f} s: KiB left", [left_bytes(disk) >> 10 for disk in disks], flush=True)


def left_bytes(disk):
    top = disk.mount_point
    return shutil.disk_usage(top).free + sum(file.stat().st_size for file in top.rglob("BALLAST"))


def delete(db):
    orders = orders_of(db)
    db.delete(b"gone")
    orders.delete(1)
    assert orders.drop_index("by_customer")
    orders.drop()
    assert list(db.scan()) == [(b"kept", b"1")]


@pytest.mark.parametrize("seconds", [2, SOAK])
@pytest.mark.parametrize("kind", KINDS)
def test_a_directory(stack, tmp_path, kind, seconds):
    disk = mount(stack, tmp_path.resolve() / "disk", kind)
    path = disk.mount_point / "db"
    stack.callback(no_servers, path)
    with opened(path) as db:
        load(db)
    assert no_servers(path)  # which leave the smallest ballast
    with opened(path) as db:
        db.get(b"kept")
        (pid,) = servers_of(path)
        fill(stack, [disk], lambda: os.kill(pid, signal.SIGSTOP), lambda: os.kill(pid, signal.SIGCONT))
        wait(db, seconds, [disk])
        delete(db)
        assert servers_of(path) == [pid]
        kill_servers(path)
        db.delete(b"kept")


@pytest.mark.parametrize("seconds", [pytest.param(2, marks=pytest.mark.nightly), SOAK])
def test_a_cluster(stack, tmp_path, seconds):
    kinds = {"pd": "ext4"} | {f"store-{number}": kind for number, kind in enumerate(KINDS, 1)}
    disks = [mount(stack, tmp_path / name, kind) for name, kind in kinds.items()]
    with Cluster(3, directory=tmp_path) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        load(db)
        fill(
            stack, disks, lambda: [*map(cluster.pause, cluster.stores)], lambda: [*map(cluster.resume, cluster.stores)]
        )
        wait(db, seconds, disks)
        delete(db)
        assert not any("[FATAL]" in cluster.log(number) for number in (0, *cluster.stores))


def test_pd_keeps_its_ballast_through_as_many_writes_as_in_an_hour(stack, tmp_path):
    disk = mount(stack, tmp_path / "pd", "ext4")
    with Cluster(1, directory=tmp_path) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        cluster.kill_pd()
        stack.enter_context(disk.full())
        cluster.restart_pd()
        before_bytes = left_bytes(disk)
        for number in range(1_200):
            assert run("ctl", "config", "set", "gc-life-time", f"{600 + number}s", "--pd", cluster.url).code == 0
        db.put(b"key", b"1")
        assert wait_until(lambda: left_bytes(disk) > before_bytes - (100 << 10), HANG_S)
