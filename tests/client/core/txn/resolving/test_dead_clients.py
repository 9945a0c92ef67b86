"""A client can die at any step of a commit. Others must find all of the transaction or nothing, and go on."""

import asyncio
import time
from typing import Any

import pytest

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.steps import AnyOf, AskPd, AskStore, AskTimestamp, AskTxnStore, Background, Plan, Together
from flaredb.client.txn.upkeep import finish_old_locks
from flaredb.client.views.joining import client_of
from flaredb.model.modify import Action
from flaredb.testing import AsyncMemoryClient, MemoryClient, MemoryDatabase
from flaredb.testing.memory import MemoryStore
from flaredb.txn.commands import PessimisticRollback, ResolveLock

TWO_PHASES = ClientOptions(batch_keys_max=1, one_phase_commit=False, async_commit=False)
ASYNC = ClientOptions(batch_keys_max=1, one_phase_commit=False)
KEYS = [b"a", b"m", b"z"]


class Clock:
    def __init__(self) -> None:
        self.ahead_s = 0.0

    def __call__(self) -> float:
        return time.time() + self.ahead_s


class Dies(Exception):
    """The client is gone."""


def run_until(client: MemoryClient | MemoryDatabase, plan: Plan, steps: int) -> int:
    """Run a plan for ``steps`` requests to servers, then let the client die. Returns how many steps are left."""
    outcome: Any = None
    while True:
        try:
            step = plan.send(outcome)
        except StopIteration:
            return steps
        if isinstance(step, Together):
            for part in step.plans:
                steps = run_until(client, part, steps)
            outcome = [[None]] * len(step.plans)
        elif isinstance(step, AnyOf):
            for part in step.plans:
                steps = run_until(client, part, steps)
                step.group.end(None)
            outcome = None
        elif isinstance(step, Background):
            if step.is_finished:
                steps = run_until(client, step.plan, steps)
            outcome = None
        else:
            assert isinstance(step, AskStore | AskPd | AskTimestamp)
            if not steps:
                raise Dies
            outcome = client.store._outcome(client_of(client)._core, step)
            steps -= 1


@pytest.mark.thorough
@pytest.mark.parametrize("options", [TWO_PHASES, ASYNC, ClientOptions()], ids=["two phases", "async", "one phase"])
@pytest.mark.parametrize("pessimistic", [False, True])
@pytest.mark.parametrize("then", ["read", "write", "collect"])
def test_a_client_dies_at_any_step(options: ClientOptions, pessimistic: bool, then: str) -> None:
    outcomes = []
    for steps in range(40):
        clock = Clock()
        store = MemoryStore(clock)
        other = MemoryDatabase(store, isolation="snapshot")
        with other.transaction() as txn:
            txn.put_many(dict.fromkeys(KEYS, b"old"))
        dying = MemoryDatabase(store, isolation="snapshot", options=options)
        txn = dying.transaction(pessimistic=pessimistic)
        try:
            left = run_until(dying, txn._operations.put_many(dict.fromkeys(KEYS, b"new")), steps)
            run_until(dying, txn._operations.commit(), left)
            has_ended = True
        except Dies:
            has_ended = False
        clock.ahead_s += 60
        if then == "write":
            with other.transaction(timeout=10) as txn:
                values = set(txn.get_many(KEYS))
                txn.put_many(dict.fromkeys(KEYS, b"newer"))
            with other.snapshot() as snap:
                assert snap.get_many(KEYS) == [b"newer"] * 3
        elif then == "read":
            with other.snapshot() as snap:
                values = {snap.get(b"z"), *dict(snap.scan()).values(), *snap.get_many(KEYS)}
        else:
            now_ts = store._txns.timestamp()
            collector = AsyncMemoryClient(store)
            asyncio.run(finish_old_locks(collector, now_ts))
            assert asyncio.run(finish_old_locks(collector, now_ts)) == 0
            with other.snapshot() as snap:
                values = set(snap.get_many(KEYS))
        assert len(values) == 1, f"torn after {steps} steps"
        outcomes.append(values.pop())
        if has_ended:
            break
    assert has_ended
    committed = outcomes.index(b"new")
    assert outcomes == [b"old"] * committed + [b"new"] * (len(outcomes) - committed), "no commit is undone"
    assert committed > 0


@pytest.mark.parametrize("pessimistic", [False, True])
def test_the_locks_of_a_large_dead_transaction_are_removed_together(pessimistic: bool) -> None:
    """A request for each would cost the next writer its deadline."""
    clock, commands = Clock(), []

    class Listening(MemoryStore):
        def _outcome(self, core: Any, step: Any) -> Any:
            commands.extend([step.command] if isinstance(step, AskTxnStore) else [])
            return super()._outcome(core, step)

    store = Listening(clock)
    values = {b"%04d" % number: b"new" for number in range(1_000)}
    dying = MemoryDatabase(store, isolation="snapshot", options=ClientOptions(one_phase_commit=False))
    txn = dying.transaction(pessimistic=pessimistic)
    txn.put_many(values)
    if not pessimistic:
        with pytest.raises(Dies):
            run_until(dying, txn._operations.commit(), 3)
    clock.ahead_s += 60
    commands.clear()
    with MemoryDatabase(store, isolation="snapshot").transaction() as writer:
        writer.put_many(values)
    assert any(isinstance(command, ResolveLock | PessimisticRollback) for command in commands)
    assert len(commands) < 30


def test_a_single_call_that_stops_with_its_lock_holds_others_up_for_less_than_their_timeout() -> None:
    clock = Clock()
    db = MemoryDatabase(MemoryStore(clock))
    other = MemoryDatabase(db.store)
    sums = []

    def increment(operations):
        total = yield from operations.count_with(Action.INCREMENT, b"k", 1)
        if len(sums) < 2:  # the first attempt loses; the second has the lock, and stops
            clock.ahead_s += 4 * len(sums)
            sums.append(other.increment(b"k"))
        return total

    assert db._repeated(increment, 60) == 3
    assert sums == [1, 2]
