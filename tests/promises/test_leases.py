"""A prewrite carries the check of a busy table's definition, and no change of the table is missed (ADR 93)."""

import asyncio
from collections import Counter
from itertools import count

import pytest

from flaredb.errors import ConflictError
from flaredb.sim.workloads.admin import Admin
from flaredb.store.txn.lease_demand import PREWRITES_MIN
from flaredb.txn.rows import encode_key
from tests.promises.kinds import LEASED_BOUNDS, TABLE_BOUNDS, Page, busy_pages, pages, pages_of, read_and_insert
from tests.promises.rig import Rig, outcome
from tests.promises.test_reads import listed, sent


def leases(rig):
    return [span for peer in rig.cluster.stores[0].store.peers.values() if peer.spans for span in peer.spans.protecting]


async def write(rig, numbers, times, pause_s):
    db = await rig.open()
    table = pages_of(db)
    for _ in range(times):
        await read_and_insert(table, 1, next(numbers))
        assert len(leases(rig)) <= 2
        await asyncio.sleep(pause_s)
    await asyncio.sleep(3)
    return sent(db)


@pytest.mark.parametrize(("clients", "times", "pause_s"), [(1, 100, 0.02), (10, 10, 0.4)])
def test_writers_save_the_check_together_and_leave_no_lock(clients, times, pause_s):
    async def test(rig):
        await pages(rig.other)
        numbers = count(10)
        kinds = sum(await asyncio.gather(*(write(rig, numbers, times, pause_s) for _ in range(clients))), Counter())
        assert kinds["CheckReads"] + kinds["CheckTxnStatus"] <= 100 + PREWRITES_MIN + 2 * clients
        assert not kinds["LockRange"]
        assert not leases(rig)

    Rig(bounds=LEASED_BOUNDS).run(test)


def test_a_few_writes_take_no_lease():
    async def test(rig):
        table = await busy_pages(rig.other)
        assert not leases(rig)
        await read_and_insert(table, 1)
        assert leases(rig)

    Rig(bounds=LEASED_BOUNDS).run(test)


@pytest.mark.parametrize("splits", [False, True])
@pytest.mark.parametrize(("delay_s", "commits"), [(0.5, True), (1.9, False)])
def test_an_index_that_is_added_between_prewrite_and_commit_misses_no_row(splits, delay_s, commits):
    async def test(rig):
        db = await rig.open(timeout=30)
        table, newer = await busy_pages(db), pages_of(rig.other, hits="hits")

        async def insert():
            async with db.transaction() as txn:
                await txn.get(b"z")
                await table.within(txn).insert(Page(9, "/9"))

        db.link.prewrite_delay_s = delay_s
        inserting = asyncio.create_task(outcome(insert()))
        await asyncio.sleep(0.1)
        assert leases(rig)
        if splits:
            Admin(rig.cluster).split_at([encode_key(TABLE_BOUNDS[0])])
        await newer.build_indexes()
        assert isinstance(await inserting, type(None) if commits else ConflictError)
        assert await listed(newer.index("hits").scan()) == await listed(newer.scan())
        assert bool(await newer.get(9)) == commits

    Rig(bounds=LEASED_BOUNDS).run(test)


@pytest.mark.parametrize("change", ["build_indexes", "drop"])
def test_busy_writers_do_not_starve_a_change(change):
    async def test(rig):
        await pages(rig.other)
        numbers, began_s = count(10), rig.now_s

        async def keep_writing():
            table = pages_of(await rig.open())
            while not changing.done():
                assert rig.now_s < began_s + 7
                await outcome(read_and_insert(table, 1, next(numbers)))
                await asyncio.sleep(0.05)

        async def change_table():
            await asyncio.sleep(1)
            assert leases(rig)
            await getattr(pages_of(rig.other, hits="hits"), change)()

        changing = asyncio.create_task(change_table())
        await asyncio.gather(changing, *(keep_writing() for _ in range(3)))

    Rig(bounds=LEASED_BOUNDS).run(test)
