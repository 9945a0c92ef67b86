"""The backups of a directory that short programs use, and that is copied."""

import json
import shlex
import shutil
import subprocess
import sys
import time

import pytest

from flaredb.backup.manifest import find_backup
from flaredb.backup.plan import read_plan
from flaredb.backup.segments import list_segments
from flaredb.backup.storage import DirectoryStorage
from flaredb.backup.windows import find_windows
from flaredb.local.waiting import wait_until
from tests.backup.logs import add_segments, all_changes
from tests.cli.rig import run
from tests.local.directories import hook_servers, opened, wrapped_python
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough, pytest.mark.filterwarnings("ignore:the backups of")]

A_DAY_LATER = """
import time
time.time_ns = lambda true=time.time_ns: true() + 86_400 * 10**9
time.time = lambda: time.time_ns() / 1e9
"""
WITHOUT_TIMELINE = """
from flaredb.local import directory_backups
directory_backups.timeline_of = lambda *_: ""
"""


def command(directory, *words):
    return run(*map(str, words), "--db", str(directory))


def stderr_of(directory, *words):
    line = [sys.executable, "-m", "flaredb", *words, "--db", directory]
    return subprocess.run(line, capture_output=True, text=True, timeout=HANG_S, check=False).stderr


def put(directory, value):
    with opened(directory) as db:
        db.put(b"key", value)


def test_short_runs_outages_pauses_and_copies_leave_one_whole_window(tmp_path, monkeypatch):
    shop, place = tmp_path / "shop", tmp_path / "safe"
    storage = DirectoryStorage(place)

    def logged():
        (window,) = find_windows(storage)
        return [change[3] for change in all_changes(storage, window)]

    with opened(shop):
        for setting in (("backup-window", "7d"), ("backup-place", place)):
            assert command(shop, "ctl", "config", "set", *setting).code == 0
        assert wait_until(lambda: find_windows(storage), HANG_S)
    old_log = f"{find_backup(storage, '').cluster_id}-1"
    add_segments(storage, 1, 3, log=old_log)
    put(shop, b"short")
    assert logged() == [b"short"]
    assert not list_segments(storage, old_log), "a short run prunes"

    files = [*storage.names("")]
    with opened(copy := shutil.copytree(shop, tmp_path / "copy")) as db:
        db.put(b"key", b"of the copy")
        assert wait_until(lambda: "another copy" in command(copy, "status").out, HANG_S)
        assert "would lose everything" in json.loads(command(copy, "status", "-o", "json").out)["backups"]["sentence"]
        assert "another copy" in command(copy, "backup", "create", place).err
        assert "another copy" in command(copy, "ctl", "config", "set", "backup-place", place).err
    assert [*storage.names("")] == files

    away = place.rename(tmp_path / "away")
    with opened(shop) as db:
        db.put(b"key", b"overwritten")
        db.put(b"key", b"in the outage")
    assert not place.exists()
    away.rename(place)
    (tmp_path / "sitecustomize.py").write_text(A_DAY_LATER)
    python = wrapped_python(tmp_path / "python", f'export PYTHONPATH="{tmp_path}:$PYTHONPATH"')
    monkeypatch.setenv("FLAREDB_PYTHON", python)
    put(shop.rename(tmp_path / "moved"), b"after the pause")
    assert (find_windows(storage)[0].until >> 18) / 1_000 > time.time() + 80_000
    assert logged() == [b"short", b"overwritten", b"in the outage", b"after the pause"]


def test_copies_at_the_same_log_index_share_no_rows(tmp_path):
    first, second, place = tmp_path / "first", tmp_path / "second", tmp_path / "safe"
    put(first, b"common")
    shutil.copytree(first, second)
    regions = []
    for directory in (first, second):
        with opened(directory) as db:
            db.put(b"key", directory.name.encode())
            assert command(directory, "backup", "create", place).code == 0
        regions += read_plan(DirectoryStorage(place)).newest().regions
        if directory == first:
            shutil.rmtree(place / "owners")
    assert regions[0].chunks != regions[1].chunks
    with opened(second):
        assert "--branch 0 or" in command(second, "backup", "restore", place, "--replace").err
        assert "has forked" in command(second, "status").out
        assert command(second, "ctl", "config", "set", "backup-place", "").code == 0
        assert "has forked" not in command(second, "status").out
        assert command(second, "backup", "restore", place, "--replace").code == 0


def test_an_upgraded_directory_claims_its_location_before_a_backup_is_due(tmp_path, monkeypatch):
    shop, place = tmp_path / "shop", tmp_path / "safe"
    with monkeypatch.context() as patch:
        hook_servers(tmp_path, patch, WITHOUT_TIMELINE)
        with opened(shop):
            assert command(shop, "ctl", "config", "set", "backup-place", place).code == 0
            assert wait_until(lambda: "a backup is complete" in (shop / "servers.log").read_text(), HANG_S)
    shutil.rmtree(place / "owners")
    put(shop, b"upgraded")
    assert "another copy" in command(shutil.copytree(shop, tmp_path / "copy"), "backup", "create", place).err


def test_a_moved_directory_is_loud_until_the_location_is_handed_over(tmp_path):
    shop, moved, place = tmp_path / "shop", tmp_path / "moved shop", tmp_path / "my safe"
    put(shop, b"first")
    assert command(shop, "ctl", "config", "set", "backup-place", place).code == 0
    with opened(shutil.copytree(shop, moved)) as db:
        with pytest.warns(RuntimeWarning, match=r"need attention.*delete .*/owners/") as given:
            db.put(b"key", b"second")
        assert (command(moved, "status").code, command(moved, "doctor").code) == (1, 2)
        assert stderr_of(moved, "status") == "", "its output says the same"
        assert stderr_of(moved, "kv", "get", "key").startswith("flaredb: warning: the backups of")
        next(place.glob("owners/*")).unlink()
        remedy = shlex.split(str(given[0].message).rpartition(": flaredb ")[2])
        assert remedy[-2:] == ["--db", str(moved.resolve())]
        assert run(*remedy).code == 0
        assert wait_until(lambda: command(moved, "status").code == 0, HANG_S)
    assert not (moved / "run/backup-trouble").exists()
