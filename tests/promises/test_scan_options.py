"""An option of scans means the same in every layer: on the wire, among own writes, in the cache and at the commit."""

import inspect

import pytest

from flaredb import aio
from flaredb.client.core.scan_spec import Projection, ScanSpec
from flaredb.errors import ConflictError
from flaredb.testing import MemoryClient, MemoryDatabase
from tests.promises.rig import Rig

OPTIONS = {
    "limit": (4, lambda rows: rows[:4]),
    "reverse": (True, lambda rows: rows[::-1]),
    "keys_only": (True, lambda rows: [key for key, _ in rows]),
}
"""A value for each option, and what it makes of the rows of a plain scan."""

ROWS = {b"a%d" % number: b"%d" % (123_456_789 * number) for number in range(1, 8)}

each_option = pytest.mark.parametrize("name", OPTIONS)


async def compare(reader, name, rows):
    value, model = OPTIONS[name]
    assert [row async for row in reader.scan(b"a", b"b", **{name: value})] == model(sorted(rows.items()))


async def compare_whole(reader, rows):
    assert await reader.get_dict(rows) == rows
    assert [row async for row in reader.scan(b"a", b"b")] == sorted(rows.items())


def test_each_option_is_in_the_spec_and_has_a_case():
    of_range = {"self", "start", "end", "prefix", "start_at", "start_after", "cf", "timeout"}
    assert inspect.signature(aio.Database.scan).parameters.keys() - of_range == OPTIONS.keys()
    assert {*ScanSpec._fields, *Projection._fields} - {
        "low",
        "high",
        "projection",
    } == OPTIONS.keys()


@each_option
def test_raw_data_and_views(name):
    value, model = OPTIONS[name]
    with MemoryClient() as raw, MemoryDatabase() as db:
        for calls in (raw, raw.view(b"v/"), db.view(b"v/")):
            calls.put_many(ROWS)
            assert list(calls.scan(b"a", b"b", **{name: value})) == model(sorted(ROWS.items()))


@each_option
def test_stores_the_cache_and_own_rows(name):
    async def test(rig):
        db = rig.other
        await db.put_many(ROWS)
        await compare(db, name, ROWS)
        async with db.transaction() as txn:
            await compare(txn, name, ROWS)
            await compare(txn, name, ROWS)
            await compare_whole(txn, ROWS)
        async with db.transaction() as txn:
            await compare_whole(txn, ROWS)
            await compare(txn, name, ROWS)
        async with db.transaction(pessimistic=True) as txn:
            await txn.put(b"a0", b"its own value")
            await txn.get_for_update(b"a1")
            await txn.add(b"a2", 1)
            await compare(txn, name, ROWS | {b"a0": b"its own value", b"a2": b"246913579"})

    Rig((), [b"a3"]).run(test)


@each_option
def test_a_commit_conflicts_only_with_a_rival(name, off):
    async def test(rig):
        db = await rig.open()
        for written in (b"b", b"z"):  # in the region of the scan, and in another
            await db.put_many(ROWS)
            async with db.transaction() as txn:
                await compare(txn, name, ROWS)
                await txn.put(written, b"")
            txn = db.transaction()
            await compare(txn, name, ROWS)
            await txn.put(written, b"")
            await rig.other.delete(b"a2")
            with pytest.raises(ConflictError):
                await txn.commit()

    Rig(off).run(test)
