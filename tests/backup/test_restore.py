"""Restores into a running cluster give exactly what was committed, also from the backups of earlier releases."""

import asyncio
import json
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

import flaredb
from flaredb import Database
from flaredb.backup import cluster_rows, create, restore
from flaredb.backup.cluster_rows import ClusterRows
from flaredb.backup.manifest import find_backup, write_manifest
from flaredb.backup.storage import DirectoryStorage, StorageError
from flaredb.backup.upkeep import keep_newest
from flaredb.errors import ConflictError, WatchLostError
from flaredb.local.waiting import wait_until
from flaredb.model.commands import DATA_CFS
from flaredb.model.restores import Restore
from flaredb.model.timestamps import LOGICAL_BITS, Offset
from flaredb.rpc.admin import RefusedForNow, StoreAdmin
from flaredb.rpc.pd import PdClient
from flaredb.status.pd_http import Pd
from flaredb.testing import Cluster
from flaredb.wire.admin import WriteFamilies
from tests.backup.shop import CENTURY_S, LONG, ORDERS, OTHERS, RAW, SPLIT_KEYS, die, fill
from tests.cli.rig import run
from tests.marks import quick_first
from tests.patience import HANG_S
from tests.server.pd_rig import running_pd

pytestmark = pytest.mark.process
RELEASE = Path(__file__).parent / "testdata" / "4ed4f5f"
PREFIX = ("--prefix", "order/")
DAY_MS = 86_400_000


class Shop:
    def __init__(self, cluster, db):
        self.cluster, self.db, self.database = cluster, db, Database(db, "snapshot")

    def backup(self, *words, code=0):
        ran = run("backup", *map(str, words), "--pd", self.cluster.url)
        assert ran.code == code, ran
        return ran.out + ran.err

    def committed(self):
        with self.database.snapshot() as snapshot:
            return dict(snapshot.scan())

    def die(self, *arguments, **options):
        async def work():
            async with self.cluster.aio_connect(timeout=HANG_S) as db:
                await die(db, *arguments, **options)

        asyncio.run(work())

    def now_ts(self):
        with self.database.transaction() as txn:
            txn.get(b"any")
        return txn.start_ts

    def write(self, value):
        """Returns a time at which both keys have the value."""
        self.database.run_transaction(lambda txn: txn.put_many({b"account/0": value, b"order/0": value}))
        now_ms = (self.now_ts() >> LOGICAL_BITS) + 1
        assert wait_until(lambda: self.now_ts() >> LOGICAL_BITS > now_ms, HANG_S)
        return datetime.fromtimestamp(now_ms / 1000, UTC).isoformat()

    def wipe(self, start=b""):
        """No record of any transaction is left, as after garbage collection or in a new cluster."""

        async def work():
            pd = PdClient([self.cluster.address])
            await pd.connect()
            async with ClusterRows(pd) as rows:
                await rows.delete(range(len(DATA_CFS)), start, b"")
            await pd.close()

        asyncio.run(work())


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, split_keys=SPLIT_KEYS) as cluster:
        yield cluster


@pytest.fixture
def shop(cluster):
    with cluster.connect(timeout=HANG_S) as db:
        shop = Shop(cluster, db)
        shop.wipe()
        yield shop
        Pd(cluster.url).post("/backups/restores", {"restore": Restore("", ""), "is_over": True})


@pytest.fixture
def old(tmp_path):
    return shutil.copytree(RELEASE, tmp_path / "old")


def rewrite(place, **fields):
    storage = DirectoryStorage(place)
    write_manifest(storage, replace(find_backup(storage, ""), **fields))


def test_a_backup_of_0_2(shop, old):
    assert "left out 1 that had expired" in shop.backup("restore", old / "all", *PREFIX)
    assert shop.committed() == ORDERS
    shop.backup("restore", old / "all", "--replace")
    assert (shop.committed(), dict(shop.db.scan())) == (ORDERS | OTHERS, RAW)
    assert CENTURY_S / 2 < shop.db.ttl(b"order/lasting") < CENTURY_S
    assert shop.db.ttl(b"order/plain") == float("inf")


