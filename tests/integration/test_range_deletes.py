"""Range deletes on real processes: what the official Python client sees of them, and that their space returns."""

import os
from contextlib import suppress
from itertools import count

import pytest
from bench.harness.official_client import connected

import flaredb
from flaredb.errors import DiskFullError
from flaredb.local.waiting import wait_until
from flaredb.model.limits import MIB
from flaredb.status.pd_http import Pd
from flaredb.testing import Cluster
from tests.chaos import needs
from tests.chaos.disks import NEEDS, LoopDisk
from tests.integration.calls import Calls
from tests.integration.range_deletes import delete_range, protect_range
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]

KEYS = [b"k", b"log/1", b"log/2", b"note/1", b"note/2", b"z"]
START, END, PRIMARY = b"log/", b"o", b"a"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, split_keys=["c", "m"]) as running:
        yield running


@pytest.fixture
def db(cluster):
    with flaredb.open(cluster.url, timeout=HANG_S) as opened:
        opened.put_many(dict.fromkeys(KEYS, b"old"))
        assert opened.count(start=b"k") == len(KEYS)
        yield opened


@pytest.fixture(scope="module")
def official(cluster):
    with connected(cluster.address, "TransactionClient") as client:
        yield client


READS = {
    "get": lambda snapshot: [key for key in KEYS if snapshot.get(key) is not None],
    "batch": lambda snapshot: sorted(key for key, _ in snapshot.batch_get(KEYS)),
    "scan": lambda snapshot: [key for key, _ in snapshot.scan(b"k", end=b"zz", limit=100)],
}


def write(official, key, pessimistic):
    txn = official.begin(pessimistic=pessimistic)
    try:
        txn.put(key, b"new")
        txn.commit()
    except Exception:
        with suppress(Exception):
            txn.rollback()
        return False
    return True


@pytest.mark.parametrize("read", READS)
@pytest.mark.parametrize("until", ["prewritten", "committed", "finished"])
def test_official_readers_see_the_outcome_of_a_client_that_died(cluster, db, official, until, read):
    before = official.current_timestamp()
    delete_range(cluster.address, START, END, PRIMARY, until)
    now = official.snapshot(official.current_timestamp(), pessimistic=False)
    assert READS[read](now) == (KEYS if until == "prewritten" else [b"k", b"z"])
    assert READS[read](official.snapshot(before, pessimistic=False)) == KEYS


@pytest.mark.parametrize("pessimistic", [False, True])
@pytest.mark.parametrize("until", ["prewritten", "committed"])
def test_official_writers_resolve_its_lock_on_a_new_key(cluster, db, official, until, pessimistic):
    delete_range(cluster.address, START, END, PRIMARY, until)
    assert write(official, b"note/new", pessimistic)
    assert db.get_many([b"note/1", b"note/new"]) == [b"old" if until == "prewritten" else None, b"new"]
    db.delete(b"note/new")


@pytest.mark.parametrize("pessimistic", [False, True])
def test_official_writers_stay_out_of_a_protected_range(db, official, pessimistic):
    with db.transaction(pessimistic=True) as txn:
        assert len(list(txn.scan(START, END))) == 4
        assert READS["scan"](official.snapshot(official.current_timestamp(), pessimistic=False)) == KEYS
        assert not write(official, b"note/new", pessimistic)
    assert wait_until(lambda: write(official, b"note/new", pessimistic), HANG_S)
    db.delete(b"note/new")


@pytest.mark.parametrize("pessimistic", [False, True])
def test_official_writers_end_the_protection_of_a_client_that_died(cluster, db, official, pessimistic):
    protect_range(cluster.address, START, END, PRIMARY, 1)
    assert write(official, b"note/1", pessimistic)


def test_destroying_the_primary_keeps_the_outcome(cluster, db):
    delete_range(cluster.address, START, END, PRIMARY, "committed")
    with Calls(cluster.address) as calls:
        [store] = Pd(cluster.address).get("/stores")["stores"]
        assert not calls.store(store["store"]["address"], "UnsafeDestroyRange", start_key=b"a", end_key=b"b").error
    assert list(db.scan(keys_only=True)) == [b"k", b"z"]


def test_an_idle_cluster_frees_the_space_and_merges_the_regions(tmp_path):
    def regions():
        return pd.get("/regions")["regions"]

    def size_bytes():
        with suppress(FileNotFoundError):
            return sum(file.stat().st_size for kind in ("sst", "log") for file in tmp_path.glob(f"store-1/*.{kind}"))
        return 100 * MIB

    with Cluster(1, directory=tmp_path, config={"coprocessor": {"region-split-size": "2MiB"}}) as running:
        pd = Pd(running.address)
        with flaredb.open(running.url, timeout=HANG_S) as db:
            for part in range(16):
                db.put_many({b"log/%02d/%03d" % (part, at): os.urandom(4_000) for at in range(250)})
            assert wait_until(lambda: len(regions()) > 2, HANG_S)
            db.delete_range(prefix=b"log/")
        pd.post("/config", {"schedule.gc-life-time": "3s", "schedule.split-merge-interval": "1s"})
        assert wait_until(lambda: [region["approximate_keys"] < 10 for region in regions()] == [True], HANG_S)
        assert wait_until(lambda: size_bytes() < 4 * MIB, HANG_S)


def test_a_range_delete_frees_a_full_disk(tmp_path):
    if reason := needs.lacks(NEEDS):
        pytest.skip(reason)
    try:
        disk = LoopDisk(tmp_path / "disk", 96 * MIB).__enter__()
    except AssertionError as error:
        pytest.skip(str(error))

    def takes(key):
        with suppress(DiskFullError):
            db.put_many({key + b"/%02d" % at: os.urandom(4_000) for at in range(25)})
            return True
        return False

    try:
        with (
            Cluster(1, directory=disk.mount_point / "cluster") as running,
            flaredb.open(running.url, timeout=HANG_S) as db,
        ):
            written = next(number for number in count() if not takes(b"log/%06d" % number))
            db.delete_range(prefix=b"log/")
            assert db.count() == 0
            Pd(running.address).post("/config", {"schedule.gc-life-time": "3s"})
            for number in range(written // 2):
                assert wait_until(lambda number=number: takes(b"new/%06d" % number), HANG_S)
    finally:
        disk.__exit__(None, None, None)
