"""A service with time limits recovers from a stall, and an overloaded key still gets as many writes as it can take."""

import asyncio
import itertools
from contextlib import suppress

import pytest

from flaredb.errors import ClientError
from flaredb.sim.world import MS, SECOND
from flaredb.txn.commands import Commit, PessimisticLock, Prewrite
from tests.promises.kinds import KINDS, TABLE_BOUNDS, Kind, Page, pages
from tests.promises.rig import Rig, outcome, shape
from tests.promises.test_table import play, undisturbed

LIMIT_S, RATE = 0.25, 40
URLS = map("/new/{}".format, itertools.count())
ROW_PUT = Kind(pages, lambda it, timeout: it.put(Page(1, next(URLS)), timeout=timeout))
SERVICES = {
    "transfer": KINDS["Database.run_transaction optimistic transfer across regions"],
    "adds": KINDS["Database.run_transaction optimistic adds across regions"],
    "row": Kind(pages, ROW_PUT.call, TABLE_BOUNDS),
}
IN_CI = [
    "Database.put_many across regions",
    "Database.run_transaction pessimistic transfer in one region",
    "Database.run_transaction optimistic ttls across regions",
    "Database.run_transaction optimistic range_delete across regions",
]
limits = pytest.mark.parametrize("cancels", [False, True], ids=["timeout=", "asyncio.timeout"])


@pytest.mark.thorough
@pytest.mark.parametrize("arrives", [False, True])
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=() if name in IN_CI else pytest.mark.nightly)
        for name, kind in KINDS.items()
        if kind.commits == 1
    ],
)
def test_a_commit_that_times_out_in_flight_leaves_no_locks(name, arrives):
    """Each deciding request in turn stays without a response. It arrives at once, or only after the clean-up."""
    usual = undisturbed(name, ())

    async def test(rig, db, call, at):
        link, ask = db.link, db.link._ask_store

        def ask_in_vain(step, done):
            if len(link.sent) >= at and arrives:
                link.holds = lambda: False
                ask(step, lambda _outcome: None)
            link.holds = lambda: len(link.sent) > at
            ask(step, done)

        link._ask_store = ask_in_vain
        await call()
        link._ask_store, link.holds = ask, lambda: False
        await asyncio.sleep(2.5)  # the first request of the clean-up may be lost too
        assert not rig.locks()
        assert shape(rows := await rig.rows()) in (usual.before, usual.after)
        link.deliver()
        await asyncio.sleep(0.1)
        assert (rig.locks(), await rig.rows()) == ([], rows)

    for at, command in enumerate(usual.sent):
        if isinstance(command, Prewrite | Commit):
            play(name, (), lambda *arguments, at=at: test(*arguments, at))


def test_a_client_removes_its_own_lock_that_has_arrived_after_its_release():
    async def test(rig):
        db = await rig.open()
        db.link.holds = lambda: isinstance(db.link.sent[-1], PessimisticLock)
        assert isinstance(await outcome(db.run_transaction(lock, pessimistic=True, timeout=LIMIT_S)), TimeoutError)
        db.link.holds = lambda: False
        await asyncio.sleep(0.1)
        db.link.deliver()
        await asyncio.sleep(0.1)
        assert rig.locks()
        await db.run_transaction(lock, pessimistic=True, timeout=LIMIT_S)

    def lock(txn):
        return txn.lock(b"a")

    Rig().run(test)


def successes(kind, cancels, seconds, delay_ms, stall_s=0):
    """How many calls succeed in each second, if they begin at RATE. The stall begins after half a second."""

    async def test(rig):
        db, counts, calls = await rig.open(20), [0] * (seconds + 1), []
        subject = await kind.prepare(db)
        rig.cluster.network.slow_down(db.link.name, "s1", delay_ms * MS)
        rig.world.after(502 * MS, lambda: rig.cluster.stores[0].pause(stall_s * SECOND))
        began_s = rig.now_s

        async def call():
            with suppress(TimeoutError, ClientError):
                async with asyncio.timeout(LIMIT_S if cancels else None):
                    await kind.call(subject, None if cancels else LIMIT_S)
                counts[int(rig.now_s - began_s)] += 1

        for _ in range(RATE * seconds):
            calls.append(asyncio.create_task(call()))
            await asyncio.sleep(1 / RATE)
        await asyncio.gather(*calls)
        return counts[:seconds]

    return Rig(bounds=kind.bounds).run(test)


@pytest.mark.thorough
@limits
@pytest.mark.parametrize("service", ["transfer", pytest.param("adds", marks=pytest.mark.nightly), "row"])
def test_a_hot_key_is_back_at_its_rate_soon_after_a_stall(service, cancels):
    assert min(successes(SERVICES[service], cancels, 7, delay_ms=4, stall_s=3)[5:]) >= 0.95 * RATE


@pytest.mark.thorough
@limits
def test_an_overloaded_row_gets_as_many_puts_as_can_run_in_series(cancels):
    """A put takes three round trips of about 22 ms."""
    assert min(successes(ROW_PUT, cancels, 4, delay_ms=20)[2:]) >= 14


@pytest.mark.thorough
@pytest.mark.parametrize("timeout_s", [0.8, 40])
def test_a_burst_whose_time_just_suffices_keeps_its_order_and_loses_no_call(timeout_s):
    async def test(rig):
        table, ended = await pages(db := await rig.open()), []
        rig.cluster.network.slow_down(db.link.name, "s1", 20 * MS)

        async def put(hits):
            await asyncio.sleep(hits / 500)
            await table.put(Page(1, "/1", hits), timeout=timeout_s)
            ended.append(hits)

        await table.put(Page(1, "/1"))
        await asyncio.gather(*map(put, range(1, 16)))
        assert ended == list(range(1, 16))

    Rig().run(test)


@pytest.mark.thorough
def test_a_transaction_that_is_cancelled_far_back_in_line_never_lands():
    async def test(rig):
        db = await rig.open(40)

        async def append(txn):
            await txn.put(b"a", await txn.get(b"a", b"") + b"-")

        db.link.prewrite_delay_s = 0.1
        await rig.other.put(b"a", b"")
        calls = [asyncio.create_task(db.run_transaction(append)) for _ in range(6)]
        await asyncio.sleep(0.05)
        for call in calls:
            call.cancel()
        assert len(db.link.core.running.abandoned().writes) == 2
        await db.append(b"a", b"+")
        await asyncio.sleep(1)
        assert await db.get(b"a") == b"-+"

    Rig().run(test)