def test_outcomes_that_an_old_range_backup_lacks_are_not_guessed(shop, old):
    shop.db.put(b"order/new", b"stays")
    told = shop.backup("restore", old / "orders", *PREFIX, "--replace", code=1)
    assert "outcome of 5 of its transactions" in told
    assert "order/1" in told
    assert dict(shop.db.scan()) == {b"order/new": b"stays"}
    for choice, numbers in (("rollback", (0, 6, 7)), ("commit", range(8))):
        assert f"assuming {choice}" in shop.backup(
            "restore", old / "orders", *PREFIX, "--replace", "--undecided", choice
        )
        assert shop.committed() == {b"order/%d" % number: LONG for number in numbers}


@pytest.mark.parametrize("refusals", [10, 10**6])
def test_a_restore_waits_for_space_and_otherwise_says_what_is_left(shop, old, monkeypatch, refusals):
    calls = count()

    async def call(self, command, _timeout_s=None, true=StoreAdmin.call):
        if isinstance(command, WriteFamilies) and next(calls) < refusals:
            if refusals > 10:
                monkeypatch.setattr(cluster_rows, "REFUSALS_MAX", 0)
            raise RefusedForNow("the store refuses: the disk of store 1 is full: 9 MiB of 96 MiB are left")
        return await true(self, command)

    monkeypatch.setattr(cluster_rows, "RETRY_PAUSE_S", 0.001)
    monkeypatch.setattr(StoreAdmin, "call", call)
    told = shop.backup("restore", old / "all", *PREFIX, "--replace", code=int(refusals > 10))
    assert ("was emptied, and has only a part" in told) == (refusals > 10) == (shop.committed() != ORDERS)


async def test_a_pd_backup_of_the_last_release(tmp_path):
    file = RELEASE / "pd.json"
    assert run("pd", "recover", "--data-dir", str(tmp_path / "pd"), "--from-backup", str(file)).code == 0
    async with running_pd(tmp_path) as rig:
        core = rig.node.loop.core
        assert rig.cluster_id == int(json.loads(file.read_text())["cluster_id"])
        assert (len(list(core.stores)), core.scheduling.view.config.backup_keep) == (1, 33)


def test_a_range_backup_has_the_outcomes_of_its_transactions(shop, tmp_path):
    asyncio.run(fill(shop.cluster))
    ids = [shop.backup("create", tmp_path, *PREFIX).partition(":")[0] for _ in ("read", "unchanged")]
    for backup_id in ids:
        shop.wipe()
        shop.backup("restore", tmp_path, backup_id)
        assert shop.committed() == ORDERS
        assert [key for key, _ in shop.db.scan()] == [b"order/lasting", b"order/plain"]


def test_a_range_without_locks_is_backed_up_without_keeping_the_rest_of_its_region(shop, tmp_path, monkeypatch):
    kept = []
    monkeypatch.setattr(create.Spool, "add", lambda _spool, _region, chunk: kept.append(DATA_CFS[chunk.cf]))
    shop.die([b"order/0", b"zone/0"], committed=2)
    shop.backup("create", tmp_path, *PREFIX)
    assert not kept
    shop.die([b"zone/1", b"order/1"], committed=1)
    monkeypatch.undo()
    shop.backup("create", tmp_path, *PREFIX)
    shop.wipe()
    shop.backup("restore", tmp_path, *PREFIX)
    assert shop.committed() == {b"order/0": LONG, b"order/1": LONG}


def test_the_cluster_is_asked_for_what_an_old_range_backup_lacks(shop, tmp_path):
    asyncio.run(fill(shop.cluster))
    shop.backup("create", tmp_path, *PREFIX)
    rewrite(tmp_path, outcomes=[])
    assert shop.committed() == ORDERS | OTHERS
    assert "the cluster's records decide" in shop.backup("restore", tmp_path, *PREFIX, "--replace")
    assert shop.committed() == ORDERS | OTHERS
    shop.wipe()
    assert "--undecided" in shop.backup("restore", tmp_path, *PREFIX, code=1)


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("is_gone", [False, pytest.param(True, marks=pytest.mark.thorough)])
@pytest.mark.thorough
def test_a_commit_just_after_an_old_range_backup_does_not_come_back_in_part(shop, tmp_path, is_async, is_gone):
    keys = [b"account/1", b"order/1", b"order/2"]
    shop.database.run_transaction(lambda txn: txn.put(b"order/0", b"before"))
    shop.die(keys, committed=3, is_async=is_async, pause=lambda: shop.backup("create", tmp_path, *PREFIX))
    rewrite(tmp_path, outcomes=[], timestamp=shop.now_ts())
    if is_async:  # its commit timestamp can be older than its last prewrite
        rewrite(tmp_path, versions_until=shop.now_ts())
    if is_gone:
        shop.wipe(b"order/")
        assert "--undecided" in shop.backup("restore", tmp_path, *PREFIX, "--replace", code=1)
    else:
        shop.backup("restore", tmp_path, *PREFIX, "--replace")
    assert shop.committed() == {b"account/1": LONG} | ({} if is_gone else {b"order/0": b"before"})


