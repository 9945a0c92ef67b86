"""Backups keep the times of transactional values, and count keys.

testdata/format-2 is what ``python -m tests.backup.test_expiring DIR`` wrote when the format was new, with the clock set
to the past. Never rewrite those files.
"""

# ruff: noqa: F811

import asyncio
import json
import math
import shutil
import sys
from pathlib import Path

import pytest

import flaredb
from flaredb.backup.cluster_rows import ClusterRows
from flaredb.backup.manifest import find_backup
from flaredb.backup.storage import DirectoryStorage
from flaredb.local.waiting import wait_until
from flaredb.model.commands import TXN_HISTORY
from flaredb.rpc.pd import PdClient
from flaredb.testing import Cluster
from flaredb.txn import rows
from tests.backup.shop import CENTURY_S, LONG, SPLIT_KEYS
from tests.backup.test_restore import PREFIX, Shop, cluster, shop  # noqa: F401
from tests.patience import HANG_S

pytestmark = pytest.mark.process
FIXTURE = Path(__file__).parent / "testdata" / "format-2"
PAIRS = {b"account/stays": b"1", b"order/long": LONG, b"order/short": b"2"}


def fill(db):
    db.put_many(dict.fromkeys([*PAIRS, b"order/deleted"], b"older"))
    db.put_many(PAIRS, ttl=CENTURY_S)
    db.persist(b"account/stays")
    db.delete(b"order/deleted")
    db.put(b"order/expired", b"3", ttl=0.001)
    assert wait_until(lambda: dict(db.scan()) == PAIRS, HANG_S)


def with_times(shop):
    with shop.database.snapshot() as snapshot:
        return list(snapshot.scan_with_expiry())


@pytest.fixture
def db(shop):
    with flaredb.open(shop.cluster.url, timeout=HANG_S) as db:
        yield db


def test_a_restore_brings_back_the_same_times(shop, db, tmp_path):
    fill(db)
    before = with_times(shop)
    assert json.loads(shop.backup("create", tmp_path, "-o", "json"))["rows"] == 3
    assert find_backup(DirectoryStorage(tmp_path), "").format == 2
    shop.wipe()
    told = json.loads(shop.backup("restore", tmp_path, *PREFIX, "-o", "json"))
    assert (told["rows"], told["expired"], with_times(shop)) == (2, 1, before[1:])


def test_an_earlier_moment_has_its_times_and_marks(shop, db, tmp_path):
    fill(db)
    before, moment = with_times(shop), shop.write(b"then")
    db.delete_range(everything=True)
    # Keys count until the commit, which goes on in the background, has reached them.
    assert wait_until(lambda: json.loads(shop.backup("create", tmp_path, "-o", "json"))["rows"] == 0, HANG_S)
    shop.backup("restore", tmp_path, "--as-of", moment, "--replace")
    assert [row for row in with_times(shop) if row[1] != b"then"] == before

    async def marked():
        pd = PdClient([shop.cluster.address])
        await pd.connect()
        async with ClusterRows(pd) as stored:
            keys = [key async for key, _ in stored.scan(TXN_HISTORY, b"", b"", 100) if rows.is_expiry_key(key)]
        await pd.close()
        return [rows.decode_key(rows.parse_history_key(key).encoded) for key in keys]

    assert asyncio.run(marked()) == [b"order/expired", b"order/long", b"order/short"]


def test_a_backup_without_such_values_keeps_the_first_format(shop, db, tmp_path):
    for value in (b"1", LONG):
        db.put(b"k", value)
    shop.backup("create", tmp_path)
    manifest = find_backup(DirectoryStorage(tmp_path), "")
    assert (manifest.format, manifest.rows) == (1, 1)


def test_the_second_format_is_restored(shop, db, tmp_path):
    place = shutil.copytree(FIXTURE, tmp_path / "old")
    shop.backup("restore", place)
    assert dict(db.scan()) == PAIRS
    assert CENTURY_S / 2 < db.ttl(b"order/long") < CENTURY_S * 1.5
    assert db.ttl(b"account/stays") == math.inf


if __name__ == "__main__":
    with Cluster(1, split_keys=SPLIT_KEYS) as new, flaredb.open(new.url) as filled:
        fill(filled)
        Shop(new, None).backup("create", sys.argv[1])
