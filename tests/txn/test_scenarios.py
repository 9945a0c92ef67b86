"""Histories in which implementations of this protocol have lost data, or blocked clients for ever."""

import pytest

from flaredb.txn.answers import (
    Abort,
    Action,
    AlreadyExist,
    CleanupAnswer,
    CommitAnswer,
    CommitTsExpired,
    ConflictReason,
    GetAnswer,
    Locked,
    LockNotFound,
    LockResultType,
    PrewriteAnswer,
    PrimaryMismatch,
    ResolveLockAnswer,
    RollbackAnswer,
    SecondaryLocksAnswer,
    TxnStatusAnswer,
    WriteConflict,
)
from flaredb.txn.commands import (
    MAX_TS,
    BatchRollback,
    CheckSecondaryLocks,
    CheckTxnStatus,
    Cleanup,
    CollectGarbage,
    Op,
    ResolveLock,
)
from tests.txn.harness import DO, LATER, SKIP, Rows

K, P, A, B, C = b"k", b"p", b"a", b"b", b"c"


@pytest.fixture
def rows() -> Rows:
    return Rows()


def status(rows: Rows, key: bytes, lock_ts: int, **fields: object) -> TxnStatusAnswer:
    wanted = {"caller_start_ts": 0, "current_ts": LATER, "rollback_if_not_exist": True} | fields
    answer: TxnStatusAnswer = rows.run(CheckTxnStatus(key, lock_ts, **wanted))  # type: ignore[arg-type]
    return answer


def reasons(answer: PrewriteAnswer) -> list[ConflictReason]:
    return [error.reason for error in answer.errors if isinstance(error, WriteConflict)]


def test_a_prewrite_that_arrives_again_after_the_commit_succeeds(rows: Rows) -> None:
    rows.write(10, 20, {K: b"v"})
    assert rows.prewrite(10, {K: b"v"}) == PrewriteAnswer(min_commit_ts=20)
    assert rows.prewrite(10, {K: b"v"}, try_one_pc=True, max_commit_ts=11) == PrewriteAnswer(one_pc_commit_ts=20)
    rows.prewrite(30, {K: b"w"})
    assert rows.prewrite(10, {K: b"v"}) == PrewriteAnswer(min_commit_ts=20)


def test_a_prewrite_that_arrives_after_its_rollback_is_refused(rows: Rows) -> None:
    assert rows.run(BatchRollback([K], 10)) == RollbackAnswer()
    assert reasons(rows.prewrite(10, {K: b"v"})) == [ConflictReason.SELF_ROLLED_BACK]


def test_an_expired_primary_stays_rolled_back_whatever_follows(rows: Rows) -> None:
    rows.prewrite(10, {P: b"v"})
    assert status(rows, P, 10).action == Action.TTL_EXPIRE_ROLLBACK
    for start_ts in range(11, 20):
        rows.run(BatchRollback([P], start_ts))
    assert reasons(rows.prewrite(10, {P: b"v"})) == [ConflictReason.SELF_ROLLED_BACK]


def test_a_rollback_at_the_time_of_another_commit_leaves_both_facts(rows: Rows) -> None:
    rows.write(10, 15, {K: b"v"})
    rows.run(BatchRollback([K], 15))
    assert rows.value(K, 15) == b"v"
    assert reasons(rows.prewrite(15, {K: b"w"})) == [ConflictReason.SELF_ROLLED_BACK]


def test_a_commit_at_the_time_of_another_rollback_leaves_both_facts(rows: Rows) -> None:
    rows.prewrite(10, {K: b"v"}, use_async_commit=True)
    rows.run(BatchRollback([K], 15))
    assert rows.commit(10, 15, K) == CommitAnswer(15)
    assert rows.value(K, 15) == b"v"
    assert reasons(rows.prewrite(15, {K: b"w"})) == [ConflictReason.SELF_ROLLED_BACK]


def test_garbage_collection_of_a_deleted_key_brings_no_value_back(rows: Rows) -> None:
    rows.write(10, 15, {K: b"v"})
    rows.write(16, 20, {K: None})
    rows.run(CollectGarbage(30, [K]))
    rows.run(BatchRollback([K], 35))
    assert rows.value(K, 40) is None
    rows.write(41, 42, {K: b"new"})
    assert (rows.value(K, 40), rows.value(K, 42)) == (None, b"new")


