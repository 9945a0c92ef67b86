"""Reads of much data get through a slow link with the default timeout, whatever the sizes of their rows."""

from dataclasses import dataclass

import pytest

from flaredb.model.limits import KIB
from tests.promises.rig import Rig
from tests.promises.slow_link import SlowLink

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