@pytest.mark.thorough
def test_as_of_refuses_the_versions_that_an_earlier_restore_removed(shop, tmp_path):
    def go_back(moment, *bounds, code=0):
        return shop.backup("restore", tmp_path, "--replace", "--as-of", moment, *bounds, code=code)

    first, second, third = map(shop.write, (b"1", b"2", b"3"))
    shop.backup("create", tmp_path)
    go_back(second, *PREFIX)
    after = shop.write(b"4")
    for _ in ("noted by PD", "carried by a backup"):
        shop.backup("create", tmp_path)
        assert "an earlier restore" in go_back(third, code=1)
        assert set(shop.committed().values()) == {b"4"}
        go_back(third, "--prefix", "account/")
        go_back(first, *PREFIX)
        assert shop.committed() == {b"account/0": b"3", b"order/0": b"1"}
        go_back(after)
    assert "b'order/'" in shop.backup("show", tmp_path)


@pytest.mark.thorough
@pytest.mark.parametrize("cause", ["collected", "another cluster", "interrupted"])
def test_as_of_refuses_the_versions_that_an_earlier_restore_did_not_bring(shop, tmp_path, monkeypatch, cause):
    async def fail(*_):
        raise StorageError("gone")

    moment = shop.write(b"1")
    shop.backup("create", tmp_path)
    own = "--cluster", find_backup(DirectoryStorage(tmp_path), "").cluster_id
    with monkeypatch.context() as patch:
        if cause == "interrupted":
            patch.setattr(ClusterRows, "write", fail)
        else:
            rewrite(tmp_path, **{"versions_since": shop.now_ts()} if cause == "collected" else {"cluster_id": 1})
        source = ("--cluster", 1) if cause == "another cluster" else ()
        shop.backup("restore", tmp_path, *PREFIX, *source, "--replace", code=int(cause == "interrupted"))
    shop.backup("abandon")
    shop.backup("create", tmp_path)
    assert "an earlier restore" in shop.backup("restore", tmp_path, *own, "--replace", "--as-of", moment, code=1)


def test_replacing_a_range_undoes_no_commit_outside_of_it(shop, old):
    shop.die([b"order/8", b"account/8"], committed=1)
    shop.die([b"account/9", b"order/9"], is_async=True)
    shop.backup("restore", old / "all", *PREFIX, "--replace")
    assert shop.committed() == ORDERS | {b"account/8": LONG, b"account/9": LONG}


def test_a_commit_just_before_the_deletion_stays_outside_the_range(shop, old, monkeypatch):
    async def commit_late(db, *_, **__):
        await die(db, [b"order/0", b"account/8"], committed=1)
        await die(db, [b"account/9", b"order/9"], is_async=True)

    monkeypatch.setattr("flaredb.backup.clearing.finish_dependent_locks", commit_late)
    shop.die([b"order/8"], committed=1)
    shop.backup("restore", old / "all", *PREFIX, "--replace")
    assert shop.committed() == ORDERS | {b"account/8": LONG, b"account/9": LONG}


def test_a_transaction_that_read_the_replaced_rows_cannot_overwrite_the_restored_ones(shop, old):
    shop.database.run_transaction(lambda txn: txn.put_many({b"order/%d" % number: b"wrong" for number in range(1_100)}))
    txn = shop.database.transaction()
    txn.put(b"order/0", txn.get(b"order/0") + b"!")
    shop.backup("restore", old / "all", *PREFIX, "--replace")
    with pytest.raises(ConflictError):
        txn.commit()
    assert shop.committed() == ORDERS
    shop.database.run_transaction(lambda txn: txn.put(b"order/0", b"later"))