def test_an_asynchronous_commit_comes_after_every_read(rows: Rows) -> None:
    rows.write(10, 20, {K: b"old"})
    assert rows.value(K, 100) == b"old"
    assert rows.prewrite(50, {K: b"new"}, use_async_commit=True) == PrewriteAnswer(min_commit_ts=101)
    assert rows.value(K, 100) == b"old"
    assert isinstance(rows.value(K, 200), Locked)


def test_a_one_phase_commit_comes_after_every_read(rows: Rows) -> None:
    rows.write(10, 20, {K: b"old"})
    assert rows.value(K, 100) == b"old"
    assert rows.prewrite(50, {K: b"new", A: b"too"}, try_one_pc=True) == PrewriteAnswer(one_pc_commit_ts=101)
    assert (rows.value(K, 100), rows.value(K, 101), rows.value(A)) == (b"old", b"new", b"too")


def test_a_point_read_of_the_newest_value_passes_a_primary_that_is_not_committed(rows: Rows) -> None:
    rows.write(10, 20, {P: b"old"})
    rows.prewrite(30, {P: b"new"})
    assert rows.value(P, MAX_TS) == b"old"
    rows.commit(30, 40, P)
    rows.prewrite(50, {P: b"newer"}, use_async_commit=True)
    assert isinstance(rows.value(P, MAX_TS), Locked)


def test_a_reader_pushes_a_living_transaction_and_passes_it(rows: Rows) -> None:
    rows.write(1, 2, {P: b"old"})
    rows.prewrite(10, {P: b"new"}, min_commit_ts=11)
    assert isinstance(rows.value(P, 100), Locked)
    answer = status(rows, P, 10, caller_start_ts=100, current_ts=120)
    assert (answer.action, answer.lock_ttl > 0) == (Action.MIN_COMMIT_TS_PUSHED, True)
    assert rows.value(P, 100, resolved_locks=frozenset({10})) == b"old"
    assert rows.commit(10, 110, P) == CommitAnswer(error=CommitTsExpired(10, 110, P, 120))
    assert rows.commit(10, 130, P) == CommitAnswer(130)


def test_an_expired_asynchronous_commit_is_decided_by_its_secondaries_alone(rows: Rows) -> None:
    rows.prewrite(10, {P: b"1", A: b"2"}, use_async_commit=True, secondaries=[A])
    answer = status(rows, P, 10)
    assert answer.lock is not None
    assert (answer.action, answer.lock.secondaries) == (Action.NO_ACTION, [A])
    locks = rows.run(CheckSecondaryLocks([A], 10)).locks
    commit_ts = max([answer.lock.min_commit_ts, *(lock.min_commit_ts for lock in locks)])
    assert rows.run(ResolveLock({10: commit_ts}, [P, A])) == ResolveLockAnswer()
    assert rows.value(A) == b"2"


def test_a_secondary_that_never_arrived_ends_an_asynchronous_commit(rows: Rows) -> None:
    rows.prewrite(10, {P: b"1"}, use_async_commit=True, secondaries=[A])
    assert rows.run(CheckSecondaryLocks([A], 10)) == SecondaryLocksAnswer()
    late = rows.prewrite(10, {A: b"2"}, primary=P, use_async_commit=True)
    assert reasons(late) == [ConflictReason.SELF_ROLLED_BACK]


def test_a_commit_that_would_be_too_late_becomes_an_ordinary_one(rows: Rows) -> None:
    rows.value(K, 100)
    given = {A: b"1", B: b"2"}
    fields = {"use_async_commit": True, "try_one_pc": True, "secondaries": [B], "max_commit_ts": 100}
    assert rows.prewrite(50, given, **fields) == PrewriteAnswer()
    assert rows.prewrite(50, given, use_async_commit=True, secondaries=[B]) == PrewriteAnswer()
    assert status(rows, A, 50).action == Action.TTL_EXPIRE_ROLLBACK


def test_a_repeated_prewrite_is_answered_as_the_first_one(rows: Rows) -> None:
    """Others may commit by its locks at their timestamp, so the client must neither take a later one nor two phases."""
    fields = {"use_async_commit": True, "secondaries": [B], "max_commit_ts": 100}
    first = rows.prewrite(50, {A: b"1", B: b"2"}, **fields)
    assert first == PrewriteAnswer(min_commit_ts=51)
    rows.value(K, 80)
    assert rows.prewrite(50, {A: b"1", B: b"2"}, **fields) == first
    rows.value(K, 200)
    assert rows.prewrite(50, {A: b"1", B: b"2"}, **fields) == first


