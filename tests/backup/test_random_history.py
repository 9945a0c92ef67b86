"""A directory goes through writes, copies, pauses, pruning, failures and restores, in an order that a seed chooses.

It also comes back from old images, has its PD rebuilt, and shares a location that is cleaned by age. Two rules are
checked after each step: every moment that the location offers restores exactly, and no restore chooses a history.
Servers, follower and commands are the real ones. The state changes only at commits, so the moments on both sides of
each stand for all.
"""

# ruff: noqa: F811

import json
import os
import shutil
import signal
from bisect import bisect_right
from contextlib import closing, suppress
from random import Random

import pytest

from flaredb.backup.committing import Committer
from flaredb.backup.log_upkeep import LogUpkeep, Pace
from flaredb.backup.plan import read_plan
from flaredb.backup.storage import DirectoryStorage, StorageError
from flaredb.errors import WatchLostError
from flaredb.local.waiting import wait_until
from tests.backup.shop import CENTURY_S, LONG
from tests.backup.test_restore import cluster, shop  # noqa: F401
from tests.cli.rig import run
from tests.local.directories import no_servers, opened, servers_of
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.filterwarnings("ignore:the backups of")]
PREFIXES = (b"a/", b"b/", b"c/")


def rows_in(snapshot):
    return {key: (value, expires is not None) for key, value, expires in snapshot.scan_with_expiry()}


def without(rows, prefix):
    return {key: row for key, row in rows.items() if not key.startswith(prefix)}


def options(history):
    return "--cluster", history.cluster_id, "--branch", history.branch


def empty(folder):
    """It keeps its inode and birth time, as in an image of the disk."""
    for each in folder.iterdir():
        shutil.rmtree(each) if each.is_dir() else each.unlink()


