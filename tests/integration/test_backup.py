"""Backups of a running cluster, restored into others."""

import asyncio
import json
import socket
import subprocess
import sys
import threading
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from flaredb import Database
from flaredb._sync.txn.transaction import Transaction
from flaredb.backup.create import Options, _Copy, create_backup
from flaredb.backup.manifest import Manifest, backup_ids, find_backup
from flaredb.backup.storage import open_storage
from flaredb.local.waiting import pause, wait_until
from flaredb.model.cluster import StoreMeta
from flaredb.model.ids import StoreId
from flaredb.rpc.pd import PdClient
from flaredb.testing import Cluster
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]


def flaredb(cluster: Cluster, *arguments: str, code: int = 0) -> str:
    """Run a command on the cluster and return what it prints."""
    command = [sys.executable, "-m", "flaredb", *arguments, "--pd", cluster.url]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=180, check=False)
    assert ran.returncode == code, ran
    return ran.stdout + ran.stderr


class Writer:
    """Writes the numbers from 0 on to two regions, first to one, then to the other."""

    def __init__(self, cluster: Cluster) -> None:
        self._db = cluster.connect()
        self._is_over = threading.Event()
        self.count = 0
        self._thread = threading.Thread(target=self._write)

    def __enter__(self) -> Writer:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self._thread.join()
        self._db.close()

    def _write(self) -> None:
        while not self._is_over.is_set():
            number = b"%08d" % self.count
            self._db.put(b"a" + number, b"1")
            self._db.put(b"z" + number, b"1")
            self.count += 1


def test_a_backup_is_of_one_moment_and_restores_into_another_cluster(tmp_path: Path) -> None:
    place = str(tmp_path / "backups")
    with Cluster(3, split_keys=["m"]) as cluster:
        with Writer(cluster) as writer:
            before = writer.count
            flaredb(cluster, "backup", "create", place)
            after = writer.count
            assert after > before, "writes went on"
        assert "already has rows" in flaredb(cluster, "backup", "restore", place, code=1)
        with cluster.connect() as db:
            db.delete_range(b"z", b"zz")
            flaredb(cluster, "backup", "restore", place, "--start", "z")
            kept = [key for key, _ in db.scan(b"z", b"zz")]
    with Cluster(1) as other, other.connect() as db:
        flaredb(other, "backup", "restore", place)
        first, second = ([key[1:] for key, _ in db.scan(prefix=letter)] for letter in (b"a", b"z"))
    # Each number went to the first region before the second, and to both before the next number.
    assert first == [b"%08d" % number for number in range(len(first))]
    assert len(first) - len(second) in (0, 1)
    assert before <= len(first) <= after + 1
    assert kept == [b"z" + number for number in second]


def test_a_range_means_the_same_keys_for_raw_and_transactional_data(tmp_path: Path) -> None:
    """Transactional rows have encoded keys, so a prefix of more than eight bytes is not one of theirs."""
    names = [b"customers/%03d" % number for number in range(30)]
    others = [b"customerless", b"customers0", b"customer", b"z"]
    prefix = ["--prefix", "customers/"]

    def put(txn: Transaction) -> None:
        for name in names + others:
            txn.put(name, b"transaction")

    def change(txn: Transaction) -> None:
        txn.delete(names[0])
        txn.put(names[1], b"changed")
        for name in others:
            txn.put(name, b"changed")

    with Cluster(1, split_keys=["customers/010"]) as cluster, cluster.connect() as db:
        Database(db).run_transaction(put)
        db.put_many(dict.fromkeys(names + others, b"raw"))
        whole, part = str(tmp_path / "whole"), str(tmp_path / "part")
        flaredb(cluster, "backup", "create", part, *prefix)
        flaredb(cluster, "backup", "create", whole)
        flaredb(cluster, "backup", "create", part)
        rows = [find_backup(open_storage(place), "").rows for place in (whole, part)]
        assert rows == [2 * len(names + others)] * 2, "a part of a region was taken for all of it"
        for place, backup in ((whole, ""), (part, find_first(part))):
            Database(db).run_transaction(change)
            db.put_many(dict.fromkeys(names + others, b"changed"))
            assert "already has rows" in flaredb(cluster, "backup", "restore", place, backup, *prefix, code=1)
            flaredb(cluster, "backup", "restore", place, backup, *prefix, "--replace")
            with Database(db).snapshot() as snapshot:
                assert dict(snapshot.scan()) == dict.fromkeys(names, b"transaction") | dict.fromkeys(others, b"changed")
            assert dict(db.scan(limit=None)) == dict.fromkeys(names, b"raw") | dict.fromkeys(others, b"changed")


