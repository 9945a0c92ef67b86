"""A client whose own event loop is full keeps its goodput, and holds back no program that fits."""

import asyncio
from contextlib import suppress
from statistics import median

import pytest

from flaredb.client.raw.aio_client import _Call
from flaredb.client.txn.cores import txn_core
from flaredb.recipes.aio import Queue
from flaredb.sim.scenarios.overload import HARM_MAX, SENDS_COST_TIME, SLOW_CLIENT
from flaredb.sim.system.process import Costs
from flaredb.sim.system.threads import running_loop
from flaredb.sim.world import MS, SECOND
from tests.promises.overload_rig import Overload, assert_served, failures, orders

pytestmark = [pytest.mark.thorough, pytest.mark.simulated]

GETS_PER_S = SECOND // SLOW_CLIENT.item


@pytest.mark.parametrize(("load", "cancels"), [(1.3, False), (3, False), (3, True)])
def test_a_computing_client_keeps_its_goodput(load, cancels):
    with Overload(1, Costs()) as rig:
        ended = rig.offer(orders(rig, reads=4, compute_ms=5), load * 50, 18, cancels=cancels)
        rig.wait(18)
        assert rig.goodput(ended, 8) >= 0.75 * 50  # refused calls cost the loop time too


def test_a_busy_loop_refuses_nothing_because_another_call_has_a_short_timeout():
    async def page(db, timeout):
        try:
            await db.get(b"a", timeout=timeout)
        finally:
            running_loop().spend(60 * MS)

    with Overload(1, Costs()) as rig:
        rig.cluster.network.slow_down(rig.clients[0].name, "s1", 30 * MS)
        rig.offer(page, 5, 7, 0.1), rig.offer(page, 2.3, 7, 0.1)
        carts = rig.offer(orders(rig, reads=4), 100, 7, 2)
        rig.wait(1)
        rig.offer(page, 25, 0.5, 0.1)
        rig.wait(8)
        assert_served(carts)
        assert median(each.took_s for each in carts[400:]) < 0.5


def test_a_loop_that_other_code_fills_refuses_no_call_because_another_has_failed():
    async def compute():
        for _ in range(150):
            running_loop().spend(40 * MS)
            await asyncio.sleep(0)

    with Overload(1, Costs()) as rig:
        rig.clients[0].spawn(compute())
        ended = rig.offer(orders(rig, reads=1), 100, 5, 3)
        rig.offer(rig.transfer, 1, 5, 0.2, cancels=True)
        rig.wait(9)
        assert_served(ended)


def test_a_loop_that_is_behind_holds_nothing_back_while_no_call_is_late():
    async def compute():
        for _ in range(100):
            running_loop().spend(30 * MS)
            await asyncio.sleep(0)

    with Overload(1, Costs()) as rig:
        rig.cluster.network.slow_down(rig.clients[0].name, "s1", 200 * MS)
        rig.clients[0].spawn(compute())
        ended = rig.offer(orders(rig, reads=1, compute_ms=2), 250, 5, 3)
        rig.wait(8)
        assert_served(ended)


def test_a_call_that_is_cancelled_just_after_its_result_is_lost_too(monkeypatch):
    async def read(db):
        await db.get(b"a")
        driver, task = db._client._driver, asyncio.current_task()
        monkeypatch.setattr(_Call, "set_result", lambda *it: (asyncio.Future.set_result(*it), task.cancel()))
        driver.steps = []
        with suppress(asyncio.CancelledError):
            await db.get(b"a")
        monkeypatch.undo()
        assert [each.is_single for each in driver.lost] == [True]

    with Overload(1) as rig:
        rig.run(rig.clients[0], read(rig.clients[0].db))


@pytest.mark.parametrize(("workers", "reads", "limit_s"), [(30, 10, 2), (36, 4, 1)])
def test_workers_that_no_longer_fit_keep_their_goodput(workers, reads, limit_s):
    async def work(db, timeout):
        await orders(rig, reads, compute_ms=5 if rig.now_s < slower_s else 10)(db, timeout)

    with Overload(1, Costs()) as rig:
        slower_s = rig.now_s + 10
        ended = rig.repeat(work, workers, 32, limit_s)
        rig.wait(32)
        assert rig.goodput(ended, 8) >= 0.7 * 100 / reads


def test_workers_are_served_beside_tasks_that_poll_a_queue_with_a_timeout():
    async def poll(db, _timeout):
        await Queue(db, b"q%d/" % rig.rng.getrandbits(5)).claim()

    with Overload(1, Costs()) as rig:
        rig.offer(poll, 60, 10, 0.5, cancels=True)
        ended = rig.repeat(orders(rig, reads=4, compute_ms=5), 40, 10, 2)
        rig.wait(12)
        assert len(failures(ended)) <= HARM_MAX * len(ended)


