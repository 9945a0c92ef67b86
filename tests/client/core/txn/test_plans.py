"""Single decisions of the client's transactions, on rows in memory."""

import contextlib
import threading
import time
from typing import Any

import pytest

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.steps import AskTxnStore, Plan
from flaredb.errors import ClosedError, ConflictError, DeadlockError, LockTimeoutError, UndeterminedError
from flaredb.model.outcomes import Cause, NotSent, Refusal, ResponseLost
from flaredb.testing import AsyncMemoryDatabase, MemoryDatabase
from flaredb.testing.memory import MemoryStore
from flaredb.txn.commands import Commit, PessimisticLock, PessimisticRollback, Prewrite
from tests.patience import HANG_S


class Interrupted(MemoryStore):
    """Calls ``before`` before each command, which may answer in the store's place."""

    def __init__(self) -> None:
        super().__init__()
        self.before: Any = lambda _command: None

    def _outcome(self, core: Any, step: Any) -> Any:
        if isinstance(step, AskTxnStore) and (answer := self.before(step.command)) is not None:
            return answer
        return super()._outcome(core, step)


@pytest.mark.thorough
def test_writes_that_depend_on_no_read_are_tried_again_after_a_conflict() -> None:
    store = Interrupted()
    db, other = MemoryDatabase(store, isolation="snapshot"), MemoryDatabase(store, isolation="snapshot")
    left = 3

    def interfere(command: Any) -> None:
        nonlocal left
        if isinstance(command, Prewrite) and left:
            left -= 1
            before, store.before = store.before, lambda _command: None
            with other.transaction() as txn:
                txn.put(b"k", b"other")
            store.before = before

    store.before = interfere
    with db.transaction() as txn:
        txn.put(b"k", b"mine")
    with db.snapshot() as snap:
        assert (snap.get(b"k"), left) == (b"mine", 0)