def test_transactional_data_goes_back_to_any_moment_that_the_backup_covers(tmp_path: Path) -> None:
    place = str(tmp_path)
    accounts = [b"account/%d" % number for number in range(10)]

    def deposit(txn: Transaction) -> None:
        for account in accounts:
            txn.put(account, b"%d" % (int(txn.get(account) or b"0") + 1))

    with Cluster(1, split_keys=["account/5"]) as cluster, cluster.connect() as db:
        moments = []
        for _ in range(3):
            Database(db).run_transaction(deposit)
            moments.append(datetime.now(UTC).isoformat())
            pause(0.05)
        db.put(b"account/0", b"plain")
        Database(db).run_transaction(lambda txn: txn.delete(accounts[0]))
        flaredb(cluster, "backup", "create", place)
        for moment, balance in zip(moments, (b"1", b"2", b"3"), strict=True):
            flaredb(cluster, "backup", "restore", place, "--as-of", moment, "--replace")
            with Database(db).snapshot() as snapshot:
                assert dict(snapshot.scan()) == dict.fromkeys(accounts, balance)
            Database(db).run_transaction(deposit)
        assert dict(db.scan()) == {b"account/0": b"plain"}, "plain data stays"
        tomorrow = (datetime.now(UTC) + timedelta(days=1)).isoformat()
        assert "choose another backup" in flaredb(cluster, "backup", "restore", place, "--as-of", tomorrow, code=1)


def test_a_backup_repairs_what_is_damaged_in_earlier_ones(tmp_path: Path) -> None:
    """A region without writes is not read again, but its chunks are checked; a damaged manifest costs a full read."""
    rows = {b"k%05d" % number: b"v" * 100 for number in range(5_000)}
    with Cluster(1) as cluster, cluster.connect() as db:
        db.put_many(rows)
        flaredb(cluster, "backup", "create", str(tmp_path))
        chunk = max(tmp_path.glob("chunks/*/*"), key=lambda file: file.stat().st_size)
        damage(chunk)
        told = flaredb(cluster, "backup", "create", str(tmp_path))
        assert "1 chunk of earlier backups was damaged" in told
        assert "is whole" in flaredb(cluster, "backup", "verify", str(tmp_path))
        newest = backup_ids(open_storage(str(tmp_path)))[-1]
        damage(tmp_path / "backups" / f"{newest}.json")
        told = flaredb(cluster, "backup", "create", str(tmp_path), "--keep", "2")
        assert f"backups/{newest}.json is damaged" in told
        assert "is whole" in flaredb(cluster, "backup", "verify", str(tmp_path))
        (tmp_path / "backups" / f"{newest}.json").unlink()
        assert "damaged" not in flaredb(cluster, "backup", "create", str(tmp_path), "--keep", "1")
        db.delete_range(everything=True)
        flaredb(cluster, "backup", "restore", str(tmp_path))
        assert dict(db.scan(limit=None)) == rows


def test_a_damaged_backup_replaces_nothing(tmp_path: Path) -> None:
    rows = {b"k%05d" % number: b"v" * 100 for number in range(2_000)}
    with Cluster(1) as cluster, cluster.connect() as db:
        db.put_many(rows)
        flaredb(cluster, "backup", "create", str(tmp_path))
        chunk = max(tmp_path.glob("chunks/*/*"), key=lambda file: file.stat().st_size)
        damage(chunk)
        assert "is damaged" in flaredb(cluster, "backup", "restore", str(tmp_path), "--replace", code=65)
        chunk.unlink()
        flaredb(cluster, "backup", "restore", str(tmp_path), "--replace", code=1)
        assert dict(db.scan()) == rows


def test_rows_with_a_ttl_are_counted_once(tmp_path: Path) -> None:
    with Cluster(1) as cluster, cluster.connect() as db:
        db.put_many({b"a": b"1", b"b": b"2"}, ttl=3_600)
        db.put(b"c", b"3")
        for arguments, told in (
            (["create"], "backed up 3 rows"),
            (["create"], "backed up 3 rows"),  # of an unchanged region
            (["verify"], "verified 3 rows"),
            (["restore", "--replace"], "restored 3 rows"),
        ):
            assert told in flaredb(cluster, "backup", arguments[0], str(tmp_path), *arguments[1:])
        assert db.ttl(b"a") is not None


