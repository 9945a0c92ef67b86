"""What a restore means for the cluster around it: its status, its continuous backup, its locks, and pruning."""

# ruff: noqa: F811

import asyncio
import os
import signal
import time
from types import SimpleNamespace

import pytest

import flaredb
from flaredb.backup import markers
from flaredb.backup.cluster_rows import ClusterRows
from flaredb.backup.markers import RestoreMarker
from flaredb.backup.storage import DirectoryStorage, StorageError
from flaredb.local.waiting import wait_until
from flaredb.recipes import Lock
from flaredb.status.pd_http import Pd, PdRefused
from flaredb.testing import Cluster
from tests.backup.shop import CENTURY_S, LONG, ORDERS
from tests.backup.test_expiring import db, with_times  # noqa: F401
from tests.backup.test_restore import PREFIX, Shop, cluster, old, shop  # noqa: F401
from tests.cli.rig import run
from tests.patience import HANG_S

pytestmark = pytest.mark.process


def status(shop):
    return run("status", "--pd", shop.cluster.url).out


def kill_restore(shop, *words):
    """It writes one row, and cannot tidy up."""

    async def write(self, rows, true=ClusterRows.write):
        await true(self, rows[:1])
        raise StorageError("killed")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ClusterRows, "write", write)
        patch.setattr(RestoreMarker, "remove", lambda _self: None)
        assert "killed" in shop.backup("restore", *words, code=1)


def test_an_unfinished_restore_shows_until_it_is_repeated(shop, old):
    kill_restore(shop, old / "all")
    assert "a restore is unfinished" in status(shop)
    assert "--replace, which also repeats" in shop.backup("restore", old / "all", code=1)
    shop.backup("restore", old / "all", *PREFIX, "--replace")
    assert "The restore of all keys from the backup as of 2025-01-04" in status(shop)
    assert len([*old.glob("all/running/*")]) == 1
    shop.backup("restore", old / "all", "--replace")
    assert not [*old.glob("all/running/*")]
    shop.backup("restore", old / "all", code=1)
    assert "restore" not in status(shop), "one that was refused has not begun"


def test_an_unfinished_restore_is_abandoned(shop, old, tmp_path):
    kill_restore(shop, old / "all", *PREFIX, "--into-prefix", "then/")
    assert "then/" not in shop.backup("abandon", *PREFIX)
    assert "then/" in shop.backup("abandon")
    assert "restore" not in status(shop)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_signal_says_what_is_left(shop, old, monkeypatch, number):
    async def write(*_):
        assert signal.getsignal(number) != signal.SIG_DFL
        os.kill(os.getpid(), number)
        await asyncio.Event().wait()

    monkeypatch.setattr(ClusterRows, "write", write)
    before = signal.signal(number, signal.SIG_DFL)
    try:
        assert "incomplete" in shop.backup("restore", old / "all", code=128 + number)
    finally:
        signal.signal(number, before)
    assert not [*old.glob("all/running/*")]
    assert "all keys" in shop.backup("abandon")


@pytest.mark.parametrize("restore", [["6", ""], ["", "", True, "\x1b[2J"], "all"])
def test_pd_refuses_a_bad_record(cluster, restore):
    with pytest.raises(PdRefused, match="write|Expected"):  # noqa: RUF043
        Pd(cluster.url).post("/backups/restores", {"restore": restore})


def test_the_marker_lasts_only_while_it_is_renewed(tmp_path, monkeypatch):
    storage, now_s, own = DirectoryStorage(tmp_path), [time.time()], markers.PRUNING + "9"
    storage.put(own, b"")
    monkeypatch.setattr(markers, "time", SimpleNamespace(time=lambda: now_s[0]))

    async def after_two_hours(patience_s):
        async with RestoreMarker(storage):
            assert markers.running_backups(storage, own)
            now_s[0] += 7_200
            return await asyncio.to_thread(wait_until, lambda: markers.running_backups(storage, own), patience_s)

    assert not asyncio.run(after_two_hours(0.01))
    monkeypatch.setattr(markers, "RENEW_S", 0.01)
    assert asyncio.run(after_two_hours(HANG_S))


