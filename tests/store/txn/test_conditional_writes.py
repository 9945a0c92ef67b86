"""Conditional writes on stores: hot keys share an entry, and conditions count as reads."""

from copy import deepcopy

import pytest

from flaredb.model.commands import TxnRead
from flaredb.model.modify import Action
from flaredb.store.reads.engine_view import EngineView
from flaredb.txn.answers import Abort, ConflictReason, PrewriteAnswer
from flaredb.txn.clauses import Change, Clauses, RangeCondition, RowsDigest, ValueCondition
from flaredb.txn.commands import ConditionalWrite, KvScan, Mutation, Op, PessimisticRollback
from tests.store.txn.rig import KEY, OTHER, Rig, commit, lock, prewrite, write


@pytest.fixture
def rig():
    made = Rig()
    made.put(b"first")
    return made


def timestamps(rig, count, spare=50):
    """As PD gives them to a client, whose signature shows the store the spare ones."""
    taken = [rig.take_ts() for _ in range(count + spare)]
    rig.leader.store.read_times.issued_ts = taken[-1]
    return taken[:count]


def conditional(ts, key, value, clauses):
    return write(ConditionalWrite([Mutation(Op.PUT, key, value)], key, ts, 0, try_one_pc=True, clauses=clauses))


def increment(ts):
    return conditional(ts, KEY, b"1", Clauses({0: Change(Action.INCREMENT)}, wants_result=True))


def absent(key):
    return Clauses(values=[ValueCondition(key, None)])


def empty(key):
    return Clauses(ranges=[RangeCondition(key, key + b"z", False, False, 0, RowsDigest().value())])


def together(rig, commands):
    return [rig.answered(token) for token in [rig.ask(command) for command in commands]]


def test_the_increments_of_a_hot_key_share_an_entry_and_keep_their_versions(rig):
    peer = rig.leader.store.peers[1]
    before = peer.last_index
    answers = together(rig, map(increment, timestamps(rig, 20)[::-1]))
    assert peer.last_index - before <= 2
    sums = [b"%d" % number for number in range(1, 21)]
    assert [each.result for each in answers] == [rig.read(KEY, each.one_pc_commit_ts) for each in answers] == sums


def test_a_duplicate_in_the_same_queue_is_applied_once(rig):
    commands = list(map(increment, timestamps(rig, 5)))
    answers = together(rig, [*commands, *deepcopy(commands[::-1])])
    assert answers == answers[::-1]
    assert rig.read() == b"5"


def test_an_earlier_commit_is_recognised_behind_a_new_write(rig):
    commands = list(map(increment, timestamps(rig, 7)))
    answers = together(rig, deepcopy(commands[:3]))
    for old, new in ((2, 3), (0, 5)):
        assert together(rig, [*commands[new : new + 2], commands[old]])[2] == answers[old]
    assert rig.read() == b"7"


def test_one_start_ts_cannot_commit_a_key_twice(rig):
    (ts,) = timestamps(rig, 1)
    assert rig.do(conditional(ts, OTHER, b"v" * 300, Clauses())).one_pc_commit_ts
    again = conditional(ts, KEY, b"v", Clauses({1: Change()}))
    again.command.mutations.append(Mutation(Op.PUT, OTHER, b"w" * 300))
    assert rig.do(again) == PrewriteAnswer()


def test_a_hot_key_does_not_run_ahead_of_pd(rig):
    for token in [rig.ask(increment(ts)) for ts in timestamps(rig, 20, spare=0)[::-1]]:
        assert 0 < rig.answered(token).one_pc_commit_ts <= rig.leader.store.read_times.issued_ts + 1
    assert rig.read() == b"20"


@pytest.mark.parametrize("condition", [absent, empty])
def test_two_writes_cannot_each_miss_the_other(rig, condition):
    first, second = timestamps(rig, 2)
    commands = [conditional(first, KEY, b"v", condition(OTHER)), conditional(second, OTHER, b"v", condition(KEY))]
    assert [bool(each.one_pc_commit_ts) for each in together(rig, commands)] == [True, False]