def test_the_largest_value_can_be_written_again(tmp_path: Path) -> None:
    """By a put, an import and a restore, also after smaller rows that would share its log entry."""
    place, file, size_bytes = str(tmp_path / "backups"), str(tmp_path / "rows.jsonl"), 8 << 20
    raw = ("--data", "raw")
    with Cluster(1) as cluster, cluster.connect() as db:
        db.put(b"a", bytes(1_000_000))
        db.put(b"b", b"x" * 8_300_000)
        assert db.append(b"b", b"y" * (size_bytes - 8_300_000)) == size_bytes
        rows = dict(db.scan())
        flaredb(cluster, "backup", "create", place)
        flaredb(cluster, "kv", "export", file, *raw)
        ways = (
            lambda: flaredb(cluster, "backup", "restore", place),
            lambda: flaredb(cluster, "kv", "import", file, *raw),
        )
        for write in (*ways, lambda: db.put_many(rows), lambda: db.put(b"b", rows[b"b"])):
            db.delete_range(everything=True)
            write()
            assert db.get(b"b") == rows[b"b"]


def test_a_store_without_power_does_not_prevent_a_backup(tmp_path: Path) -> None:
    """Its address takes connections and never answers, so an attempt to ask it lasts longer than writes can be held."""

    async def back_up(address: str, silent: str) -> Manifest:
        pd = PdClient([address])
        await pd.connect(10_000)
        stores = await pd.get_all_stores(exclude_tombstones=True)

        async def get_all_stores(exclude_tombstones: bool) -> list[StoreMeta]:
            assert exclude_tombstones
            return [*stores, replace(stores[0], id=StoreId(99), address=silent)]

        try:
            with patch.object(pd, "get_all_stores", get_all_stores):
                return await asyncio.wait_for(create_backup(pd, open_storage(str(tmp_path)), Options()), 15)
        finally:
            await pd.close()

    async def copy(self: Any, moment: Any, cluster_id: int) -> Any:
        copying_from.append(datetime.now(UTC))
        while datetime.now(UTC) < copying_from[0] + timedelta(seconds=1):
            await asyncio.sleep(0.1)
        return await original(self, moment, cluster_id)

    original, copying_from = _Copy.run, list[datetime]()
    with (
        Cluster(1) as cluster,
        cluster.connect() as db,
        socket.create_server(("127.0.0.1", 0)) as silent,
        patch.object(_Copy, "run", copy),
    ):
        db.put(b"k", b"v")
        manifest = asyncio.run(back_up(cluster.address, f"127.0.0.1:{silent.getsockname()[1]}"))
    assert manifest.rows == 1
    assert datetime.fromisoformat(manifest.created_at) <= copying_from[0], "it has the rows of the moment before"


def damage(file: Path) -> None:
    """Change a byte in the middle of a file."""
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 255
    file.write_bytes(content)


def find_first(place: str) -> str:
    """The id of the oldest backup of a place."""
    return backup_ids(open_storage(place))[0]


def test_pd_makes_backups_by_itself_whoever_leads(tmp_path: Path) -> None:
    with Cluster(1, pds=3, tls=True) as cluster, cluster.connect() as db:
        db.put(b"key", b"value")
        place = tmp_path / "backups"

        def ctl(name: str, value: str, code: int = 0) -> str:
            return flaredb(cluster, "ctl", "config", "set", f"backup-{name}", value, code=code)

        def newest() -> str:
            return max(backup_ids(open_storage(str(place))), default="")

        assert "/proc/backups" in ctl("place", "/proc/backups", code=1), "refused at once"
        ctl("interval", "1s")
        ctl("keep", "2")
        ctl("place", str(place))
        assert wait_until(lambda: len(backup_ids(open_storage(str(place)))) == 2, HANG_S)
        first = newest()
        assert wait_until(lambda: newest() > first, HANG_S)
        leader = cluster.pd_leader()
        cluster.kill_pd(leader)
        last = newest()
        assert wait_until(lambda: newest() > last, HANG_S), "the next leader goes on"
        status = json.loads(flaredb(cluster, "status", "-o", "json", code=1))
        assert "Newest backup" in status["backups"]["sentence"]
        assert status["backups"]["error"] == ""
        ctl("place", "")
        assert wait_until(lambda: not [*open_storage(str(place)).names("running/")], HANG_S), "none is half done"
        assert len(backup_ids(open_storage(str(place)))) in (2, 3)
        assert find_backup(open_storage(str(place)), "").rows == 1
