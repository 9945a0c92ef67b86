"""Locks that protect a range, on the rows of one region (docs/design/txn.md#ranges)."""

import pytest

from flaredb.txn.answers import Action
from flaredb.txn.commands import (
    MAX_TS,
    BatchRollback,
    CheckTxnStatus,
    Cleanup,
    Op,
    PessimisticRollback,
    RangeMode,
    ResolveLock,
    TxnHeartBeat,
)
from tests.txn.harness import LATER, TTL, Rows

SHARED = RangeMode.SHARED


def holder(errors):
    return errors[0].lock.start_ts if errors else None


def protected(mode=RangeMode.EXCLUSIVE):
    rows = Rows()
    rows.write(1, 2, {b"c": b"old"})
    assert not rows.lock_range(10, b"b", b"e", mode)
    return rows


@pytest.mark.parametrize("mode", [SHARED, RangeMode.EXCLUSIVE])
def test_others_read_but_do_not_write(mode):
    rows = protected(mode)
    assert rows.scan_pairs(ts=20) == [(b"c", b"old")]
    for key in (b"b", b"c", b"d\xff"):
        lock = rows.prewrite(20, {key: b"v"}, try_one_pc=True).errors[0].lock
        assert (lock.key, lock.start_ts, lock.op) == (key, 10, Op.PESSIMISTIC_LOCK)
        assert holder(rows.lock(20, 20, key).errors) == 10
    rows.write(20, 21, {b"a": b"v", b"e": b"v"})
    assert holder(rows.lock_range(30, b"d", b"f", RangeMode.DELETE, b"x")) == 10
    assert not rows.prewrite(10, {b"c": b"own"}).errors


def test_shared_locks_share_unless_others_wait():
    rows = protected(SHARED)
    assert holder(rows.lock_range(20, b"a", b"c")) == 10
    assert holder(rows.lock_range(30, b"a", b"c", SHARED, is_behind_others=True)) == 10
    assert not rows.lock_range(30, b"a", b"c", SHARED)
    assert holder(rows.lock(10, 10, b"b").errors) == 30


def test_it_keeps_newcomers_out_while_the_holders_of_keys_finish():
    rows = Rows()
    assert not rows.lock(5, 5, b"c").errors
    assert holder(rows.lock_range(10, b"b", b"e")) == 5
    assert holder(rows.lock(20, 20, b"d").errors) == 10
    assert not rows.lock(5, 5, b"d", primary=b"c").errors
    assert holder(rows.lock_range(10, b"b", b"e")) == 5
    rows.run(PessimisticRollback(5, 5, [b"c", b"d"]))
    assert not rows.lock_range(10, b"b", b"e")


def test_it_stands_in_for_its_primary():
    rows = protected()

    def status(now_ts):
        return rows.run(CheckTxnStatus(b"b", 10, 0, now_ts, resolving_pessimistic_lock=True, verify_is_primary=True))

    assert status(20).lock_ttl == TTL
    assert rows.run(Cleanup(b"b", 10, 20)).error is not None
    assert rows.run(TxnHeartBeat(b"b", 10, 2 * TTL)).lock_ttl == 2 * TTL
    assert status(LATER).lock_ttl == 2 * TTL
    assert status(2 * LATER).action == Action.TTL_EXPIRE_PESSIMISTIC_ROLLBACK
    assert rows.range_records is None
    assert not list(rows.scan("txn-lock", b"", None))


def test_a_late_one_does_not_roll_back_what_was_committed():
    rows = Rows()
    rows.write(10, 11, {b"b": b"v"})
    assert not rows.lock_range(10, b"b", b"e")
    assert rows.run(CheckTxnStatus(b"b", 10, 0, MAX_TS)).commit_version == 11
    assert rows.range_records is None


@pytest.mark.parametrize(
    "end",
    [
        lambda rows: rows.run(PessimisticRollback(10, MAX_TS, [b"x"])),
        lambda rows: rows.walk(PessimisticRollback(10, MAX_TS)),
        lambda rows: rows.walk(ResolveLock({10: 0})),
        lambda rows: rows.walk(ResolveLock({10: 11})),
        lambda rows: rows.run(BatchRollback([b"x"], 10)),
        lambda rows: rows.write(10, 11, {b"x": b"v"}),
        lambda rows: rows.prewrite(10, {b"x": b"v"}, try_one_pc=True),
    ],
)
def test_it_ends_with_its_transaction(end):
    rows = protected()
    rows.run(PessimisticRollback(10, 15, [b"c"]))
    rows.run(PessimisticRollback(20, MAX_TS, [b"c"]))
    assert rows.range_records is not None
    end(rows)
    assert rows.range_records is None
    assert rows.value(b"c") == b"old"


def test_the_pages_of_a_scan_become_one_lock():
    rows = Rows()
    for number in range(100):
        assert not rows.lock_range(10, b"%03d" % number, b"%03d" % (number + 1), SHARED, b"000")
    assert len(rows.range_records.all()) == 1
