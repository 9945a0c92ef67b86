"""A value that expires is there for timestamps before its time, and for no later one."""

import pytest

from flaredb.txn.answers import AlreadyExist, AssertionFailed, GetAnswer, PrewriteAnswer
from flaredb.txn.commands import MAX_TS, Assertion, AssertionLevel, KvBatchGet, KvScan, Mutation, Op
from tests.txn.harness import Rows
from tests.txn.test_garbage import collect, count

K, LONG = b"k", b"long" * 100
END = 100 << 18
"""The first timestamp of millisecond 100."""

values = pytest.mark.parametrize("value", [b"", b"short", LONG], ids=len)


def expiring(value: bytes, expires_ms: int = 100) -> dict[bytes, Mutation]:
    return {K: Mutation(Op.PUT, K, value, expires_ms=expires_ms)}


def written(value: bytes = b"v") -> Rows:
    rows = Rows()
    rows.write(1, 2, {K: b"older"})
    rows.write(10, 15, expiring(value))
    return rows


@values
@pytest.mark.parametrize("is_replaced", [False, True])
def test_every_read_judges_by_its_timestamp(value, is_replaced):
    rows = written(value)
    if is_replaced:
        rows.write(END + 10, END + 15, {K: b"newer"})
    assert rows.read_get(K, END) is None, "and the older version does not show"
    assert rows.read_get(K, END - 1) == GetAnswer(value, expires_ms=100)
    for make in (lambda ts: KvBatchGet([K], ts), lambda ts: KvScan(b"", b"", 9, ts, reverse=True)):
        found = rows.read(make(END - 1))
        assert (found.pairs, found.expiries) == ([(K, value)], {K: 100})
        assert rows.read(make(END)).pairs == []
    assert rows.scan_pairs(ts=END, key_only=True) == []


def test_a_read_of_the_newest_value_judges_by_the_present():
    assert written().read_get(K, MAX_TS, present_ts=END - 1).value == b"v"
    assert written().read_get(K, MAX_TS, present_ts=END) is None


@values
def test_a_lock_that_counts_as_its_value_expires_too(value):
    rows = Rows()
    rows.prewrite(10, expiring(value))
    assert rows.read_get(K, END - 1, committed_locks={10}) == GetAnswer(value, expires_ms=100)
    assert rows.read_get(K, END, committed_locks={10}) is None


def test_inserts_and_assertions_take_an_expired_key_for_absent():
    for op in (Op.INSERT, Op.CHECK_NOT_EXISTS):
        assert written().prewrite(END - 1, {K: op}).errors == [AlreadyExist(K)]
        assert written().prewrite(END, {K: op}) == PrewriteAnswer()
    exists = {K: Mutation(Op.PUT, K, b"w", Assertion.EXIST)}
    assert written().prewrite(END - 1, exists, assertion_level=AssertionLevel.STRICT) == PrewriteAnswer()
    (error,) = written().prewrite(END, exists, assertion_level=AssertionLevel.STRICT).errors
    assert isinstance(error, AssertionFailed)


def test_a_pessimistic_lock_judges_by_its_own_timestamp():
    found = written().lock(20, END - 1, b"a", K, return_values=True)
    assert (found.values, found.not_founds, found.expires_ms) == ([b"", b"v"], [True, False], [0, 100])
    assert written().lock(20, END, K, return_values=True).not_founds == [True]
    absent = Mutation(Op.PESSIMISTIC_LOCK, K, assertion=Assertion.NOT_EXIST)
    assert written().lock(20, END - 1, absent).errors == [AlreadyExist(K)]
    assert written().lock(20, END, absent).errors == []


@values
@pytest.mark.parametrize("is_locked_later", [False, True])
def test_garbage_collection_removes_every_row_of_an_expired_key(value, is_locked_later):
    rows = written(value)
    if is_locked_later:
        rows.write(20, 25, [K])
    collect(rows, END - 1)
    assert rows.read_get(K, END - 1) == GetAnswer(value, expires_ms=100)
    collect(rows, END)
    assert count(rows) == (0, 0)


@pytest.mark.parametrize("last", [expiring(b"w", 200), expiring(b"w", 100), {K: b"w"}])
def test_a_key_has_one_mark_at_most_however_often_it_is_renewed(last):
    rows = written(LONG)
    rows.write(20, 25, last)
    collect(rows, 30)
    assert count(rows) == (1, isinstance(last[K], Mutation))
    collect(rows, 2 * END)
    assert count(rows) == (last == {K: b"w"}, 0)
