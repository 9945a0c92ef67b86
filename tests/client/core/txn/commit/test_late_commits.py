"""A ttl counts from the commit, however long that has to wait."""

from copy import deepcopy

import pytest

from flaredb.client.core.limits import ClientOptions
from flaredb.model.outcomes import NotSent, ResponseLost
from flaredb.testing import MemoryDatabase
from flaredb.testing.memory_txn import MemoryTransactions
from flaredb.txn.commands import Commit, PessimisticLock, Prewrite
from flaredb.txn.times import physical_ms
from tests.client.core.txn.cluster.test_expiry import Clock
from tests.client.core.txn.commit.test_contention import locks_in
from tests.client.core.txn.test_plans import Interrupted

COMMITS = {
    "one phase": ClientOptions(),
    "async": ClientOptions(batch_keys_max=1),
    "two phases": ClientOptions(batch_keys_max=1, one_phase_commit=False, async_commit=False),
}
VALUES = {b"a": b"short", b"z": bytes(5_000)}


class Rig:
    """A database whose client goes by the store's clock. The first prewrite of the last key takes ``delay_s``."""

    def __init__(self, options, delay_s, failure, is_conditional=False):
        self.clock, self.store, self.prewrites = Clock(), Interrupted(), 0
        self.store._txns = MemoryTransactions(self.clock)
        self.db = MemoryDatabase(self.store, options=options)
        self.db._client._core.now_ms = lambda: int(self.clock.now * 1000)
        self.db._operations.core().has_conditional_writes = is_conditional

        def before(command):
            nonlocal delay_s
            if not isinstance(command, Prewrite):
                return None
            self.prewrites += 1
            if command.mutations[-1].key != b"z" or not delay_s:
                return None
            self.clock.now, delay_s = self.clock.now + delay_s, 0
            if failure is None:  # the store has held it, and has heard of the time meanwhile
                self.store._txns._max_ts = self.store._txns.timestamp()
            return failure

        self.store.before = before


@pytest.mark.parametrize("failure", [None, NotSent("no leader"), ResponseLost("no response")])
@pytest.mark.parametrize("kind", ["blind", "validated", "pessimistic"])
@pytest.mark.parametrize("commit", [*COMMITS, "conditional"])
def test_all_keys_of_a_late_commit_have_their_whole_ttl(commit, kind, failure):
    rig = Rig(COMMITS.get(commit), 1.5, failure, commit == "conditional")
    rig.db.put(b"kept", b"1", ttl=10)
    with rig.db.transaction(pessimistic=kind == "pessimistic") as txn:
        if kind != "blind":
            txn.get(b"other")
            txn.increment(b"kept", ttl=1)
        txn.put_many(VALUES, ttl=1)
        txn.put(b"m", b"stays")
    assert rig.db.get_dict(VALUES) == VALUES
    assert [rig.db.ttl(key) for key in (b"a", b"z", b"kept", b"m")] == [1, 1, 8.5, float("inf")]
    assert not locks_in(rig.store)


def commit_with_slow_locks(rig, txn, delay_s):
    """Commit; the request for the lock of the counter ``n`` takes so long. Result: the commit's time in seconds."""

    def before(command):
        if isinstance(command, PessimisticLock) and command.mutations[-1].key == b"n":
            rig.clock.now += delay_s

    rig.store.before = before
    txn.commit()
    return physical_ms(txn.commit_ts) / 1000


@pytest.mark.parametrize("pessimistic", [False, True])
@pytest.mark.parametrize("commit", COMMITS)
def test_a_commit_that_waits_for_locks_is_not_earlier_than_the_start_of_its_ttls(commit, pessimistic):
    rig = Rig(COMMITS[commit], 0, None)
    with rig.db.transaction(pessimistic=pessimistic) as txn:
        txn.put(b"a", b"v", ttl=1)
        txn.add(b"n")
        committed_s = commit_with_slow_locks(rig, txn, 1.5)
    assert rig.clock.now + rig.db.ttl(b"a") == committed_s + 1


@pytest.mark.parametrize("pessimistic", [False, True])
@pytest.mark.parametrize("commit", COMMITS)
def test_a_counter_that_expires_while_its_lock_is_awaited_does_not_restart_before_its_time(commit, pessimistic):
    rig = Rig(COMMITS[commit], 0, None)
    rig.db.put(b"n", b"5", ttl=1)
    expires_s = rig.clock.now + 1
    with rig.db.transaction(pessimistic=pessimistic) as txn:
        txn.put(b"a", b"v")
        txn.add(b"n")
        committed_s = commit_with_slow_locks(rig, txn, 1.5)
    assert rig.db.get(b"n") == b"1"
    assert committed_s >= expires_s


@pytest.mark.parametrize("commit", COMMITS)
def test_a_delay_that_is_small_beside_the_ttl_costs_nothing(commit):
    rig = Rig(COMMITS[commit], 0.5, None)
    rig.db.put_many(VALUES, ttl=100)
    assert rig.prewrites == (1 if commit == "one phase" else 2)
    assert rig.db.ttl(b"a") == 99.5


def test_readers_that_push_a_slow_commit_do_not_keep_it_from_ending():
    rig = Rig(COMMITS["two phases"], 0, None)
    reader, commits = MemoryDatabase(rig.store), []

    def slow_and_read(command):
        if isinstance(command, Prewrite):
            rig.clock.now += 0.2
            before, rig.store.before = rig.store.before, lambda _command: None
            with reader.snapshot() as now:
                assert now.get(b"a") is None
            rig.store.before = before
        commits.extend([command] * isinstance(command, Commit))

    rig.store.before = slow_and_read
    rig.db.put_many(VALUES, ttl=1)
    assert rig.db.get_dict(VALUES) == VALUES
    assert len(commits) == 3


def test_a_prewrite_that_comes_again_never_shortens_a_ttl():
    rig = Rig(COMMITS["two phases"], 1.5, None)
    delay, seen = rig.store.before, []

    def before(command):
        if isinstance(command, Prewrite):
            seen.append(deepcopy(command))
        if isinstance(command, Commit) and seen:
            for late in seen[:2]:
                rig.store._txns.answer(late)
            seen.clear()
        return delay(command)

    rig.store.before = before
    rig.db.put_many(VALUES, ttl=1)
    assert [rig.db.ttl(key) for key in VALUES] == [1, 1]
