"""A transaction fetches nothing twice, which changes no result, and its commit finds every changed read.

See docs/design/txn.md#validation.
"""

import asyncio
import gc
import sys
from collections import Counter
from contextvars import Context
from random import Random

import pytest

from flaredb.client.core.txn.state import read_cache
from flaredb.errors import ConflictError, IndexNotReadyError
from flaredb.sim.workloads.admin import Admin
from flaredb.txn.rows import encode_key
from tests.promises.kinds import HOUR, TABLE_BOUNDS, Page, hit, pages, pages_of
from tests.promises.rig import Rig, outcome

READ_SHORTCUTS = ("read_cache", "prefetched_keys")
KEYS = [b"%c%d" % (letter, number) for letter in b"ahnt" for number in range(6)]


def sent(db):
    """The requests to stores since the last call, by kind."""
    kinds = Counter(type(command).__name__ for command in db.link.sent)
    db.link.sent.clear()
    return kinds


async def listed(rows):
    return [row async for row in rows]


async def filled(rig, value=b"1"):
    db = await rig.open()
    await db.put_many(dict.fromkeys(KEYS, value))
    await asyncio.sleep(1)
    sent(db)
    return db


# ---------------------------------------------------------------- the cache


@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
def test_nothing_is_fetched_twice(isolation):
    async def test(rig):
        db = await filled(rig)
        async with db.transaction(isolation=isolation) as txn:
            rows = await listed(txn.scan(b"h", b"o"))
            await txn.get_many([b"a0", b"absent"])
            assert await txn.count(prefix=b"n") == await txn.count(prefix=b"n") == 6
            assert sent(db) == {"KvScan": 2, "CountKeys": 1, "KvBatchGet": 1}
            assert await txn.get_many([b"a0", b"absent", b"h1", b"i"]) == [b"1", None, b"1", None]
            assert await listed(txn.scan(b"h", b"o", reverse=True)) == rows[::-1]
            assert await listed(txn.unchecked.scan(start=b"h2", limit=2, keys_only=True)) == [b"h2", b"h3"]
            assert await txn.increment(b"n1") == 2
            await txn.insert(b"n9", b"")
            assert not sent(db)
            assert await txn.count(prefix=b"n") == 7

    Rig().run(test)


def test_the_cache_is_bounded_and_ends_with_its_transaction(monkeypatch):
    monkeypatch.setattr(read_cache, "SIZE_BYTES_MAX", 5_000)

    async def test(rig):
        db = await filled(rig, bytes(1_000))
        async with db.transaction() as txn:
            for key in KEYS:
                assert await txn.get(key) == await txn.get(key) == bytes(1_000)
            assert sent(db) == {"KvGet": len(KEYS)}
            await listed(txn.scan(b"a", b"b"))
            await txn.get(KEYS[0])
            assert sent(db) == {"KvScan": 1, "KvGet": 1}
        assert txn._operations.txn.cache is None

    Rig().run(test)


def test_a_lock_reads_the_newest_value_and_a_cached_read_is_checked(off):
    async def test(rig):
        db = await filled(rig)
        txn = db.transaction(pessimistic=True)
        await listed(txn.unchecked.scan(prefix=b"a"))
        await rig.other.put_many({b"a1": b"5", b"a2": b"5"})
        assert (await txn.increment(b"a1"), await txn.get(b"a2")) == (6, b"1")
        with pytest.raises(ConflictError, match="a2"):
            await txn.commit()

    Rig(off).run(test)


def test_a_scanned_value_keeps_its_expiry(off):
    async def test(rig):
        db = await filled(rig)
        await db.put(b"a1", b"1", ttl=2)
        async with db.transaction() as txn:
            await listed(txn.scan(prefix=b"a"))
            await txn.increment(b"a1")
        assert 0 < await db.ttl(b"a1") <= 2
        txn = db.transaction()
        await listed(txn.unchecked.scan(prefix=b"a"))
        await asyncio.sleep(3)
        assert await txn.increment(b"a1") == 3
        with pytest.raises(ConflictError, match="expired"):
            await txn.commit()

    Rig(off).run(test)