def test_a_range_is_empty_if_readers_find_nothing(shop, old):
    shop.die([b"account/8", b"order/0"], committed=1)
    refusal = shop.backup("restore", old / "all", *PREFIX, code=1)
    assert "already has rows" in refusal
    assert "--into-prefix" in refusal
    shop.database.run_transaction(lambda txn: [txn.delete(key) for key in (b"account/8", b"order/0")])
    shop.die([b"order/9"])
    shop.db.put(b"order/brief", b"1", ttl=0.001)
    assert wait_until(lambda: shop.db.get(b"order/brief") is None, HANG_S)
    shop.backup("restore", old / "all")
    assert shop.committed() == ORDERS | OTHERS


def test_pruning_leaves_the_chunks_of_a_restore_under_way(shop, old, monkeypatch):
    storage = DirectoryStorage(old / "all")
    newer = replace(find_backup(storage, ""), id="9", regions=[])

    async def prune(*_):
        storage.delete(next(storage.names("backups/")))
        write_manifest(storage, newer)
        keep_newest(storage, newer, 1)

    monkeypatch.setattr("flaredb.backup.restore._split_like", prune)
    shop.backup("restore", old / "all", "--replace")
    assert shop.committed() == ORDERS | OTHERS


@pytest.mark.parametrize(("folder", "code"), [("chunks", 0), ("running", 1)])
def test_files_that_vanish_during_a_backup_are_noticed(shop, tmp_path, monkeypatch, folder, code):
    def publish(*arguments):
        monkeypatch.undo()
        shutil.rmtree(tmp_path / folder)
        create._publish(*arguments)

    shop.db.put(b"k", b"v")
    monkeypatch.setattr(create, "_publish", publish)
    assert "deleted" in shop.backup("create", tmp_path, code=code)
    assert ("no backup here" if code else "is whole") in shop.backup("verify", tmp_path, code=code)


@pytest.mark.thorough
def test_timestamps_are_raised_to_those_of_the_backup(old):
    with Cluster(1) as cluster, cluster.connect(timeout=HANG_S) as db:
        shop = Shop(cluster, db)
        rewrite(old / "all", timestamp=int(time.time() + 48 * 3_600) * 1000 << LOGICAL_BITS)
        assert "more than 24 h ahead" in shop.backup("restore", old / "all", code=1)
        ahead = int(time.time() + 3_600) * 1000 << LOGICAL_BITS
        rewrite(old / "all", timestamp=ahead)
        assert "timestamps were raised by" in shop.backup("restore", old / "all")
        assert shop.committed() == ORDERS | OTHERS
        with shop.database.transaction() as txn:
            txn.put(b"k", b"v")
        assert txn.commit_ts > ahead
        assert dict(db.scan()) == RAW
        expiring = shutil.copytree(RELEASE.with_name("format-2"), old / "expiring")
        shop.wipe()
        assert "the backup's transactional values expire" in shop.backup("restore", expiring)


@pytest.mark.thorough
def test_backups_and_restores_go_on_through_restarts(tmp_path, monkeypatch):
    def crash_at_first(owner, name):
        true = getattr(owner, name)

        async def method(*arguments):
            monkeypatch.undo()
            leader = cluster.leader(b"a")
            cluster.kill(leader)
            cluster.kill_pd()
            restarts.append(threads.submit(lambda: (cluster.restart_pd(), cluster.restart(leader))))
            return await true(*arguments)

        monkeypatch.setattr(owner, name, method)

    with (
        Cluster(3, split_keys=SPLIT_KEYS) as cluster,
        cluster.connect(timeout=HANG_S) as db,
        ThreadPoolExecutor(1) as threads,
    ):
        shop, restarts = Shop(cluster, db), []
        asyncio.run(fill(cluster))
        crash_at_first(create._Copy, "run")
        assert "continues from a new moment" in shop.backup("create", tmp_path)
        restarts.pop().result()
        crash_at_first(ClusterRows, "write")
        shop.backup("restore", tmp_path, "--replace")
        restarts.pop().result()
        assert (shop.committed(), dict(db.scan())) == (ORDERS | OTHERS, RAW)


@pytest.mark.parametrize("is_emptied", [False, True])
def test_a_watch_is_told_of_a_restore_in_its_range(shop, tmp_path, is_emptied):
    shop.write(b"saved")
    shop.backup("create", tmp_path)
    if is_emptied:
        shop.wipe()
    with flaredb.open(shop.cluster.url, timeout=HANG_S) as db:
        orders, accounts = db.watch(prefix=b"order/"), db.watch(prefix=b"account/")
        shop.backup("restore", tmp_path, *PREFIX, "--replace")
        with pytest.raises(WatchLostError, match="restored"):
            orders.next(HANG_S)
        orders = db.watch(prefix=b"order/")
        shop.write(b"new")
        assert [orders.next(HANG_S).value, accounts.next(HANG_S).value] == [b"new", b"new"]


