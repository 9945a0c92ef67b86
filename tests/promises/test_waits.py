"""Single cases beside the table: how a write goes on after it has had to wait."""

import asyncio

import pytest

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.txn import single_calls
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.txn.commands import CheckTxnStatus, ConditionalWrite, PessimisticLock
from tests.promises.kinds import pages, pages_of
from tests.promises.rig import Rig

pytestmark = pytest.mark.thorough


def test_callers_that_wait_for_one_holder_take_no_locks():
    async def test(rig):
        db = await rig.open()
        async with rig.locked([b"a"]):
            sums = asyncio.gather(*(db.increment(b"a") for _ in range(50)))
            await asyncio.sleep(1)
        assert sorted(await sums) == list(range(1, 51))
        assert PessimisticLock not in map(type, db.link.sent)

    Rig().run(test)


def test_callers_return_to_one_request_after_a_series_of_holders():
    async def test(rig):
        db, sums = await rig.open(), []

        async def count():
            while True:
                sums.append(await db.increment(b"a"))
                await asyncio.sleep(0.1)

        async def hold():
            async with rig.locked([b"a"]):
                await asyncio.sleep(0.15)

        tasks = [asyncio.create_task(count()) for _ in range(40)]
        await asyncio.gather(*(hold() for _ in range(5)))
        await asyncio.sleep(1)
        db.link.sent.clear()
        await asyncio.sleep(0.2)
        assert set(map(type, db.link.sent)) == {ConditionalWrite}
        assert len(set(sums)) == len(sums)
        assert not any(task.done() for task in tasks)
        for task in tasks:
            task.cancel()

    Rig().run(test)


@pytest.mark.parametrize("reads", [False, True])
def test_a_lost_request_and_a_lock_make_no_conflict_and_no_second_commit(reads):
    async def test(rig):
        db = await rig.open()
        txn = db.transaction()
        await txn.put(b"b", repr(reads and await txn.get(b"c")).encode())
        await txn.add(b"a")
        db.link.sent.clear()
        db.link.holds = lambda: len(db.link.sent) == 1
        async with rig.locked([b"a"]):
            commit = asyncio.create_task(txn.commit())
            await asyncio.sleep(2)
        await commit
        db.link.deliver()
        await asyncio.sleep(0.1)
        assert await db.get(b"a") == b"1"

    Rig().run(test)


def test_one_slow_look_at_a_holder_does_not_end_the_wait():
    async def test(rig):
        db = await rig.open(timeout=3)
        sent = db.link.sent
        db.link.holds = lambda: [each for each in sent if type(each) is CheckTxnStatus] == sent[-1:]
        async with rig.locked([b"a"]):
            call = asyncio.create_task(db.increment(b"a"))
            await asyncio.sleep(1.8)
        assert await call == 1

    Rig().run(test)


def test_an_update_whose_function_uses_up_its_time_is_still_written():
    async def test(rig):
        def slowly(_old):
            rig.block(1_200_000)
            return 1

        assert await rig.other.view("", "json").update("a", slowly, timeout=1) == 1

    Rig().run(test)


@pytest.mark.parametrize("losses", [0, 3, 5])
@pytest.mark.parametrize("timeout", [None, 20])
def test_the_time_of_an_updates_function_is_not_taken_from_its_write(losses, timeout):
    async def test(rig):
        db, seen = await rig.open(), []
        core = TxnCore(Core(ClientOptions(), lambda: rig.world.now_us // 1_000, rig.world.rng("rival")))
        rival = TxnDriver(rig.cluster, "rival", core)  # in a process that is not blocked

        def change(old):
            seen.append(old)
            if len(seen) <= losses:
                rival.start(single_calls.put(core, b"a", b"%d" % len(seen), None), lambda _: None)
                rig.block(100_000)
            else:
                rig.block(31_000_000)
                db.link.prewrite_delay_s = 0.8
            return "mine"

        assert await db.view("", "json").update("a", change, timeout=timeout) == "mine"
        assert len(seen) == losses + 1

    Rig().run(test)


def test_callers_that_miss_the_moment_between_two_holders_take_no_locks():
    async def test(rig):
        async def hold():
            async with rig.locked([b"a"]):
                await asyncio.sleep(1)

        db, holders = await rig.open(), asyncio.gather(hold(), hold())
        await asyncio.sleep(0.1)
        rig.cluster.network.slow_down(db.link.name, "s1", 300_000)  # so they are rarely waiting in the store
        assert sorted(await asyncio.gather(*(db.increment(b"a") for _ in range(10)))) == list(range(1, 11))
        assert PessimisticLock not in map(type, db.link.sent)
        await holders

    Rig().run(test)


@pytest.mark.parametrize("at_once", [1, 2])
def test_a_pessimistic_delete_of_many_rows_takes_its_snapshot_after_its_locks(at_once, monkeypatch):
    monkeypatch.setattr("flaredb.client.tables.aio_writes.DELETED_AT_ONCE", at_once)

    async def test(rig):
        table = await pages(db := await rig.open())

        async def delete():
            async with db.transaction(pessimistic=True) as txn:
                return await table.within(txn).delete_many([1, 2]), await txn.get(b"total")

        async with rig.other.transaction(pessimistic=True) as holder:
            await pages_of(rig.other).within(holder).delete(2)
            await holder.put(b"total", b"4")
            task = asyncio.create_task(delete())
            await asyncio.sleep(0.5)
        assert await task == (1, b"4")

    Rig().run(test)