async def random_call(txn, rng):
    key, (low, high), value = rng.choice(KEYS), sorted(rng.sample(KEYS, 2)), b"%d" % rng.randrange(9)
    how = {"reverse": rng.random() < 0.5, "keys_only": rng.random() < 0.3, "limit": rng.choice([None, 1, 3])}
    reader = txn.unchecked if rng.random() < 0.2 else txn
    calls = [
        *[lambda: listed(reader.scan(low, high, **how))] * 3,
        lambda: listed(reader.scan(start=low, **how)),
        lambda: reader.get(key),
        lambda: reader.get_many([key, low, high]),
        lambda: reader.count(low, high),
        lambda: txn.put(key, value, ttl=rng.choice([None, HOUR])),
        lambda: txn.delete(key),
        lambda: txn.add(key),
        lambda: txn.increment(key),
        lambda: txn.delete_range(low, high),
    ]
    return await rng.choice(calls)()


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(1, 4))])
def test_results_and_conflicts_are_those_without_the_shortcuts(seed):
    async def test(rig):
        db, rng, results = await filled(rig), Random(seed), []
        for _ in range(60):
            await db.put_many(dict.fromkeys(rng.sample(KEYS, 4), b"1"))
            txn = db.transaction()
            results += [await random_call(txn, rng) for _ in range(rng.randint(1, 6))]
            await txn.put(b"z", b"1")
            for key in rng.sample(KEYS, 2):
                await (rig.other.delete(key) if rng.random() < 0.3 else rig.other.increment(key))
            results += [type(await outcome(txn.commit())), await rig.rows()]
        assert 10 < results.count(ConflictError) < 50
        return results

    assert Rig((), [b"h3"]).run(test) == Rig(READ_SHORTCUTS, [b"h3"]).run(test)


# ---------------------------------------------------------------- tables

FIRST_READS = {
    "get_many": (lambda table: table.get_many([1, 2]), 1),
    "get": (lambda table: table.get(1), 1),
    "scan": (lambda table: listed(table.scan()), 1),
    "reverse scan": (lambda table: listed(table.scan(reverse=True, limit=4)), 1),
    "page": (lambda table: table.page(limit=2), 1),
    "index": (lambda table: table.index("url").get("/1"), 1),
}


@pytest.mark.thorough
@pytest.mark.parametrize("bounds", [(), TABLE_BOUNDS], ids=["one region", "three regions"])
@pytest.mark.parametrize("name", FIRST_READS)
def test_the_definition_comes_with_the_first_read_in_its_region(name, bounds):
    async def test(rig):
        db, (read, requests) = await rig.open(), FIRST_READS[name]
        table = await pages(db)
        await asyncio.sleep(1)
        sent(db)
        async with db.transaction() as txn:
            assert await read(table.within(txn)) == await read(table.within(txn))
            await table.within(txn).update(1, hit)
            assert sent(db).total() == requests + bool(bounds) * (2 if name == "index" else 1)

    Rig((), bounds).run(test)


def test_a_prefetched_page_of_a_former_index_is_not_used(off):
    async def test(rig):
        db = await rig.open()
        table = await pages(db)
        await rig.other.table("pages", Page, key="id").drop_index("url")
        with pytest.raises(IndexNotReadyError):
            await db.run_transaction(lambda txn: table.within(txn).index("url").get("/1"))
        await pages_of(rig.other).build_indexes()
        assert await db.run_transaction(lambda txn: table.within(txn).index("url").get("/1")) == Page(1, "/1")

    Rig(off).run(test)


# ---------------------------------------------------------------- checks


async def reading_widely(db):
    txn = db.transaction()
    await txn.put(b"h2", b"own")
    await txn.get_many([b"a0", b"absent", b"t0"])
    await listed(txn.scan(b"h", b"o"))
    await listed(txn.scan(prefix=b"t", reverse=True, limit=2))
    await txn.count(b"a3", b"a9")
    sent(db)
    return txn


