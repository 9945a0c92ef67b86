"""A throttle holds nothing back until calls are lost, and a queue goes by deadlines until calls end in vain."""

import random

import pytest

from flaredb.model.overload import FEW_HURRIED, ROUND_MS_FLOOD, ROUND_MS_MAX, ROUND_MS_MIN, Throttle, WaitQueue


def taken(queue, count, now_ms=0):
    return [queue.take_next(now_ms).item for _ in range(count)]


@pytest.mark.parametrize(("lost", "target_ms"), [(4, ROUND_MS_MAX), (6, ROUND_MS_MIN)])
def test_losses_count_only_beyond_one_in_twenty(lost, target_ms):
    throttle = Throttle()
    for _ in range(500):
        throttle.note_losses(lost, 100)
        throttle.note_admitted(100, [], 100)
    assert throttle.target_ms == pytest.approx(target_ms, rel=0.15)


@pytest.mark.parametrize(
    ("refused", "target_ms"), [([], ROUND_MS_MAX), ([False] * 20, ROUND_MS_FLOOD), ([True] * 20, ROUND_MS_MIN)]
)
def test_the_target_recovers_unless_a_flood_lasts(refused, target_ms):
    throttle = Throttle()
    throttle.note_losses(1_000, 100)
    assert (throttle.target_ms, throttle.is_at_rest) == (ROUND_MS_MIN, False)
    for _ in range(500):
        throttle.note_admitted(10, refused, 100)
    assert throttle.target_ms == pytest.approx(target_ms, rel=0.02)


def test_the_target_recovers_while_the_loop_keeps_up():
    throttle = Throttle()
    throttle.note_losses(1_000, 100)
    throttle.note_calm(3_000)
    assert throttle.is_at_rest


@pytest.mark.parametrize(("fullness", "calls"), [(0, 20), (1, 10), (9, 1.25)])
def test_calls_begin_at_the_rate_of_their_whole_cost_times_a_gain(fullness, calls):
    throttle = Throttle()
    throttle.note_losses(1_000, 100)
    for _ in range(100):
        throttle.credit = 0
        throttle.earn(100, 100, 10, fullness, 100)
    assert throttle.credit == pytest.approx(calls, rel=0.02)


@pytest.mark.parametrize(("left_at_ms", "has_no_slack"), [(4_000, True), (20_000, False)])
def test_a_cancelled_call_is_judged_by_the_time_that_it_really_had(left_at_ms, has_no_slack):
    queue = WaitQueue()
    queue.drop(queue.join("bill", 0, 30_000, 3_500), left_at_ms, has_left=True)
    assert queue.take_refused() == [has_no_slack]


def test_waiters_go_by_deadline_and_those_that_lack_time_for_the_rest_of_their_call_go_last():
    queue = WaitQueue()
    for name, left_ms, reserve_ms in ("patient", 5_000, 0), ("hurried", 1_000, 0), ("long", 1_000, 800):
        queue.join(name, 0, left_ms, reserve_ms)
    assert queue.overdue(500, 100) == []
    assert taken(queue, 3, 500) == ["hurried", "patient", "long"]


def test_a_waiter_is_overdue_only_near_its_deadline_however_long_a_round_was():
    queue = WaitQueue()
    waiter = queue.join("get", 0, 1_000, 0)
    assert [queue.overdue(*times) for times in ((600, 5_000), (750, 5_000), (900, 10))] == [[], [waiter], []]


@pytest.mark.parametrize("has_left", [False, True])
def test_each_call_that_ends_in_vain_lets_one_hurried_or_patient_newcomer_pass(has_left):
    queue = WaitQueue()
    flood = [queue.join(now_ms, now_ms, 1_000, 0) for now_ms in range(0, 900, 100)]
    queue.join("hurried", 800, 500, 0)
    queue.join("patient", 100, 5_000, 0)
    for waiter in flood[:2]:
        queue.drop(waiter, 900, has_left)
    queue.note_spared(1)
    assert taken(queue, 5, 900) == ["hurried", "patient", 800, 200, 300]


@pytest.mark.parametrize(("now_ms", "first"), [(100, "heavy"), (200, "light"), (800, "heavy")])
def test_the_newest_goes_first_only_while_the_rest_of_its_call_fits_or_none_does(now_ms, first):
    queue = WaitQueue()
    queue.join("light", 0, 1_000, 200)
    queue.join("heavy", 10, 950, 750)
    queue.note_spared(1)
    assert taken(queue, 1, now_ms) == [first]


@pytest.mark.parametrize(("hurried", "first"), [(3, 0), (FEW_HURRIED, 0), (FEW_HURRIED + 1, FEW_HURRIED)])
def test_a_few_hurried_waiters_beside_a_flood_keep_their_order(hurried, first):
    queue = WaitQueue()
    for now_ms in range(20):
        queue.join("flood", now_ms, 2_000, 0)
    for now_ms in range(hurried):
        queue.join(now_ms, now_ms, 1_000, 0)
    queue.note_spared(1)
    assert taken(queue, 1, 20) == [first]


def test_only_the_loss_of_a_call_that_has_waited_lets_a_newcomer_pass():
    queue = WaitQueue()
    for now_ms in range(6):
        queue.join(now_ms, now_ms, 1_000, 0)
    queue.note_losses(3)
    assert taken(queue, 1) == [0]
    queue.note_losses(3)
    assert taken(queue, 3) == [5, 1, 2]


@pytest.mark.parametrize("seed", range(5))
def test_every_waiter_leaves_exactly_once(seed):
    rng, queue, waiting = random.Random(seed), WaitQueue(), {}
    for now_ms in range(2_000):
        waiting[now_ms] = queue.join(now_ms, now_ms // 10, rng.choice((1, 50, 1_000)), 0)
        if rng.random() < 0.4:
            del waiting[queue.take_next(now_ms // 10).item]
        queue.note_losses(rng.random() < 0.05)
        for waiter in queue.overdue(now_ms // 10, 20):
            queue.drop(waiting.pop(waiter.item), now_ms // 10, rng.random() < 0.5)
    assert sorted(taken(queue, len(queue))) == sorted(waiting)
