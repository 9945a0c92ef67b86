"""What a concurrency limiter learns from its calls, and which of those that wait it admits."""

from types import SimpleNamespace

import pytest

from flaredb.client.core.txn.admission.limiter import FLOOR, ConcurrencyLimiter
from flaredb.client.core.txn.admission.line import Permit

LIMIT_MS = 4_000


@pytest.fixture
def clock():
    return SimpleNamespace(ms=1_000)


@pytest.fixture
def limiter(clock):
    return ConcurrencyLimiter(None, 1, LIMIT_MS, lambda: clock.ms, lambda: None)


def join(limiter):
    permit = Permit("bill", limiter.now_ms())
    permit.has_reruns, permit.requests = True, 1
    limiter.join(permit, permit.arrived_ms + LIMIT_MS)
    return permit


def run(limiter, clock, took_ms, is_queued=True):
    (permit := join(limiter)).begin_plan(clock.ms)
    permit.accepted_ms = clock.ms * is_queued
    clock.ms += took_ms
    permit.end_plan(True)


def test_a_cancelled_transaction_does_not_count_as_a_fast_one_after_its_rollback(limiter, clock):
    run(limiter, clock, 1_500)
    (permit := join(limiter)).begin_plan(clock.ms)
    permit.accepted_ms, permit.is_given_up = clock.ms, lambda: True
    clock.ms += 100
    permit.end_plan(False)
    permit.begin_plan(clock.ms)
    permit.end_plan(True)
    assert limiter.rest_ms(clock.ms) == 1_500


def test_the_oldest_call_shows_the_time_that_calls_need_until_one_has_ended(limiter, clock):
    run(limiter, clock, 100, is_queued=False)
    join(limiter).accepted_ms = clock.ms
    assert limiter.rest_ms(clock.ms + 900) == 900


@pytest.mark.parametrize(
    ("is_queued", "delay_ms", "is_kept"), [(True, 64, True), (False, 64, False), (True, 128, False)]
)
def test_the_floor_is_for_calls_that_the_queue_of_the_full_store_holds_back(
    limiter, clock, is_queued, delay_ms, is_kept
):
    limiter.stores[1].add(1)
    for _ in range(20):
        limiter.tick(lambda *_: delay_ms, 0, 0)
        run(limiter, clock, 1_000, is_queued)
    assert limiter.limit >= FLOOR * 0.99 if is_kept else limiter.limit < 3


def test_a_few_calls_that_can_wait_no_longer_are_admitted_but_no_flood(limiter, clock):
    run(limiter, clock, 1_500)
    limiter.limit = 1
    _, *waiters = [join(limiter) for _ in range(50)]
    clock.ms += 2_000
    limiter.advance()
    assert 1 <= sum(each.is_admitted for each in waiters) <= 4
