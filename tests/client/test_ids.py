"""Unique, increasing ids."""

import asyncio
import re
import zlib
from concurrent.futures import ThreadPoolExecutor

import pytest

import flaredb
from flaredb.errors import ClosedError
from flaredb.testing import AsyncMemoryDatabase, MemoryDatabase, MemoryStore
from tests.client.core.txn.cluster.test_expiry import Clock
from tests.patience import HANG_S
from tests.tidy.sources import ROOT


def test_ids_increase_also_if_the_clock_goes_back():
    clock = Clock()
    with MemoryDatabase(MemoryStore(clock)) as db:
        with db.transaction() as txn:
            ids = [db.new_id(), txn.new_id(), txn.new_id(), db.view(b"v/").new_id()]
            assert not txn.start_ts
        clock.now -= 3_600
        ids.append(db.new_id())
        assert ids == sorted(set(ids))
        assert not db.count()
        with pytest.raises(ClosedError):
            txn.new_id()


async def test_tasks_get_different_ids():
    async with AsyncMemoryDatabase() as db, db.transaction() as txn:
        assert len(set(await asyncio.gather(*(each.new_id() for each in (db, txn) * 5)))) == 10


@pytest.mark.process
def test_threads_of_two_clients_get_different_ids(shared_cluster):
    def take(db):
        return [db.new_id() for _ in range(50)]

    with flaredb.open(shared_cluster.url, timeout=HANG_S) as one, flaredb.open(shared_cluster.url) as other:
        first = other.new_id(timeout=HANG_S)
        with ThreadPoolExecutor(8) as pool:
            taken = list(pool.map(take, [one, other] * 4))
        last = one.new_id()
    assert all(ids == sorted(ids) for ids in taken)
    assert len({each for ids in taken for each in ids if 0 < first < each < last < 2**63}) == 400


def test_the_hash_that_the_guide_advises_spreads_ids():
    advice = re.search(r"`([^`]*% 16)`", (ROOT / "docs/modelling.md").read_text())[1]
    with MemoryDatabase(MemoryStore(lambda: 1e9)) as db:
        buckets = set()
        for _ in range(200):
            db.store.advance(0.002)
            buckets.add(eval(advice, {"zlib": zlib, "id": db.new_id()}))
    assert len(buckets) == 16
