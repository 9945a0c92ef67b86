"""A lock goes to the oldest waiter that still has half of its time, or to the newest once callers cancel."""

from types import SimpleNamespace

from flaredb.store.txn.lock_queues import REMEMBERED_MAX, LockQueues
from flaredb.txn.commands import PessimisticLock

KEY = b"hot"


def join(queues, now_ms, left_ms=1_000):
    queues.join(command := PessimisticLock([], KEY, now_ms, 0, now_ms, left_ms=left_ms), KEY, now_ms)
    return SimpleNamespace(command=command)


def test_a_waiter_gives_way_after_half_of_its_time():
    queues = LockQueues()
    queue = [join(queues, now_ms) for now_ms in (100, 200, 300)]
    assert [queue.index(queues.choose(KEY, queue, now_ms)) for now_ms in (599, 600, 700, 900)] == [0, 1, 2, 2]


def test_the_newest_is_next_once_for_each_waiter_that_was_cancelled():
    queues = LockQueues()
    gone, *queue = [join(queues, now_ms, 60_000) for now_ms in (100, 200, 300)]
    queues.note_rollback(gone.command.start_ts, 400)
    assert [queue.index(queues.choose(KEY, queue, 400)) for _ in range(2)] == [1, 0]


def test_a_holder_that_rolls_back_counts_too_but_only_one_in_sixteen():
    queues = LockQueues()
    queue, chosen = [join(queues, now_ms, 60_000) for now_ms in range(100, 140)], []
    for now_ms in range(400, 432):
        queues.note_grant(start_ts := queue.pop(0).command.start_ts)
        queues.note_rollback(start_ts, now_ms)
        chosen.append(queues.choose(KEY, queue, now_ms) is queue[-1])
    assert chosen == 2 * [*15 * [False], True]


def test_a_region_remembers_a_limited_number_of_waiters():
    queues = LockQueues()
    for now_ms in range(1, REMEMBERED_MAX + 100):
        join(queues, now_ms)
    assert len(queues._waiters) == REMEMBERED_MAX
