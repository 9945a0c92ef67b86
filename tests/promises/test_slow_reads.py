"""Reads of much data get through a slow link with the default timeout, whatever the sizes of their rows."""

import asyncio
from dataclasses import dataclass

import pytest

from flaredb.errors import LockTimeoutError
from flaredb.model.limits import KIB
from flaredb.txn.commands import KvBatchGet, KvScan, Prewrite
from tests.promises.rig import Rig
from tests.promises.slow_link import SlowLink

pytestmark = pytest.mark.thorough

ROWS = {b"k%03d" % n: bytes(40 * KIB if 100 <= n < 130 else 1) for n in range(230)}
RATE = 60_000


async def scan(db):
    return [row async for row in db.scan(prefix=b"k")]


async def reverse_scan(db):
    return [row async for row in db.scan(prefix=b"k", reverse=True, limit=len(ROWS))][::-1]


async def get_many(db):
    return [*(await db.get_dict([*ROWS, b"k110-", b"l"])).items()]


async def validated(db):
    async with db.transaction() as txn:
        rows = await get_many(txn)
        await txn.put(b"z", b"")
    return rows


@pytest.mark.parametrize("bounds", [(), (b"k110",)])
@pytest.mark.parametrize("read", [scan, reverse_scan, get_many, validated])
def test_large_rows_between_small_ones(read, bounds):
    async def test(rig):
        await rig.other.put_many(ROWS)
        db = await rig.open()
        link = SlowLink(rig, db, RATE)
        assert await read(db) == [*ROWS.items()]
        assert link.longest_queue_s < 4
        assert sum(link.sizes["down"]) < 31 * 40 * KIB * (2 if read is validated else 1)

    Rig(bounds=bounds).run(test)


@pytest.mark.parametrize("read", [scan, reverse_scan, get_many])
def test_a_store_that_ignores_the_limit(read):
    async def test(rig):
        db = rig.other
        await db.put_many(ROWS)
        db.link.on_send = lambda: hasattr(db.link.sent[-1], "page_bytes") and setattr(db.link.sent[-1], "page_bytes", 0)
        assert await read(db) == [*ROWS.items()]

    Rig().run(test)


def test_a_watch_that_is_behind():
    async def test(rig):
        db = await rig.open()
        async with await db.watch(prefix=b"k") as watch:
            link = SlowLink(rig, db, RATE)
            await rig.other.put_many(ROWS)
            assert [(await watch.next()).key for _ in ROWS] == [*ROWS]
            assert link.longest_queue_s < 4

    Rig().run(test)


@dataclass
class Photo:
    id: int
    album: int
    data: str


def test_an_index_reads_large_rows_a_few_at_a_time():
    async def test(rig):
        db = await rig.open()
        photos = db.table("photos", Photo, key="id", indexes={"album": "album"})
        await photos.put_many([Photo(n, -n, "x" * 40 * KIB) for n in range(40)])
        link = SlowLink(rig, db, RATE)
        found = photos.index("album").scan()
        assert (await anext(found)).id == 39
        assert sum(link.sizes["down"]) < 20 * 40 * KIB
        assert [photo.id async for photo in found] == [*range(38, -1, -1)]

    Rig().run(test)


@pytest.mark.parametrize("extra_s", [0, 1.6])
def test_a_scan_that_waits_for_a_lock_fetches_its_page_once_and_ends(extra_s):
    async def test(rig):
        await rig.other.put(b"k1", bytes(120 * KIB))
        db, writer = await rig.open(), await rig.open(timeout=60)
        SlowLink(rig, writer).extra_s = lambda it: 40 * (isinstance(it, Prewrite) and it.mutations[0].key == b"z")
        write = asyncio.create_task(writer.put_many({b"k0": b"", b"z": b""}))
        await asyncio.sleep(1)
        link = SlowLink(rig, db, RATE)
        link.extra_s = lambda command: extra_s * isinstance(command, KvScan)
        with pytest.raises(LockTimeoutError):
            await scan(db)
        assert sum(link.sizes["down"]) < 2 * 120 * KIB
        assert [key async for key, _ in db.scan(prefix=b"k", timeout=60)][-1] == b"k1"
        await write

    Rig().run(test)


def test_the_later_pages_of_a_batch_name_only_the_keys_that_fit():
    async def test(rig):
        rows = {b"k%03d" % n: bytes(10 * KIB) for n in range(200)}
        await rig.other.put_many(rows)
        db = await rig.open()
        SlowLink(rig, db, RATE)
        assert await db.get_dict(rows) == rows
        assert sum(len(each.keys) for each in db.link.sent if type(each) is KvBatchGet) <= 2 * len(rows)

    Rig().run(test)


def test_a_part_of_a_batch_may_wait_at_its_store_while_others_arrive():
    async def test(rig):
        rows = ROWS | {b"z": b"1"}
        await rig.other.put_many(rows)
        db = await rig.open()
        SlowLink(rig, db, RATE)
        until_s = rig.now_s + 10
        db.link.holds = lambda: getattr(db.link.sent[-1], "key", b"") == b"z" and rig.now_s < until_s
        assert await db.get_dict(rows) == rows
        until_s += 1_000
        with pytest.raises(TimeoutError):
            await db.get_dict(rows)

    Rig().run(test)
