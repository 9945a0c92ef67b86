"""Where features of transactions meet: locks, retry locks, validation, expiry, and requests that arrive late."""

import contextlib
import time
from copy import copy

import pytest

from flaredb.client.core.errors import ClientError, ConflictError, KeyExistsError, UndeterminedError
from flaredb.model.outcomes import ResponseLost
from flaredb.testing import MemoryDatabase
from flaredb.testing.memory import MemoryStore
from flaredb.txn.commands import Commit, Mutation, Op, PessimisticLock, Prewrite
from flaredb.wire import txn_client


class World:
    """Two clients of one store, with a clock that tests move and a hook around the store's answers."""

    def __init__(self):
        self.ahead_s = 0
        store = MemoryStore(lambda: time.time() + self.ahead_s)
        self.db, self.other = MemoryDatabase(store), MemoryDatabase(store)
        self.answer, store._txns.answer = store._txns.answer, self._take
        self.locks_asked, self.hook = [], None

    def _take(self, command):
        if isinstance(command, PessimisticLock):
            self.locks_asked.append(copy(command))
        hook, self.hook = self.hook, None
        try:
            return (hook or self.answer)(command)
        finally:
            self.hook = hook


@pytest.fixture
def world():
    return World()


def test_a_late_request_for_a_lost_lock_hides_no_change(world):
    txn = world.db.transaction(pessimistic=True)
    txn.increment(b"n")
    world.ahead_s += 60
    world.other.put(b"n", b"10")
    assert not world.answer(world.locks_asked[0]).errors
    with pytest.raises(ConflictError):
        txn.commit()
    assert world.db.get(b"n") == b"10"


def test_a_late_request_for_a_lock_does_not_commit_twice(world):
    def lose_response(command):
        answer = world.answer(command)
        if not isinstance(command, Prewrite) or world.other.get(b"n") != b"1" or lost:
            return answer
        lost.append(command)
        world.other.put(b"n", b"10")
        assert world.other.get_many([b"n"]) == [b"10"]
        world.answer(world.locks_asked[0])
        return ResponseLost("the test says so")

    lost, txn = [], world.db.transaction(pessimistic=True)
    txn.increment(b"n")
    world.hook = lose_response
    with contextlib.suppress(UndeterminedError):
        txn.commit()
    assert lost
    assert world.db.get(b"n") == b"10"


@pytest.mark.parametrize("pessimistic", [False, True])
def test_a_failed_insert_counts_as_a_read(world, pessimistic):
    world.db.put_many({b"a": b"1", b"b": b"1"})
    txn = world.db.transaction(pessimistic=pessimistic)
    with pytest.raises(KeyExistsError):
        txn.insert(b"a", b"2")
    with contextlib.suppress(ClientError), world.other.transaction(timeout=0.01) as other:
        if other.get(b"b"):
            other.delete(b"a")
    with contextlib.suppress(ConflictError):
        txn.delete(b"b")
        txn.commit()
    assert world.db.count() == 1


@pytest.mark.parametrize("pessimistic", [False, True])
@pytest.mark.parametrize("read", [lambda txn: txn.get(b"hot"), lambda txn: txn.count(prefix=b"hot")])
def test_retry_locks_keep_no_value_from_expiring(world, pessimistic, read):
    attempts = []

    def work(txn):
        txn.get(b"seen")
        if len(attempts) < 2:
            world.other.put(b"hot", b"%d" % len(attempts), ttl=900)
        attempts.append(bool(read(txn)))
        txn.put(b"seen", b"%d" % attempts[-1])
        if len(attempts) < 3:
            txn.put(b"hot", b"lost")
        elif len(attempts) == 3:
            world.ahead_s += 1000

    world.db.put(b"hot", b"0")
    world.db.run_transaction(work, pessimistic=pessimistic)
    assert (attempts, world.db.get(b"seen")) == ([True, True, True, False], b"0")


@pytest.mark.parametrize("pessimistic", [False, True])
def test_readers_do_not_make_a_commit_validate_again(world, pessimistic):
    def read_first(command):
        if isinstance(command, Commit):
            commits.append(command)
            with contextlib.suppress(ClientError):
                world.other.get(b"written", timeout=0.01)
        return world.answer(command)

    commits = []
    with world.db.transaction(pessimistic=pessimistic) as txn:
        txn.get(b"read")
        txn.put(b"written", b"1")
        world.hook = read_first
    assert len(commits) == 1


def test_the_times_of_locks_reach_the_server():
    command = Prewrite([Mutation(Op.LOCK, b"a"), Mutation(Op.LOCK, b"b")], b"a", 5, 100, for_update_ts=9)
    command.for_update_ts_constraints = {0: 5, 1: 9}
    sent = txn_client._prewrite(command)[1].for_update_ts_constraints
    assert [(each.index, each.expected_for_update_ts) for each in sent] == [(0, 5), (1, 9)]