def test_many_light_transactions_are_served_beside_a_few_heavy_ones_that_fail():
    with Overload(1, Costs()) as rig:
        rig.offer(orders(rig, reads=20, compute_ms=4), 25, 12, 2)
        ended = rig.offer(orders(rig, reads=1), 30, 12, 3)
        rig.wait(16)
        assert_served(ended)


@pytest.mark.parametrize(("lights_per_s", "cancels"), [(30, False), (100, False), (30, True)])
def test_heavy_transactions_keep_their_goodput_beside_more_light_ones_with_another_limit(lights_per_s, cancels):
    with Overload(1, Costs()) as rig:
        heavy = rig.offer(orders(rig, reads=20, compute_ms=4), 25, 32, 4, cancels)
        lights = rig.offer(orders(rig, reads=1), lights_per_s, 32, 10)
        rig.wait(32)
        assert rig.goodput(heavy, 16) >= 0.75 * 12.5
        assert_served(lights)


@pytest.mark.parametrize("pools", [(30,), (20, 40, 80)])
def test_requests_are_served_again_after_a_burst_beside_workers_with_other_limits(pools):
    with Overload(1, Costs()) as rig:
        work = orders(rig, reads=4, compute_ms=5)
        workers = [rig.repeat(work, 60 // len(pools), 25, limit_s) for limit_s in pools]
        requests = rig.offer(work, 15, 25, 3)
        rig.wait(4)
        burst = rig.offer(work, 3_000, 0.1, 3)
        rig.wait(11)
        assert len(failures(burst)) > 20
        requests.clear()
        rig.wait(10)
        for ended in requests, *workers:
            assert_served(ended)


def test_short_transactions_keep_no_time_for_what_long_ones_with_another_limit_need():
    async def needs_ms(db):
        core = txn_core(db._client._core)
        return [core.ticket(is_single=False, until_ms=core.now_ms() + limit_ms).need.ms for limit_ms in (2_000, 4_000)]

    with Overload(1, Costs()) as rig:
        rig.offer(orders(rig, reads=20, compute_ms=4), 25, 16, 4)
        rig.offer(orders(rig, reads=2), 3, 16, 2)
        rig.wait(16)
        short_ms, long_ms = rig.run(rig.clients[0], needs_ms(rig.clients[0].db))
        assert 2 * short_ms < long_ms


def test_a_burst_of_single_calls_waits_for_nothing_while_none_is_lost():
    async def burst(db):
        await asyncio.gather(*(db.get(b"a%d" % at, timeout=20) for at in range(1_500)))
        assert db._client._driver.transactional().first_requests.limit.is_at_rest

    with Overload(1, Costs(), patches=SENDS_COST_TIME) as rig:
        rig.clients[0].costs = SLOW_CLIENT
        rig.run(rig.clients[0], burst(rig.clients[0].db))


def test_a_flood_of_single_calls_cannot_make_each_tick_longer_than_the_last():
    with Overload(1, Costs(), patches=SENDS_COST_TIME) as rig:
        rig.clients[0].costs = SLOW_CLIENT
        ended = rig.offer(rig.get, 5 * GETS_PER_S, 7)
        rig.wait(7)
        assert rig.goodput(ended, 3) >= 0.8 * GETS_PER_S


def test_a_flood_of_cancelled_calls_is_noticed_although_each_tick_begins_more_than_the_last_has_lost():
    with Overload(1, Costs(), patches=SENDS_COST_TIME) as rig:
        rig.clients[0].costs = SLOW_CLIENT
        ended = rig.offer(rig.get, 2 * GETS_PER_S, 12, 0.3, cancels=True)
        rig.wait(12)
        assert rig.goodput(ended, 3) >= 0.8 * GETS_PER_S


@pytest.mark.parametrize("cancels", [False, True])
def test_workers_that_fit_and_their_light_neighbours_are_served_again_after_a_burst(cancels):
    with Overload(1, Costs()) as rig:
        work = orders(rig, reads=20, compute_ms=4)
        workers, lights = rig.repeat(work, 36, 26, 4), rig.offer(orders(rig, reads=2), 10, 26, 2, cancels)
        rig.wait(13)
        burst = rig.offer(work, 400, 0.1, 4)
        rig.wait(7)
        assert len(failures(burst + workers)) > 20
        workers.clear(), lights.clear()
        rig.wait(6)
        assert_served(workers)
        assert_served(lights)