def test_a_later_write_of_a_key_commits_after_the_condition_that_read_it(rig):
    early, late = timestamps(rig, 2)
    read_at = rig.do(conditional(late, KEY, b"v", absent(OTHER))).one_pc_commit_ts
    assert 0 < read_at < rig.do(prewrite(early, OTHER, try_one_pc=True)).one_pc_commit_ts


@pytest.mark.parametrize("condition", [absent, empty])
def test_a_condition_on_a_locked_key_is_declined(rig, condition):
    early, late = timestamps(rig, 2)
    assert not rig.do(prewrite(early, OTHER)).errors
    assert rig.do(conditional(late, KEY, b"v", condition(OTHER))) == PrewriteAnswer()


@pytest.mark.parametrize(
    "clauses",
    [
        Clauses(wants_result=True),
        Clauses({0: Change(expected=(None,))}),
        Clauses({0: Change(Action.APPEND)}),
        Clauses(ttls_ms={0: -1}),
        Clauses(values=[ValueCondition(OTHER, None)] * 257),
        Clauses(ranges=[RangeCondition(b"", b"", False, False, -2, b"")]),
    ],
)
def test_wrong_terms_are_refused(rig, clauses):
    assert isinstance(rig.do(conditional(*timestamps(rig, 1), KEY, b"v", clauses)).errors[0], Abort)
    assert rig.read() is None


@pytest.mark.parametrize("reverse", [False, True])
def test_a_condition_skips_deleted_rows_but_none_that_came_back(rig, monkeypatch, reverse):
    deletes = [Mutation(Op.DELETE, b"task/%03d" % number) for number in range(300)]
    rig.do(write(ConditionalWrite(deletes, deletes[0].key, *timestamps(rig, 1), 0, try_one_pc=True)))
    first, second, third = timestamps(rig, 3)
    assert not rig.do(TxnRead(KvScan(b"task/", b"task/z", 1, first))).pairs
    clauses, passed, scan = empty(b"task/"), [], EngineView.scan
    clauses.ranges[0].reverse = reverse
    monkeypatch.setattr(EngineView, "scan", lambda *a, **k: (passed.append(row) or row for row in scan(*a, **k)))
    assert rig.do(conditional(first, KEY, b"v", clauses)).one_pc_commit_ts
    assert len(passed) < 10

    assert not rig.do(prewrite(third, b"task/150")).errors
    assert rig.do(conditional(second, OTHER, b"v", clauses)) == PrewriteAnswer()
    rig.do(commit(third, rig.take_ts(), b"task/150"))
    assert rig.read(b"task/150")
    assert rig.do(conditional(second, OTHER, b"v", clauses)).errors[0].reason == ConflictReason.RC_CHECK_TS


def patient(asked):
    asked.command.may_wait = True
    return asked


def test_a_waiting_write_goes_before_older_transactions_that_would_lock_its_key(rig):
    holder, older, ts = timestamps(rig, 3)
    rig.do(lock(holder, KEY))
    rig.ask(lock(older, KEY))
    token = rig.ask(patient(increment(ts)))
    rig.round()
    rig.do(write(PessimisticRollback(holder, holder, [KEY])))
    assert rig.answered(token).one_pc_commit_ts


def test_a_write_waits_for_one_holder_only(rig):
    first, second, ts = timestamps(rig, 3)
    rig.do(lock(first, KEY))
    both = patient(conditional(ts, KEY, b"v", Clauses()))
    both.command.mutations.append(Mutation(Op.PUT, OTHER, b"v"))
    token = rig.ask(both)
    rig.do(lock(second, OTHER))
    assert token not in rig.leader.answers
    rig.do(write(PessimisticRollback(first, first, [KEY])))
    rig.run_for(20)  # for a quorum, but not for the second holder
    assert rig.leader.answers[token].errors[0].lock.start_ts == second


def test_a_failing_condition_is_reported_before_the_lock_of_a_written_key(rig):
    holder, ts = timestamps(rig, 2)
    rig.do(prewrite(holder, KEY, OTHER))
    assert rig.do(conditional(ts, KEY, b"v", absent(b"first"))).errors[0].reason == ConflictReason.RC_CHECK_TS
    for holds_or_is_locked in (absent(b"nothing"), absent(OTHER)):
        assert rig.do(conditional(ts, KEY, b"v", holds_or_is_locked)).errors[0].lock.key == KEY
