"""The prewrite of an insert assures that its key has no value, so the commit checks only the other reads."""

import asyncio

import pytest

from flaredb.txn.commands import KvBatchGet, KvGet
from tests.promises.kinds import TABLE_BOUNDS, Page, pages, pages_of
from tests.promises.rig import Rig, outcome


def test_an_insert_without_a_lease_checks_only_the_definition():
    async def test(rig):
        db = await rig.open()
        table = await pages(db)
        await asyncio.sleep(5)
        db.link.sent.clear()
        await table.insert(Page(9, "/9"))
        checks = [each for each in db.link.sent if isinstance(each, KvGet | KvBatchGet) and each.resolved_locks]
        assert [len(each.keys) if isinstance(each, KvBatchGet) else 1 for each in checks] == [1]

    Rig((), TABLE_BOUNDS).run(test)


@pytest.mark.thorough
@pytest.mark.parametrize("rival", [Page(9, "/other"), Page(8, "/9")], ids=["same key", "same unique value"])
@pytest.mark.parametrize("rival_s", [0, 0.1, 0.3], ids=["before", "at once", "between the phases"])
def test_only_one_of_two_inserts_succeeds(rival, rival_s):
    async def insert(table, page, after_s):
        await asyncio.sleep(after_s)
        return await outcome(table.insert(page))

    async def test(rig):
        db = await rig.open()
        table = await pages(db)
        await asyncio.sleep(5)
        db.link.prewrite_delay_s = 0.5
        results = await asyncio.gather(insert(table, Page(9, "/9"), 0.1), insert(pages_of(rig.other), rival, rival_s))
        assert sum(isinstance(each, Exception) for each in results) == 1
        assert await table.count() == 6

    Rig((), TABLE_BOUNDS).run(test)
