"""Transactions of one client that write the same keys queue in the client, and those that must lose send nothing."""

import asyncio

import pytest

from flaredb import aio
from flaredb.client.core.steps import AskTxnStore, Group
from flaredb.client.core.txn.commit.retries import RetryPolicy
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.shared import local_latches
from flaredb.client.core.txn.shared.local_latches import HOLD_MS, LocalLatches
from flaredb.client.txn import performer
from flaredb.client.txn.cores import txn_core
from flaredb.errors import ConflictError
from flaredb.testing.memory import MemoryStore
from flaredb.txn.commands import BatchRollback, PessimisticLock, Prewrite
from tests.client.driving import TimedDriver


class Client(TimedDriver):
    """The real plans on rows in memory. Requests are answered by ``serve``."""

    def __init__(self):
        super().__init__()
        self.store, self.txn_core, self.prewrites = MemoryStore(), txn_core(self.core), 0
        self.txn_core.local.latches = LocalLatches(self.txn_core.now_ms)

    def perform(self, step, run):
        self.asked.append((step, run))

    def serve(self):
        while self.asked:
            step, run = self.asked.pop(0)
            self.prewrites += isinstance(step, AskTxnStore) and isinstance(step.command, Prewrite)
            run.answered(self.store._outcome(self.core, step))

    def do(self, plan):
        answer = self.run(plan)
        self.serve()
        return answer.result(0)

    def policy(self):
        policy = RetryPolicy()
        policy.start(self.txn_core, self.txn_core.deadline(10))
        return policy

    def increment(self, *keys, repeats=None, timeout=10, pessimistic=False):
        """A transaction that has done all but its commit."""
        operations = TxnOperations(self.txn_core, pessimistic, timeout, retries=repeats)
        if repeats is not None:
            repeats.keep_place(True)
        for key in keys:
            self.do(operations.put(key, b"%d" % (int(self.do(operations.get(key)) or 0) + 1)))
        return operations

    def second_attempt(self, key):
        """One that has lost on the key, and is being repeated."""
        repeats = self.policy()
        first = self.increment(key, repeats=repeats)
        self.do(self.increment(key).commit())
        with pytest.raises(ConflictError) as caught:
            self.do(first.commit())
        self.do(repeats.pause(self.txn_core, first.txn, caught.value))
        return self.increment(key, repeats=repeats)


@pytest.fixture
def client():
    made = Client()
    yield made
    assert not made.txn_core.local.latches._queues


@pytest.mark.thorough
def test_of_many_commits_of_one_key_only_the_winner_is_sent(client):
    commits = [client.run(each.commit()) for each in [client.increment(b"a", b"%d" % n) for n in range(600)]]
    client.serve()
    assert commits[0].result(0) is None
    assert {(type(each.exception(0)), each.exception(0).key) for each in commits[1:]} == {(ConflictError, b"a")}
    assert client.prewrites == 1


def test_commits_of_other_keys_do_not_wait(client):
    for each in [client.increment(b"a"), client.increment(b"b")]:
        client.run(each.commit())
    assert len(client.asked) == 2
    client.serve()


def test_a_waiter_commits_if_the_one_before_it_fails(client):
    loser = client.increment(b"a", b"b")
    client.do(client.increment(b"b").commit())
    winner = client.increment(b"a")
    client.txn_core.local.latches = LocalLatches(client.txn_core.now_ms)  # as if another client had written b
    lost, won = client.run(loser.commit()), client.run(winner.commit())
    client.serve()
    assert isinstance(lost.exception(0), ConflictError)
    assert won.result(0) is None


def test_a_repeated_transaction_keeps_its_place(client):
    again = client.second_attempt(b"a")
    newcomer = client.run(client.increment(b"a").commit())
    client.serve()
    assert not newcomer.done()
    client.do(again.commit())
    assert isinstance(newcomer.exception(0), ConflictError)