def test_a_late_pessimistic_lock_of_a_committed_transaction_goes_without_a_record(rows: Rows) -> None:
    rows.write(10, 20, {P: b"v"})
    rows.lock(10, 12, K, primary=P)
    assert rows.run(ResolveLock({10: 20}, [K])) == ResolveLockAnswer()
    assert rows.value(K) is None
    rows.lock(10, 12, K, primary=P)
    assert rows.commit(10, 20, K) == CommitAnswer(20)
    assert rows.prewrite(30, {K: b"free"}) == PrewriteAnswer()


def test_a_pessimistic_lock_after_the_rollback_is_refused(rows: Rows) -> None:
    rows.run(BatchRollback([K], 10))
    [error] = rows.lock(10, 12, K).errors
    assert isinstance(error, Abort)


def test_a_lost_pessimistic_lock_is_made_up_for_unless_the_key_has_changed(rows: Rows) -> None:
    fields = {"for_update_ts": 12, "pessimistic_actions": [DO]}
    assert rows.prewrite(10, {K: b"v"}, **fields) == PrewriteAnswer()
    rows.write(13, 14, {A: b"v"})
    [error] = rows.prewrite(10, {A: b"w"}, **fields).errors
    assert isinstance(error, Abort)
    assert error.text.startswith("pessimistic lock not found"), "by which client-go's tests know it"


def test_actions_without_a_key_are_ignored_and_keys_without_an_action_refused(rows: Rows) -> None:
    """TiKV ignores them too. Its old clients send each region the actions of all."""
    rows.lock(10, 12, A)
    fields = {"for_update_ts": 12, "pessimistic_actions": [DO, DO, DO]}
    assert rows.prewrite(10, {A: b"v"}, **fields) == PrewriteAnswer()
    [error] = rows.prewrite(10, {A: b"v", B: b"w"}, for_update_ts=12, pessimistic_actions=[DO]).errors
    assert isinstance(error, Abort)
    assert "1 items for 2 keys" in error.text


def test_a_pessimistic_lock_may_be_taken_as_of_a_moment_before_the_start(rows: Rows) -> None:
    """TiKV takes any for_update_ts, and client-go lets its users choose one."""
    rows.write(3, 5, {A: b"v"})
    [refused] = rows.lock(10, 4, A).errors
    assert isinstance(refused, WriteConflict)
    assert rows.lock(10, 5, A).errors == []
    rows.write(10, 20, {A: b"w"}, for_update_ts=5, pessimistic_actions=[DO])
    assert rows.value(A) == b"w"


def test_an_index_key_that_was_never_locked_is_checked_when_the_request_is_repeated(rows: Rows) -> None:
    fields = {"for_update_ts": 15, "pessimistic_actions": [SKIP], "is_retry_request": True}
    rows.run(BatchRollback([A], 18))
    assert rows.prewrite(10, {A: b"i"}, **fields) == PrewriteAnswer()
    rows.write(17, 18, {B: b"other"})
    [error] = rows.prewrite(10, {B: b"i"}, **fields).errors
    assert isinstance(error, Abort)


def test_an_index_key_that_is_committed_and_rewritten_is_not_locked_again(rows: Rows) -> None:
    fields = {"for_update_ts": 15, "pessimistic_actions": [SKIP]}
    rows.write(10, 20, {A: b"i"}, **fields)
    rows.write(25, 30, {A: b"j"})
    for is_retry_request in (True, False):
        answer = rows.prewrite(10, {A: b"i"}, is_retry_request=is_retry_request, **fields)
        assert answer == PrewriteAnswer(min_commit_ts=20)
    assert rows.value(A) == b"j"


def test_an_insert_meets_the_lock_before_the_old_value(rows: Rows) -> None:
    rows.write(1, 5, {K: b"old"})
    rows.prewrite(10, {P: b"", K: None})
    rows.commit(10, 20, P)
    assert isinstance(rows.prewrite(30, {K: Op.INSERT}).errors[0], Locked)
    rows.run(ResolveLock({10: 20}, [K]))
    assert rows.prewrite(30, {K: Op.INSERT}) == PrewriteAnswer()