def test_beside_a_continuous_backup_a_part_is_restored_by_transactions(shop, db, old, tmp_path, monkeypatch):
    monkeypatch.setattr("flaredb.cli.backup.restore.is_logged", lambda *_: True)
    monkeypatch.setattr("flaredb.backup.committing.COMMIT_KEYS", 4)
    with db.watch() as watch:
        shop.backup("restore", old / "all", *PREFIX)
        assert {(event := watch.next(HANG_S)).key: event.value for _ in ORDERS} == ORDERS
    db.put_many({b"order/0": b"", b"order/largest": bytes(8 << 20), b"other": b"stays"})
    db.put_many({b"order/1": b"", b"order/2": b"short", b"order/3": LONG}, ttl=CENTURY_S)
    db.delete(b"order/6")
    shop.backup("create", tmp_path / "new")
    wanted = with_times(shop), dict(shop.db.scan())
    db.put_many({b"order/2": b"later", b"order/6": b"later"})
    shop.db.put(b"order/later", b"raw")
    ts = shop.now_ts()
    shop.backup("restore", tmp_path / "new", *PREFIX, "--replace")
    assert (with_times(shop), dict(shop.db.scan())) == wanted
    with db.snapshot(at=ts) as before:
        assert before.get(b"order/6") == b"later"


def tokens(*clients):
    found = []
    for client in clients:
        for key in (b"lock/old", b"lock/new"):
            with Lock(client, key, ttl=HANG_S) as token:
                found.append(token)
    return found


def test_tokens_grow_through_restores(shop, db, tmp_path):
    with Lock(db, b"lock/old", ttl=HANG_S), Lock(shop.db, b"lock/old", ttl=HANG_S):
        pass
    shop.backup("create", tmp_path)
    for _ in range(2):
        last = max(tokens(db, shop.db))
        shop.backup("restore", tmp_path, "--replace")
        assert last < min(tokens(db, shop.db)) < 2**53


@pytest.mark.thorough
def test_tokens_grow_through_an_import_and_without_pd_and_pd_remembers_a_restore(old, tmp_path):
    with Cluster(1) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        shop, words = Shop(cluster, db), (str(tmp_path / "rows.jsonl"), "--pd", cluster.url)
        first = tokens(db)
        assert run("kv", "export", *words).code == 0
        shop.backup("abandon")
        second = tokens(db)
        assert run("kv", "import", *words).code == 0
        assert min(last := tokens(db)) > max(second) > max(first)
        kill_restore(shop, old / "all", "--replace")
        with cluster.connect(timeout=HANG_S) as raw:
            before = tokens(raw)
            raw.delete(b"lock/old/token")
            cluster.kill_pd()
            with Lock(raw, b"lock/old", ttl=HANG_S) as token:
                assert token > before[0], "raw data needs no PD"
        cluster.restart_pd()
        assert min(tokens(db)) > max(last)
        assert wait_until(lambda: "a restore is unfinished" in status(shop), HANG_S)


@pytest.mark.thorough
def test_transactions_restore_values_as_large_as_the_stores_allow(tmp_path, monkeypatch):
    monkeypatch.setattr("flaredb.cli.backup.restore.is_logged", lambda *_: True)
    with (
        Cluster(1, config={"raftstore": {"raft-entry-max-size": "10MiB"}}) as cluster,
        flaredb.open(cluster.url, timeout=HANG_S, options=flaredb.ClientOptions(write_size_bytes_max=10 << 20)) as db,
    ):
        shop = Shop(cluster, db)
        db.put(b"order/large", bytes(9 << 20))
        shop.backup("create", tmp_path)
        shop.backup("restore", tmp_path, *PREFIX, "--replace")
        assert len(db.get(b"order/large")) == 9 << 20