@pytest.mark.parametrize("left", quick_first(1, ["deletion", "nothing", "expired value", "expired raw value", "lock"]))
def test_a_range_is_not_replaced_with_nothing(shop, tmp_path, left):
    def newest():
        shop.backup("create", tmp_path)
        return find_backup(DirectoryStorage(tmp_path), "").id

    shop.write(b"old")
    useful = newest()
    shop.database.run_transaction(lambda txn: txn.delete(b"order/0"))
    if left != "deletion":
        shop.wipe(b"order/")
    if left == "lock":
        shop.die([b"order/1", b"order/2"])
    elif left == "expired value":
        shop.database.run_transaction(lambda txn: txn.put(b"order/1", b"", ttl=0.5))
    elif left == "expired raw value":
        shop.db.put(b"order/1", b"", ttl=1)
    useless = newest()
    if left.startswith("expired"):
        assert wait_until(lambda: shop.db.get(b"order/1") is None and b"order/1" not in shop.committed(), HANG_S)
    shop.wipe(b"order/")
    assert useful in shop.backup("restore", tmp_path, *PREFIX, code=1)
    shop.write(b"new")
    told = shop.backup("restore", tmp_path, *PREFIX, "--replace", code=1)
    assert f"backup {useless} has no live row" in told
    assert f"The newest backup that has some is {useful}" in told
    assert shop.committed()[b"order/0"] == b"new"
    shop.backup("restore", tmp_path, useful, *PREFIX, "--replace")
    assert shop.committed()[b"order/0"] == b"old"


@pytest.mark.parametrize("is_ahead", [False, True])
def test_the_cluster_time_decides_which_raw_values_have_expired(shop, tmp_path, monkeypatch, is_ahead):
    async def min_ts(self, true=PdClient.min_ts):
        ts = await true(self)
        self.offset = Offset(DAY_MS, ts >> LOGICAL_BITS)
        return ts + (DAY_MS << LOGICAL_BITS)

    shop.db.put(b"order/1", b"old", ttl=3_600 if is_ahead else 1)
    shop.backup("create", tmp_path)
    assert is_ahead or wait_until(lambda: shop.db.get(b"order/1") is None, HANG_S)
    shop.db.put(b"order/1", b"new")
    error_ns = DAY_MS * (10**6 if is_ahead else -(10**6))
    monkeypatch.setattr(restore, "time", SimpleNamespace(time_ns=lambda: time.time_ns() + error_ns))
    monkeypatch.setattr(PdClient, "min_ts", min_ts)
    shop.backup("restore", tmp_path, "--replace", code=0 if is_ahead else 1)
    assert shop.db.get(b"order/1") == (b"old" if is_ahead else b"new")


def test_a_range_is_not_taken_back_to_before_its_first_row(shop, tmp_path):
    moment = shop.write(b"1")
    shop.db.put(b"user/raw", b"")
    shop.database.run_transaction(lambda txn: txn.put(b"user/1", b"Ada"))
    shop.backup("create", tmp_path)
    told = shop.backup("restore", tmp_path, "--prefix", "user/", "--as-of", moment, "--replace", code=1)
    assert "has some at another moment" in told
    assert shop.committed()[b"user/1"] == b"Ada"


@pytest.mark.parametrize("lacking", ["raw", "transactional"])
@pytest.mark.thorough
def test_one_kind_of_data_is_not_replaced_with_nothing(shop, tmp_path, lacking):
    writes = [lambda: shop.write(b"1"), lambda: shop.db.put(b"order/0", b"1")]
    writes.pop(0 if lacking == "raw" else 1)()
    shop.backup("create", tmp_path)
    shop.backup("restore", tmp_path, "--replace")
    writes[0]()
    told = shop.backup("restore", tmp_path, "--replace", code=1)
    assert f"no live {lacking} row" in told
    assert "No backup here has any" in told
    assert (shop.committed()[b"order/0"], shop.db.get(b"order/0")) == (b"1", b"1")