def test_commits_are_found_although_starts_and_commits_differ_in_order(rows: Rows) -> None:
    rows.lock(10, 35, A, primary=P)
    rows.write(20, 30, {K: b"20"})
    assert rows.lock(10, 35, K, primary=P).errors == []
    rows.write(10, 40, {K: b"10"}, for_update_ts=35, pessimistic_actions=[DO])
    assert status(rows, K, 10) == TxnStatusAnswer(commit_version=40)
    assert status(rows, K, 20) == TxnStatusAnswer(commit_version=30)


def test_an_insert_finds_the_value_below_a_newer_lock_record(rows: Rows) -> None:
    rows.write(10, 11, {K: b"v"})
    rows.lock(5, 12, K, primary=P)
    rows.write(5, 15, [K], for_update_ts=12, pessimistic_actions=[DO], primary=P)
    assert rows.prewrite(20, {K: Op.INSERT}).errors == [AlreadyExist(K)]


def test_a_question_to_a_key_that_is_no_longer_the_primary_kills_nobody(rows: Rows) -> None:
    rows.lock(10, 10, A, primary=B)
    rows.lock(10, 10, C, primary=A)
    fields = {"verify_is_primary": True, "resolving_pessimistic_lock": True}
    assert isinstance(status(rows, A, 10, **fields).error, PrimaryMismatch)
    assert status(rows, P, 10, **fields).action == Action.LOCK_NOT_EXIST_DO_NOTHING
    assert rows.lock(10, 12, P).errors == []


def test_a_forced_lock_that_was_lost_and_taken_again_is_not_trusted(rows: Rows) -> None:
    rows.write(15, 20, {K: b"20"})
    [result] = rows.lock(10, 12, K, force_lock=True, return_values=True).results
    assert (result.type, result.locked_with_conflict_ts) == (LockResultType.LOCKED_WITH_CONFLICT, 20)
    assert result.value == b"20"
    rows.run(Cleanup(K, 10))
    rows = Rows()
    rows.write(30, 40, {K: b"40"})
    rows.lock(10, 40, K, force_lock=True)
    fields = {"for_update_ts": 20, "pessimistic_actions": [DO], "for_update_ts_constraints": {0: 20}}
    assert isinstance(rows.prewrite(10, {K: b"lost update"}, **fields).errors[0], Abort)


def test_a_scan_has_an_error_in_the_place_of_a_locked_key(rows: Rows) -> None:
    keys = [bytes([letter]) for letter in range(ord("a"), ord("n"))]
    rows.write(1, 2, dict.fromkeys(keys, b"v"))
    rows.prewrite(10, {K: b"w"})
    pairs = rows.scan_pairs(limit=12, ts=20)
    assert [key for key, _ in pairs] == keys[:12]
    assert [key for key, value in pairs if value != b"v"] == [K]


def test_a_commit_without_a_lock_is_told_apart_from_a_repetition(rows: Rows) -> None:
    rows.write(10, 20, {K: b"v"})
    assert rows.commit(10, 20, K) == CommitAnswer(20)
    assert rows.commit(11, 20, K) == CommitAnswer(error=LockNotFound(11, 20, K))


def test_a_cleanup_waits_for_a_living_lock(rows: Rows) -> None:
    rows.prewrite(10, {K: b"v"})
    assert isinstance(rows.run(Cleanup(K, 10, current_ts=20)).error, Locked)
    assert rows.run(Cleanup(K, 10, current_ts=LATER)) == CleanupAnswer()
    rows.write(30, 40, {K: b"v"})
    assert rows.run(Cleanup(K, 30)) == CleanupAnswer(40)


def test_a_committed_lock_counts_as_its_value(rows: Rows) -> None:
    rows.write(1, 2, {K: b"old", A: b"old"})
    rows.prewrite(10, {P: b"", K: b"n" * 300, A: None})
    context = {"committed_locks": frozenset({10})}
    assert rows.value(K, 20, **context) == b"n" * 300
    assert rows.value(A, 20, **context) is None
    assert rows.read_get(K, 20, need_commit_ts=True, **context).error is not None
    assert rows.read_get(K, 9, need_commit_ts=True) == GetAnswer(b"old", 2)
