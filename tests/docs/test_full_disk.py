"""Follows the part of docs/recovery.md on a full disk, with real small file systems."""

import os
from contextlib import ExitStack
from dataclasses import replace
from itertools import count

import pytest

import flaredb
from flaredb.errors import DiskFullError
from flaredb.recipes import Lock
from flaredb.testing import Cluster
from tests.chaos import needs
from tests.chaos.disks import NEEDS, LoopDisk
from tests.cli.rig import run
from tests.docs.blocks import blocks_of
from tests.docs.confined_shell import ConfinedShell
from tests.docs.shell import Shell
from tests.docs.test_blocks import run_block
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

pytestmark = [pytest.mark.process, pytest.mark.thorough]

BLOCKS = blocks_of(ROOT / "docs" / "recovery.md")
[FULL_DISK] = (block for block in BLOCKS if block.how.endswith("test_full_disk.py"))


@pytest.fixture(autouse=True)
def _can_mount(tmp_path_factory):
    if reason := needs.lacks(NEEDS):
        pytest.skip(reason)
    try:
        with LoopDisk(tmp_path_factory.mktemp("trial") / "disk", 8 << 20):
            pass
    except AssertionError as error:
        pytest.skip(str(error))


def write_until_refused(db):
    for number in count():
        try:
            db.put(b"logs/%06d" % number, os.urandom(100_000), timeout=HANG_S)
        except DiskFullError:
            return


@pytest.mark.parametrize("is_confined", [False, pytest.param(True, marks=pytest.mark.nightly)])
def test_a_cluster(tmp_path, monkeypatch, is_confined):
    """Data fills the disks, another program takes the rest, and all processes are started again."""
    with ExitStack() as stack:
        disks = [stack.enter_context(LoopDisk(tmp_path / name, 96 << 20)) for name in ("pd", "s1", "s2", "s3")]
        shell = ConfinedShell(tmp_path, monkeypatch, "color", "logs/") if is_confined else Shell(tmp_path)
        stack.callback(shell.close)
        run_block(shell, BLOCKS[0])
        with flaredb.connect(shell.run("echo $db")[1][0]) as db:
            write_until_refused(db)
        assert len(shell.run("jobs -rp")[1]) == len(disks)
        shell.run("kill -KILL $(jobs -p); wait")
        for disk in disks:
            stack.enter_context(disk.full())
        run_block(shell, replace(BLOCKS[0], text=BLOCKS[0].text.partition("$ flaredb kv put")[0]))
        before, put, after = FULL_DISK.text.rpartition("flaredb kv put color blue --db $db")
        run_block(shell, replace(FULL_DISK, text=f"{before}until {put} 2> refused.txt; do sleep 1; done{after}"))


def test_a_restore_that_would_be_refused_deletes_nothing(tmp_path):
    with (
        LoopDisk(tmp_path / "disk", 96 << 20) as disk,
        Cluster(1, directory=disk.mount_point / "cluster", split_keys=["m"]) as cluster,
        cluster.connect(timeout=HANG_S) as db,
    ):
        place = (str(tmp_path / "backups"), "--pd", cluster.url)
        db.put(b"key", b"old")
        assert run("backup", "create", *place).code == 0
        db.put(b"key", b"new")
        with disk.full():
            write_until_refused(db)
            ran = run("backup", "restore", *place, "--replace")
            assert (ran.code, db.get(b"key")) == (1, b"new")
            assert "nothing was changed" in ran.err


def test_a_directory(tmp_path):
    with LoopDisk(tmp_path / "disk", 64 << 20) as disk:
        path = disk.mount_point / "db"
        with flaredb.open(path) as db:
            db.put_many({b"kept": b"1", b"a": b"1", b"b": b"1"})
        with disk.full():
            for gone in (b"a", b"b"):
                with flaredb.open(path) as db:
                    with pytest.raises(DiskFullError, match=str(path)):
                        db.put(b"new", b"1")
                    with pytest.raises(DiskFullError), Lock(db, b"lock"):
                        pass
                    db.delete(gone)
        with flaredb.open(path) as db:
            db.put(b"new", b"2")
            assert list(db.items()) == [(b"kept", b"1"), (b"new", b"2")]
