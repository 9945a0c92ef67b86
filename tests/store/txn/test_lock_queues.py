"""What a region remembers of the waiters for a lock is bounded, whatever they state."""

from types import SimpleNamespace

from flaredb.store.txn.lock_queues import KINDS_MAX, LockQueues
from flaredb.txn.commands import PessimisticLock

KEY = b"hot"


def test_a_row_remembers_a_limited_number_of_kinds():
    queues = LockQueues()

    def join(number):
        queues.join(command := PessimisticLock([], KEY, number, 0, number, kind_tag=number), KEY, number)
        return SimpleNamespace(command=command)

    queues.choose(KEY, [join(1)], {}, 1)
    for number in range(2, 8 * KINDS_MAX):
        join(number)
        (queues.note_grant if number % 2 else queues.note_rollback)(number, number + 100)
    row = queues._rows[KEY]
    assert 0 < len(row.served_ms) <= KINDS_MAX
    assert 0 < len(row.cancellations) <= KINDS_MAX