def test_the_write_carries_the_checks_of_many_scans_in_its_region():
    async def test(rig):
        db = await filled(rig)
        async with db.transaction() as txn:
            for number in range(30):
                await listed(txn.scan(prefix=b"a%02d" % number))
                await txn.put(b"a%02d" % number, b"")
        assert sent(db) == {"KvScan": 30, "ConditionalWrite": 1}

    Rig().run(test)


@pytest.mark.thorough
@pytest.mark.parametrize("inserted", [b"z", b"a000+", b"a058+"])
def test_the_scans_of_a_drained_queue_are_checked(inserted):
    async def test(rig):
        db = await rig.open()
        await db.put_many({b"a%03d" % number: b"" for number in range(60)})
        txn = db.transaction()
        for _ in range(60):
            await txn.delete(*await listed(txn.scan(prefix=b"a", limit=1, keys_only=True)))
        await rig.other.put(inserted, b"")
        assert type(await outcome(txn.commit())) is (type(None) if inserted == b"z" else ConflictError)

    Rig().run(test)


@pytest.mark.thorough
def test_a_finished_scan_keeps_no_overwritten_value():
    async def test(rig):
        txn, value = (await rig.open()).transaction(), bytes(1_000)
        references = sys.getrefcount(value)
        for each in (value, b"next"):
            await txn.put(b"a", each)
            await listed(txn.scan(prefix=b"a"))
        await asyncio.sleep(10)  # the timers of requests refer to their scans
        gc.collect()
        assert sys.getrefcount(value) == references

    Rig().run(test)


CHANGES = {b"a0": True, b"absent": True, b"a4+": True, b"h5": True, b"i": True, b"n0": True, b"t9": True}
CHANGES |= {b"a1": False, b"a4": False, b"o": False, b"t3": False}
"""Whether a put of the key concerns ``reading_widely``."""


@pytest.mark.thorough
def test_a_change_is_found():
    async def test(rig):
        for key, conflicts in CHANGES.items():
            db = await filled(rig)
            txn = await reading_widely(db)
            await rig.other.put(key, b"2")
            assert type(await outcome(txn.commit())) is (ConflictError if conflicts else type(None)), key

    Rig().run(test)


@pytest.mark.thorough
@pytest.mark.parametrize("bound", [b"a2", b"a4", b"h4", b"h9"])
@pytest.mark.parametrize("key", [b"a1", b"a5+", b"h5", b"i"])
def test_a_region_splits_before_its_check(bound, key):
    async def test(rig):
        db = await filled(rig)
        txn = db.transaction()
        await txn.get_many([b"a0", b"b"])
        await txn.count(b"a3", b"a9")
        await listed(txn.scan(b"h", b"j"))
        await txn.put(b"z", b"")
        sent(db)
        Admin(rig.cluster).split_at([encode_key(bound)])
        while len(rig.cluster.stores[0].store.peers) < 3:
            await asyncio.sleep(0.1)
        await rig.other.put(key, b"2")
        assert type(await outcome(txn.commit())) is (type(None) if key == b"a1" else ConflictError)

    Rig().run(test)


@pytest.mark.parametrize("scans", [False, True])
def test_two_that_check_at_the_same_time_have_no_write_skew(off, scans):
    async def test(rig):
        txns = [(await filled(rig)).transaction(), (await rig.open()).transaction()]
        for txn, read, written in zip(txns, (b"b", b"x"), (b"x", b"b"), strict=True):
            await (listed(txn.scan(prefix=read)) if scans else txn.get(read))
            await txn.put(written, b"")
        assert ConflictError in map(type, await asyncio.gather(*(outcome(txn.commit()) for txn in txns)))

    Rig(off).run(test)


@pytest.mark.thorough
def test_a_long_transaction_that_could_lose_on_any_row_soon_locks_them_all():
    async def test(rig):
        db, rivals = await filled(rig), []

        async def work(txn):
            await txn.put_many(await txn.get_dict(KEYS[:12]))
            rivals.append(asyncio.create_task(rig.other.increment(KEYS[len(rivals)]), context=Context()))
            await asyncio.sleep(5)

        await db.run_transaction(work)
        assert await asyncio.gather(*rivals) == [2, 2]

    Rig().run(test)
