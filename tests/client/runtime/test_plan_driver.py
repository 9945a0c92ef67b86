"""How plans run in parallel and in the background, whatever does the I/O."""

import asyncio
from itertools import product

import pytest

from flaredb.client.core.steps import AnyOf, AskTimestamp, Background, Group, Together
from flaredb.client.runtime.pending import FuturePending
from flaredb.errors import TimeoutError
from tests.client.driving import TimedDriver


def part(result, asks=False):
    if asks:
        yield AskTimestamp(0)
    if isinstance(result, Exception):
        raise result
    return result


def together(plans, at_once):
    return (yield Together(plans, at_once))


@pytest.mark.parametrize("at_once", [1, 2, 8])
def test_parallel_plans_may_end_without_a_step(at_once):
    for asks in (each for count in range(5) for each in product([False, True], repeat=count)):
        driver = TimedDriver()
        answer = driver.run(together([part(*each) for each in enumerate(asks)], at_once))
        while driver.asked:
            assert len(driver.asked) <= at_once
            driver.asked.pop().answered(None)
        assert answer.result(0) == list(range(len(asks)))


def test_thousands_of_plans_that_end_at_once_need_no_deep_stack():
    def many():
        for number in range(5_000):
            yield Background(part(number))
        return (yield from together([part(number) for number in range(5_000)], 2))

    assert TimedDriver().run(many()).result(0) == list(range(5_000))


def test_a_call_that_is_given_up_among_parallel_plans_ends_and_frees_its_place():
    driver, closed = TimedDriver(calls_max=1), []

    def call():
        try:
            yield from together([together([part(number, True) for number in range(3)], 2) for _ in range(3)], 2)
        finally:
            closed.append(True)

    plan = call()
    driver.run(plan).cancel()
    sent = list(driver.asked)
    for run in sent:
        run.answered(None)
    assert (closed, driver.asked) == ([True], sent)
    assert driver.run(part(7)).result(0) == 7


def test_a_plan_that_is_left_waiting_is_collected_without_an_error(monkeypatch):
    def waiting():
        group = Group()
        yield AnyOf(group, ())

    def around(plan):
        yield from plan

    errors, middle = [], around(waiting())
    monkeypatch.setattr("sys.unraisablehook", errors.append)
    TimedDriver().run(around(middle))
    middle.close()  # the garbage collector closes generators in any order
    assert not errors


def test_an_unexpected_error_in_the_background_is_logged_and_spares_the_caller(caplog):
    def call():
        yield Background(part(TimeoutError("the next client finishes this")))
        yield Background(part(ZeroDivisionError()))
        return 7

    driver = TimedDriver()
    assert driver.run(call()).result(0) == 7
    assert [record.exc_info[0] for record in caplog.records] == [ZeroDivisionError]
    assert not driver.unfinished


@pytest.mark.parametrize("is_awaited", [False, True])
def test_a_plan_of_a_group_is_in_vain_only_if_the_call_that_waits_for_it_has_left(is_awaited):
    def call():
        group = Group()
        group.ended = [] if is_awaited else [None]
        yield AnyOf(group, [part(1, asks=True)])

    driver = TimedDriver()
    answer = driver.run(call())
    assert not driver.asked[0].has_left()
    answer.cancel()
    assert driver.asked[0].has_left() == is_awaited


async def test_a_page_is_in_vain_from_the_cancellation_of_its_wait_until_the_next_one():
    driver, pending = TimedDriver(), FuturePending(asyncio.get_running_loop())
    driver.start(part(1, asks=True), pending)
    for _ in range(2):
        waiting = asyncio.create_task(pending.result())
        await asyncio.sleep(0)
        assert not driver.asked[0].has_left()
        waiting.cancel()
        await asyncio.wait([waiting])
        assert driver.asked[0].has_left()