class History:
    """The directory, and what it has held since each timestamp. That is not known in the middle of a restore."""

    def __init__(self, folder, target, rng):
        self.path, self.place, self.target, self.rng = folder / "shop", folder / "safe", target, rng
        self.storage = DirectoryStorage(self.place)
        self.db = opened(self.path)
        self.rows, self.states, self.checked = {}, [(0, {})], set()
        self.own, self.others = None, {}
        """Its history in the location, and the latest rows of each other one there."""

    def plan(self):
        plan = read_plan(self.storage)
        self.own = self.own or next((each for each in plan.histories.values() if each not in self.others), None)
        return plan.of(self.own)

    def close(self):
        self.db.close()
        assert no_servers(self.path)

    def command(self, *words, code=0):
        ran = run(*map(str, words), "--db", str(self.path))
        assert ran.code == code, ran
        return ran.out

    def now_ts(self):
        with self.db.snapshot() as snapshot:
            return snapshot.ts

    def state_at(self, ts):
        return self.states[bisect_right(self.states, ts, key=lambda each: each[0]) - 1][1]

    def saved(self):
        """Wait for a window that reaches the present."""
        ts = self.now_ts()
        assert wait_until(lambda: any(each.until >= ts for each in self.plan().windows), HANG_S)
        return self.plan().windows[-1]

    def offered(self):
        """The moments to check, each with the base that leads to it."""
        changes = [ts - before for ts, _ in self.states for before in (0, 1)]
        return [
            (ts, window.base_for(ts).id)
            for window in self.plan().windows
            for ts in (*changes, *(base.since for base in window.bases), window.until)
            if window.since <= ts <= window.until and self.state_at(ts) is not None
        ]

    # ------------------------------------------------ steps

    def write(self):
        rng, rows = self.rng, dict(self.rows)
        with self.db.transaction() as txn:
            for prefix in PREFIXES:
                if rng.random() < 0.2:
                    txn.delete_range(prefix=prefix)
                    rows = without(rows, prefix)
                gone, key = (prefix + b"%d" % number for number in rng.sample(range(6), 2))
                txn.delete(gone)
                rows.pop(gone, None)
                rows[key] = value, expires = rng.randbytes(4) + rng.choice((b"", LONG)), rng.random() < 0.3
                txn.put(key, value, ttl=CENTURY_S if expires else None)
        self.rows = rows
        self.states.append((txn.commit_ts, rows))

    def pause(self):
        self.close()
        self.check()
        self.db = opened(self.path)

    def copy(self):
        self.close()
        with opened(copy := shutil.copytree(self.path, self.path.with_name("copy"))) as db:
            db.put(b"a/copy", b"never in the original")
            run("backup", "create", str(self.place), "--db", str(copy))
        assert no_servers(copy)
        shutil.rmtree(copy)
        self.pause()

    def crash(self):
        for pid in servers_of(self.path):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.pause()

    def unmount(self):
        self.close()
        away = self.place.rename(self.place.with_name("away"))
        self.db = opened(self.path)
        self.write()
        self.command("backup", "create", self.place, code=1)
        away.rename(self.place)

    def prune(self):
        self.command("backup", "create", self.place, "--base-of", self.saved().log)
        self.write()
        window = self.saved()
        self.check()
        LogUpkeep(self.storage, Pace()).prune(window.cluster_id, self.rng.choice(self.states[-2:])[0], self.own.branch)
        self.command("backup", "create", self.place, "--keep", 1)
        self.checked.clear()

    def share(self):
        known = set(read_plan(self.storage).histories.values())
        with opened(staging := self.path.with_name(f"staging-{len(self.states)}")) as db:
            db.put(b"a/0", b"masked")
            assert run("backup", "create", str(self.place), "--keep", "1", "--db", str(staging)).code == 0
        (new,) = set(read_plan(self.storage).histories.values()) - known
        self.others[new] = {b"a/0": (b"masked", False)}

    def old_image(self):
        self.close()
        image, rows = shutil.copytree(self.path, self.path.with_name("image")), self.rows
        self.db = opened(self.path)
        self.write()
        self.saved()
        self.close()
        for part in ("pd", "store"):
            empty(self.path / part)
            shutil.copytree(image / part, self.path / part, dirs_exist_ok=True)
        shutil.rmtree(image)
        self.open_as_fork(rows)

    def recover_pd(self):
        self.command("ctl", "pd", "backup", file := self.path.with_name("pd.json"))
        self.write()
        self.saved()
        self.close()
        empty(self.path / "pd")
        assert run("pd", "recover", "--data-dir", str(self.path / "pd"), "--from-backup", str(file)).code == 0
        self.open_as_fork(self.rows)

    def open_as_fork(self, rows):
        self.check()
        self.others[self.own], self.own = self.rows, None
        self.rows, self.db = rows, opened(self.path)
        self.states.append((self.states[-1][0] + 1, rows))
        self.saved()
        assert "has forked" in self.command("status", code=1)
        with pytest.raises(WatchLostError, match="forked"):
            self.db.watch(after=self.states[-1][0])
        own = "restore", self.place, "--as-of", "latest", "--replace", "--cluster", self.own.cluster_id
        assert "more than one history" in self.target.backup(*own, code=1)
        self.command("ctl", "config", "set", "backup-place", self.place)
        self.target.backup(*own)
        with self.target.database.snapshot() as snapshot:
            assert rows_in(snapshot) == rows

    def clean_by_age(self):
        """All files are old but for what a last backup writes or renews, if there is one."""
        files = [self.place / name for name in self.storage.names("") if not name.startswith("running/")]
        for file in files:
            with suppress(FileNotFoundError):
                os.utime(file, (0, 0))
        if self.rng.random() < 0.5:
            self.command("backup", "create", self.place)
        for file in files:
            with suppress(FileNotFoundError):
                if not file.stat().st_mtime:
                    file.unlink()
        self.others.clear()
        self.saved()

    def restore_part(self, is_interrupted=False):
        async def write(*arguments, true=Committer.write):
            await true(*arguments)
            raise StorageError("interrupted")

        ts, _ = self.rng.choice(self.offered())
        old, new = self.rng.choices(PREFIXES, k=2)
        words = (
            "backup",
            "restore",
            self.place,
            "--as-of",
            ts,
            "--replace",
            "--prefix",
            old.decode(),
            *options(self.own),
        )
        words += ("--into-prefix", new.decode()) if new != old else ()
        self.states.append((self.now_ts(), None))
        if is_interrupted:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(Committer, "write", write)
                self.command(*words, code=1)
            assert "restore" in json.loads(self.command("status", "-o", "json", code=1))["sentence"]
        self.command(*words)
        restored = {new + key[2:]: row for key, row in self.state_at(ts).items() if key.startswith(old)}
        self.rows = without(self.rows, new) | restored
        self.states.append((self.now_ts(), self.rows))

    def repeat_restore(self):
        self.restore_part(is_interrupted=True)

    def restore_all(self):
        ts, _ = self.rng.choice(self.offered())
        self.states.append((self.now_ts(), None))
        self.command("backup", "restore", self.place, "--as-of", ts, "--replace", *options(self.own))
        self.rows = self.state_at(ts)
        self.states.append((self.now_ts(), self.rows))
        self.saved()

    # ------------------------------------------------ the rule

    def restored(self, moment, history=None):
        self.target.backup("restore", self.place, "--as-of", moment, "--replace", *options(history or self.own))
        with self.target.database.snapshot() as snapshot:
            return rows_in(snapshot)

    def check(self):
        assert (ran := run("backup", "verify", str(self.place))).code == 0, ran
        for history, rows in self.others.items():
            assert self.restored("latest", history) == rows
        is_shared = any(each.cluster_id != self.own.cluster_id for each in self.others)  # the forks are acknowledged
        for words in ((), ("--as-of", "latest"), ("--prefix", "a/")) if is_shared else ():
            assert "more than one history" in self.target.backup("restore", self.place, "--replace", *words, code=1)
        for ts, base in sorted(set(self.offered()) - self.checked):
            assert self.restored(ts) == self.state_at(ts), f"at {ts}, from {base}"
            self.checked.add((ts, base))


MARKS = [pytest.mark.thorough] + [pytest.mark.nightly] * 2 + [pytest.mark.soak] * 3


@pytest.mark.parametrize("seed", [pytest.param(seed, marks=mark) for seed, mark in enumerate(MARKS)])
def test_every_offered_moment_restores_exactly(shop, tmp_path, seed):
    rng = Random(seed)
    steps = ["copy", "crash", "unmount", "prune", "restore_part", "repeat_restore", "restore_all"]
    steps += ["share", "old_image", "recover_pd", "clean_by_age"]
    steps += rng.choices([*steps, "pause"], k=2 * seed)
    rng.shuffle(steps)
    with closing(History(tmp_path, shop, rng)) as history:
        history.write()
        history.command("ctl", "config", "set", "backup-window", "7d")
        history.command("ctl", "config", "set", "backup-place", history.place)
        history.saved()
        for step in steps:
            print(step)
            history.write()
            getattr(history, step)()
            history.check()
        history.write()
        history.saved()
    history.checked.clear()
    history.check()
    assert history.restored("latest") == history.rows
    for listed in json.loads(run("backup", "list", str(history.place), "-o", "json").out):
        for time in filter(None, (listed.get("window_from"), listed.get("window_to"))):
            of = read_plan(history.storage).histories[listed["id"]]
            assert history.restored(time, of) in [rows for _, rows in history.states]