@pytest.mark.thorough
def test_run_transaction_repeats_its_work_until_it_succeeds() -> None:
    store = MemoryStore()
    db, other = MemoryDatabase(store, isolation="snapshot"), MemoryDatabase(store, isolation="snapshot")
    tries = []

    def work(txn: Any) -> int:
        value = int(txn.get(b"n") or 0)
        tries.append(value)
        if len(tries) < 4:
            with other.transaction() as first:
                first.put(b"n", b"%d" % (value + 10))
        txn.put(b"n", b"%d" % (value + 1))
        return value + 1

    assert db.run_transaction(work) == 31
    assert tries == [0, 10, 20, 30]
    tries.clear()
    with pytest.raises(ConflictError):
        db.run_transaction(lambda txn: (tries.clear(), work(txn)), timeout=0.2)
    with pytest.raises(ZeroDivisionError):
        db.run_transaction(lambda _txn: 1 // 0)


@pytest.mark.parametrize("end", ["commit", "rollback"])
@pytest.mark.parametrize("notices", [True, False])
def test_a_call_that_is_interrupted_leaves_no_lock(end: str, notices: bool) -> None:
    """Cancelled by asyncio, or by the exception of a signal handler: the lock is taken, and nobody gets the answer.

    Interrupted at the wrong moment, the call goes on although the transaction has ended.
    """
    store = Interrupted()
    db, other = MemoryDatabase(store, isolation="snapshot"), MemoryDatabase(store, isolation="snapshot")
    txn = db.transaction(pessimistic=True)
    txn.put(b"first", b"1")
    call, outcome, is_asked = txn._operations.put(b"k", b"v"), None, False
    while not is_asked:
        step = call.send(outcome)
        outcome = store._outcome(db._client._core, step)
        is_asked = isinstance(step, AskTxnStore) and isinstance(step.command, PessimisticLock)
    if notices:
        call.close()
    getattr(txn, end)()
    if not notices:
        with pytest.raises(ClosedError):
            store.run(db._client._core, _rest(call, outcome), lambda: None)
    with other.transaction(pessimistic=True, timeout=0.5) as next_one:
        assert next_one.get_for_update(b"k") is None
        assert next_one.get_for_update(b"first") == (b"1" if end == "commit" else None)


def test_a_commit_keeps_the_locks_that_an_interrupted_call_had_taken() -> None:
    """Another transaction could take them before the commit has written its own."""
    store = Interrupted()
    db = MemoryDatabase(store, isolation="snapshot")
    txn = db.transaction(pessimistic=True)
    call, outcome, asked = txn._operations.lock([b"a", b"b"]), None, 0
    while asked < 2:
        step = call.send(outcome)
        asked += isinstance(step, AskTxnStore) and isinstance(step.command, PessimisticLock)
        outcome = store._outcome(db._client._core, step) if asked < 2 else None
    call.close()
    released: list[bytes] = []
    store.before = lambda command: released.extend(command.keys) if isinstance(command, PessimisticRollback) else None
    txn.put(b"a", b"1")
    txn.commit()
    assert released == [b"b"]


def _rest(plan: Plan, outcome: Any) -> Plan:
    """The rest of a plan whose last step had this outcome."""
    with contextlib.suppress(StopIteration):
        while True:
            outcome = yield plan.send(outcome)


@pytest.mark.thorough
def test_a_commit_of_run_transaction_has_all_of_its_time() -> None:
    store = Interrupted()
    slow_until_s = time.monotonic() + 0.3

    def refuse(command: Any) -> Any:
        if isinstance(command, Prewrite) and time.monotonic() < slow_until_s:
            return NotSent("the store is slow", Cause.STORE_SLOW)
        return None

    store.before = refuse
    MemoryDatabase(store, isolation="snapshot", options=ClientOptions(timeout_ms=100)).run_transaction(
        lambda txn: txn.put(b"k", b"v"), timeout=HANG_S
    )
    with MemoryDatabase(store, isolation="snapshot").snapshot() as snap:
        assert snap.get(b"k") == b"v"


async def test_run_transaction_of_asyncio() -> None:
    async with AsyncMemoryDatabase() as db:

        async def work(txn: Any) -> bytes | None:
            before: bytes | None = await txn.get(b"k")
            await txn.put(b"k", b"1")
            return before

        assert await db.run_transaction(work) is None
        assert await db.run_transaction(work) == b"1"


@pytest.mark.thorough
@pytest.mark.parametrize("failure", [ResponseLost("the test says so"), Refusal(Cause.STALE_COMMAND, "may be applied")])
@pytest.mark.parametrize("lost", [Prewrite, Commit])
def test_a_commit_without_an_answer_is_undetermined(lost: type, failure: object) -> None:
    store = Interrupted()
    phases = ClientOptions(one_phase_commit=lost is Prewrite, async_commit=lost is Prewrite)
    db = MemoryDatabase(store, isolation="snapshot", options=phases)
    with db.transaction() as txn:
        txn.put(b"k", b"1")
    store.before = lambda command: failure if isinstance(command, lost) else None
    unknown = pytest.raises(UndeterminedError, match="either all of its writes are applied or none")
    with unknown, db.transaction(timeout=0.1) as txn:
        txn.put(b"k", b"2")


def test_a_lock_is_named_although_the_last_request_had_no_answer() -> None:
    store = Interrupted()
    db = MemoryDatabase(store, isolation="snapshot")
    asked: list[object] = []

    def lose_all_but_the_first(command: object) -> object:
        if not isinstance(command, PessimisticLock):
            return None
        asked.append(command)
        return ResponseLost("the test says so") if len(asked) > 1 else None

    with db.transaction(pessimistic=True) as txn:
        txn.put(b"k", b"1")
        store.before = lose_all_but_the_first
        with pytest.raises(LockTimeoutError) as error, db.transaction(pessimistic=True, timeout=0.2) as other:
            other.put(b"k", b"2")
        assert error.value.key == b"k"
        store.before = lambda _command: None


def test_of_two_that_wait_for_each_other_one_gives_up() -> None:
    store = MemoryStore()
    db = MemoryDatabase(store, isolation="snapshot")
    both_hold = threading.Barrier(2, timeout=HANG_S)
    errors: list[Exception] = []

    def take(first: bytes, second: bytes) -> None:
        try:
            with db.transaction(pessimistic=True, timeout=HANG_S) as txn:
                txn.put(first, b"")
                both_hold.wait()
                txn.put(second, first)
        except (DeadlockError, LockTimeoutError) as error:
            errors.append(error)

    threads = [threading.Thread(target=take, args=keys) for keys in ((b"a", b"b"), (b"b", b"a"))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(HANG_S)
    assert [type(error) for error in errors] == [DeadlockError]
    with db.snapshot() as snap:
        assert len(list(snap.scan())) == 2, "the other one has written both"
