"""The rule that decides a transaction's status from stored rows."""

from dataclasses import replace

import pytest

from flaredb.txn.commands import (
    BatchRollback,
    CheckSecondaryLocks,
    Cleanup,
    Commit,
    Mutation,
    Op,
    PessimisticLock,
    Prewrite,
    TxnHeartBeat,
)
from flaredb.txn.decide import decide
from flaredb.txn.rows import encode_key
from flaredb.txn.status_rule import State, TxnStatus, ended, settle, stored_status
from flaredb.txn.versions import lock_on, value_of
from flaredb.txn.view import MemoryRows

UNDECIDED = TxnStatus(State.UNDECIDED)


def plain(key, value=b"v", **more):
    return Prewrite([Mutation(Op.PUT, key, value)], b"p", 10, 3_000, **more)


def early(key, ts=11):
    return plain(key, use_async_commit=True, secondaries=[b"s", b"t"], min_commit_ts=ts)


def pessimistic(key):
    return PessimisticLock([Mutation(Op.PESSIMISTIC_LOCK, key)], b"p", 10, 3_000, 10)


def rows_after(commands):
    rows = MemoryRows()
    for command in commands:
        rows.apply(decide(command, rows).operations)
    return rows


@pytest.mark.parametrize(
    ("commands", "absent", "expected"),
    [
        ([plain(b"s")], b"", UNDECIDED),
        ([plain(b"s"), plain(b"p")], b"", UNDECIDED),
        ([plain(b"s"), plain(b"p"), Commit([b"p"], 10, 20)], b"", ended(20)),
        ([plain(b"s"), BatchRollback([b"p"], 10)], b"", ended(0)),
        ([plain(b"s"), plain(b"p")], b"p", TxnStatus(State.UNKNOWN, missing=(b"p",))),
        ([pessimistic(b"s"), plain(b"p"), Commit([b"p"], 10, 20)], b"p", ended(0)),
        ([early(b"p"), early(b"s"), early(b"t", 30)], b"", ended(30)),
        ([early(b"p"), early(b"s"), early(b"t"), Commit([b"t"], 10, 12)], b"s", ended(12)),
        ([early(b"p"), early(b"s"), early(b"t")], b"t", TxnStatus(State.UNKNOWN, missing=(b"t",))),
        ([early(b"p"), early(b"s")], b"", UNDECIDED),
        ([early(b"p"), early(b"s"), plain(b"t")], b"", UNDECIDED),
        ([early(b"p"), early(b"s"), pessimistic(b"t")], b"", UNDECIDED),
        ([early(b"p"), early(b"s"), BatchRollback([b"t"], 10)], b"", ended(0)),
    ],
)
def test_status_of_a_secondary_lock(commands, absent, expected):
    rows = rows_after(commands)
    assert stored_status(lock_on(rows, encode_key(b"s")), lambda key: None if key == absent else rows) == expected


@pytest.mark.parametrize("value", [b"v", b"long" * 100], ids=["short", "long"])
@pytest.mark.parametrize("status", [ended(20), ended(0), UNDECIDED])
def test_a_settled_lock_leaves_its_value_only_if_committed(value, status):
    rows, encoded = rows_after([plain(b"s", value)]), encode_key(b"s")
    with pytest.raises(ValueError, match="unknown"):
        settle(encoded, lock_on(rows, encoded), TxnStatus(State.UNKNOWN), rows)
    rows.apply(settle(encoded, lock_on(rows, encoded), status, rows))
    assert lock_on(rows, encoded) is None
    assert value_of(rows, encoded, rows.get("txn-latest", encoded)) == (value if status.commit_ts else None)


def test_a_stale_pessimistic_lock_does_not_hide_the_commit_below_it():
    other = Prewrite([Mutation(Op.PUT, b"s", b"new")], b"s", 30, 3_000, try_one_pc=True)
    rows = rows_after([early(b"s"), Commit([b"s"], 10, 20), other, replace(pessimistic(b"s"), force_lock=True)])
    assert lock_on(rows, encode_key(b"s")).is_pessimistic
    assert decide(CheckSecondaryLocks([b"s"], 10), rows).answer.commit_ts == 20
    assert decide(Cleanup(b"s", 10), rows).answer.commit_version == 20


@pytest.mark.parametrize("command", [TxnHeartBeat(b"p", 10, 9_000, 99), Cleanup(b"p", 10)])
def test_the_primary_alone_cannot_change_an_async_commit(command):
    rows = rows_after([early(b"p"), early(b"s"), early(b"t"), command])
    assert stored_status(lock_on(rows, encode_key(b"s")), lambda _key: rows) == ended(11)


def test_a_lock_that_is_taken_again_names_the_new_primary():
    rows = rows_after([pessimistic(b"s"), replace(pessimistic(b"s"), primary=b"s", for_update_ts=11)])
    assert lock_on(rows, encode_key(b"s")).primary == b"s"