@pytest.mark.parametrize("end", ["rollback", "hang", "other keys"])
def test_a_place_that_is_not_used_is_given_up(client, end):
    again = client.second_attempt(b"a")
    newcomer = client.run(client.increment(b"a").commit())
    if end == "hang":
        client.pass_time(HOLD_MS)
    elif end == "rollback":
        client.do(again.roll_back())
    else:
        again.txn.buffer.writes = {b"b": b"1"}
        client.do(again.commit())
    client.serve()
    assert newcomer.result(0) is None
    if end == "hang":
        with pytest.raises(ConflictError):
            client.do(again.commit())
        again._retries.unlatch(client.txn_core)


def test_one_that_waits_for_the_lock_of_a_range_holds_nobody_up(client):
    """Workers at the head of a queue all lose on one key, and each would wait HOLD_MS for the one before it."""
    repeats = client.policy()
    while not repeats.needs_locks:
        loser = client.increment(b"a", repeats=repeats)
        loser.txn.scanned.append((b"a", b"b"))
        client.do(client.increment(b"a", pessimistic=True).commit())
        with pytest.raises(ConflictError) as caught:
            client.do(loser.commit())
        client.do(repeats.pause(client.txn_core, loser.txn, caught.value))
    newcomer, again = client.increment(b"a"), client.increment(repeats=repeats)
    client.run(repeats.take_locks(client.txn_core, again.txn))
    client.asked.clear()  # the stores let it wait
    client.do(newcomer.commit())


def test_a_caller_that_is_cancelled_while_its_commit_waits_keeps_no_place(client):
    cancelled = client.increment(b"a", repeats=client.policy())
    winner = client.increment(b"a")
    client.run(winner.commit())
    client.run(cancelled.commit())
    cancelled.leave()
    client.serve()
    client.do(client.increment(b"a").commit())


def test_a_commit_with_little_time_does_not_wait_it_away(client):
    again = client.second_attempt(b"a")
    hurried = client.run(client.increment(b"a", timeout=0.1).commit())
    client.pass_time(50)
    client.serve()
    assert hurried.result(0) is None
    client.do(again.roll_back())


def test_the_holder_of_a_lock_does_not_wait_for_a_latch(client):
    again = client.second_attempt(b"a")
    client.do(client.increment(b"a", pessimistic=True).commit())
    client.do(again.roll_back())


def test_stores_find_the_conflicts_that_the_client_has_forgotten(client, monkeypatch):
    monkeypatch.setattr(local_latches, "COMMITS_MAX", 2)
    client.second_attempt(b"left")
    old = client.increment(b"a")
    client.pass_time(HOLD_MS)
    for key in (b"a", b"b", b"c", b"d", b"e"):
        client.do(client.increment(key).commit())
    before = client.prewrites
    with pytest.raises(ConflictError):
        client.do(old.commit())
    assert client.prewrites == before + 1


def test_waiters_go_on_in_an_order_that_no_hash_decides():
    latches, keys, woken = LocalLatches(lambda: 0), [b"%d" % number for number in range(10)], []
    holder = latches.join(keys, None)
    for key in keys:
        latches.join([key], None).waiter = group = Group()
        group.waiter = lambda _, key=key: woken.append(key)
    latches.leave(holder)
    assert woken == keys


async def test_contended_transfers_of_one_client_need_no_rollback_and_no_lock(shared_cluster, monkeypatch):
    monkeypatch.setattr(local_latches, "HOLD_MS", 60_000)
    sent, encode = [], performer.encode_txn_request
    monkeypatch.setattr(
        performer, "encode_txn_request", lambda *given, **named: sent.append(given[0]) or encode(*given, **named)
    )
    keys = [b"A/latched", b"Z/latched"]

    async def move(txn):
        source, target = await txn.get_many(keys)
        await txn.put_many({keys[0]: b"%d" % (int(source or 0) - 1), keys[1]: b"%d" % (int(target or 0) + 1)})

    async with aio.open(f"flaredb://{shared_cluster.address}", timeout=60) as db:
        await asyncio.gather(*(db.run_transaction(move, timeout=120) for _ in range(10)))
        assert await db.get_many(keys) == [b"-10", b"10"]
    assert len({each.start_ts for each in sent if isinstance(each, Prewrite)}) == 10
    assert not [each for each in sent if isinstance(each, BatchRollback | PessimisticLock)]
