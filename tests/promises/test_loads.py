"""A load of new records is one request, and has the results of one that reads first."""

import asyncio

import pytest

from flaredb.errors import UniqueError
from flaredb.txn.commands import ConditionalWrite, KvBatchGet
from tests.promises.kinds import HOUR, Page, loading_pages, many_pages, pages_of
from tests.promises.rig import Rig, outcome


async def sent_by(db, call):
    db.link.sent.clear()
    await call
    return list(map(type, db.link.sent))


@pytest.mark.parametrize(("ttl", "url"), [(None, "/short"), (HOUR, "/long" * 100)], ids=["plain", "long and expiring"])
def test_a_load_of_new_records_is_one_request(ttl, url):
    async def test(rig):
        table, given = await loading_pages(db := await rig.open()), [Page(499, url), *many_pages(500)]
        assert await sent_by(db, table.put_many(given, ttl=ttl)) == [ConditionalWrite]
        assert [page async for page in table.scan(start=499)] == given
        assert await table.index("url").get(url) == given[0]
        assert (await table.ttl(499) <= HOUR) == bool(ttl)

    Rig().run(test)


@pytest.mark.thorough
def test_deleted_and_expired_rows_count_as_absent():
    async def test(rig):
        table, other = await loading_pages(db := await rig.open()), pages_of(rig.other)
        await other.put_many(many_pages(500)[:20])
        await other.delete(500)
        await other.expire(501, 0.1)
        await other.delete_range(start=502)
        await asyncio.sleep(1)
        assert await sent_by(db, table.put_many(many_pages(500))) == [ConditionalWrite]
        assert [page async for page in other.scan(start=500)] == many_pages(500)

    Rig().run(test)


@pytest.mark.thorough
@pytest.mark.parametrize("known", [Page(1, "/9"), Page(9, "/1")], ids=["a row", "a unique value"])
def test_after_a_wrong_guess_the_next_two_loads_read_first_despite_inserts(known):
    async def test(rig):
        table = await loading_pages(db := await rig.open())
        await outcome(table.put_many([*many_pages(500), known]))
        for page in many_pages(700)[:5]:
            await table.insert(page)
        for first in (1000, 1500):
            assert (await sent_by(db, table.put_many(many_pages(first))))[0] is KvBatchGet
        assert await sent_by(db, table.put_many(many_pages(2000))) == [ConditionalWrite]

    Rig().run(test)


@pytest.mark.thorough
def test_only_one_of_two_loads_gets_a_unique_value():
    async def test(rig):
        tables = [await loading_pages(await rig.open()), pages_of(rig.other)]
        await tables[1].put_many(many_pages(200))
        loads = [it.put_many([Page(n - 1, "/same"), *many_pages(n)]) for it, n in zip(tables, (500, 700), strict=True)]
        assert set(map(type, await asyncio.gather(*map(outcome, loads)))) == {type(None), UniqueError}
        assert await tables[0].count(start=499) == 131

    Rig().run(test)
