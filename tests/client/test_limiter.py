"""How the limiters of a client follow congestion, and which of the calls that wait they admit."""

from types import SimpleNamespace

import pytest

from flaredb.client.core.txn.admission.limiter import Limiter, LoopLimiter, StoreLimiter
from flaredb.client.core.txn.admission.line import Permit, Stage
from flaredb.model.load_control import TICK_MS
from flaredb.model.observed_timeouts import ObservedTimeouts

LIMIT_MS = 4_000


@pytest.fixture
def clock():
    return SimpleNamespace(ms=1_000)


@pytest.fixture
def loop(clock):
    return LoopLimiter(100, lambda: clock.ms, lambda _: None)


@pytest.fixture
def store(clock):
    return StoreLimiter(lambda: clock.ms, lambda _: None)


def join(limiter, tag=1):
    permit = Permit("bill", limiter.now_ms())
    permit.has_reruns, permit.tag, permit.cancellations = True, tag, ObservedTimeouts()
    permit.due_ms = permit.arrived_ms + LIMIT_MS
    limiter.join(permit)
    return permit


def run(limiter, clock, took_ms, tag=1):
    (permit := join(limiter, tag)).accepted_ms = clock.ms
    clock.ms += took_ms
    permit.end_plan(True)
    return permit


def tick(loop, clock, delay_ms, slices):
    """The loop has spent the time in so many slices, with a call's request after each."""
    for _ in range(slices):
        clock.ms += (TICK_MS + delay_ms) // slices
        loop.charge(Permit("bill", 0))
    loop.tick(delay_ms)


def test_a_cancelled_transaction_does_not_count_as_a_fast_one_after_its_rollback(loop, clock):
    line = run(loop, clock, 1_500).line
    permit = join(loop)
    permit.accepted_ms, permit.is_given_up = clock.ms, lambda: True
    clock.ms += 100
    permit.end_plan(False)
    permit.end_plan(True)
    assert line.durations_for(permit, clock.ms).rest.ms == 1_500


@pytest.mark.parametrize(
    ("delays_ms", "slices", "took_ms", "falls"),
    [
        ((340, 340), 90, 3_000, True),
        ((340, 340), 90, 100, False),
        ((340, 0), 90, 3_000, False),
        ((5, 5), 25, 3_000, False),
        ((340, 340), 2, 3_000, False),
    ],
    ids=["congested", "patient calls", "pauses", "slow calls", "other code"],
)
def test_the_limit_of_the_loop_falls_only_if_it_stays_behind_and_calls_are_late(
    loop, clock, delays_ms, slices, took_ms, falls
):
    for tag in range(80):
        join(loop, tag)
    for _ in range(3):
        for delay_ms in delays_ms:
            tick(loop, clock, delay_ms, slices)
        if loop.limit > 81:
            run(loop, clock, took_ms)
    assert loop.limit == 8 if falls else loop.limit >= 100


def test_a_limit_that_has_fallen_does_not_return_to_the_calls_that_still_run(loop, clock):
    for tag in range(80):
        join(loop, tag)
    tick(loop, clock, 340, 90), tick(loop, clock, 340, 90)
    run(loop, clock, 3_000)
    tick(loop, clock, 340, 90), tick(loop, clock, 0, 10)
    assert loop.limit < 10


def test_the_limit_for_a_store_falls_with_each_refusal_and_grows_with_each_quick_response(store, clock):
    for permit in [join(store) for _ in range(60)][:40]:
        permit.has_failed = True
        permit.end_plan(True)
    assert store.limit == 20
    next(iter(store.running)).end_plan(True)
    clock.ms += 3_000
    next(iter(store.running)).end_plan(True)
    assert store.limit == 21


def test_the_limit_for_a_store_leaves_room_on_the_connection_while_the_store_is_behind(store):
    store.tick(True, 10), store.tick(True, 10)
    for _ in range(30):
        join(store)
    assert len(store.running) == 10
    store.tick(False, 10)
    store.advance()
    assert len(store.running) == 11


@pytest.mark.parametrize(("waiting", "served"), [(10, 0), (100, 63)])
def test_a_line_passes_over_its_oldest_calls_only_if_it_is_too_long(clock, waiting, served):
    limiter = Limiter(1, lambda: clock.ms, lambda _: None)
    for _ in range(100):
        run(limiter, clock, 100)
    first, *permits = [join(limiter) for _ in range(1 + waiting)]
    first.end_plan(True)
    limiter.advance()
    assert [permit.stage is Stage.RUNNING for permit in permits].index(True) == pytest.approx(served, abs=served / 10)


def test_a_place_that_is_never_given_back_lapses_at_its_deadline(loop, clock):
    join(loop)
    loop.forget(clock.ms + LIMIT_MS + 1)
    assert not loop.running


def test_a_kind_without_cancellations_goes_by_those_of_kinds_with_a_like_limit():
    alike = ObservedTimeouts()
    first, second, third = (ObservedTimeouts(alike=alike) for _ in range(3))
    first.note_limit(100, 0)
    second.note_limit(800, 0)
    assert [each.limits_ms(0) for each in (first, second, third)] == [(100, 125), (800, 1_000), (100, 1_000)]
