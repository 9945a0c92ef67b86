"""What transactions do on every client, whatever is behind it: the same tests run in memory and against real clusters.

``db`` is a synchronous client without transactional data. Its ``transaction`` and ``snapshot`` work with ``with``.
"""

# ruff: noqa: PT012  (the body of a transaction is what must fail at its end)

import random
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from flaredb.errors import (
    ClosedError,
    ConflictError,
    KeyExistsError,
    KeyTooLargeError,
    LockTimeoutError,
    TransactionTooLargeError,
    UndeterminedError,
)


def put(db: Any, pairs: dict[bytes, bytes]) -> int:
    """Write pairs in one transaction; its commit timestamp."""
    with db.transaction() as txn:
        txn.put_many(pairs)
    commit_ts: int = txn.commit_ts
    return commit_ts


def content(db: Any) -> dict[bytes, bytes]:
    with db.snapshot() as snap:
        return dict(snap.scan())


def locked_out(db: Any, work: Callable[[Any], object], **options: Any) -> LockTimeoutError:
    """The error of a transaction that waits for a lock in vain. A busy machine may need more time to get that far."""
    for timeout in (0.3, 3, 30):
        try:
            with db.transaction(timeout=timeout, **options) as txn:
                work(txn)
        except LockTimeoutError as error:
            return error
        except TimeoutError, UndeterminedError:
            continue
        break
    raise AssertionError("it was not locked out")


class TxnBehaviour:
    """Tests of transactions; a class that inherits it has a fixture ``db``."""

    prefix = b""
    """That of ``db`` if it is a view. Errors and sizes are those of whole keys."""

    def test_all_writes_or_none(self, db: Any) -> None:
        with db.transaction() as txn:
            txn.put(b"a", b"1")
            txn.put(b"z", b"26")
            assert content(db) == {}
        assert content(db) == {b"a": b"1", b"z": b"26"}
        assert 0 < txn.start_ts < txn.commit_ts
        with pytest.raises(ZeroDivisionError), db.transaction() as txn:
            txn.put(b"a", b"2")
            txn.delete(b"z")
            raise ZeroDivisionError
        assert content(db) == {b"a": b"1", b"z": b"26"}
        with db.transaction() as txn:
            txn.delete(b"a")
            txn.delete(b"no")
            txn.put(b"z", b"")
        assert content(db) == {b"z": b""}

    def test_a_transaction_sees_its_own_writes(self, db: Any) -> None:
        put(db, {b"a": b"1", b"b": b"2", b"c": b"3"})
        with db.transaction() as txn:
            txn.put(b"b", b"two")
            txn.delete(b"c")
            txn.put(b"bb", b"new")
            assert [txn.get(key) for key in (b"a", b"b", b"bb", b"c")] == [b"1", b"two", b"new", None]
            assert txn.get_many([b"c", b"b", b"a"]) == [None, b"two", b"1"]
            assert txn.get_dict([b"c", b"b", b"a"]) == {b"b": b"two", b"a": b"1"}
            rows = [(b"a", b"1"), (b"b", b"two"), (b"bb", b"new")]
            assert list(txn.scan()) == rows
            assert list(txn.scan(reverse=True)) == rows[::-1]
            assert list(txn.scan(keys_only=True, limit=2)) == [b"a", b"b"]
            assert list(txn.scan(b"b", b"bb")) == [(b"b", b"two")]
            assert list(txn.scan(prefix=b"c")) == []

    @pytest.mark.thorough
    def test_a_scan_like_a_model(self, db: Any) -> None:
        rng = random.Random(3)
        model: dict[bytes, bytes] = {rng.randbytes(rng.randint(1, 2)): rng.randbytes(3) for _ in range(400)}
        put(db, model)
        with db.transaction() as txn:
            for _ in range(150):
                key = rng.choice([rng.randbytes(rng.randint(1, 2)), *list(model)[:50]])
                if rng.random() < 0.5:
                    txn.delete(key)
                    model.pop(key, None)
                else:
                    txn.put(key, b"own")
                    model[key] = b"own"
            for _ in range(25):
                low, high = sorted((rng.randbytes(1), rng.randbytes(1)))
                limit = rng.choice((None, 0, 1, 5, 64, 65))
                expected = sorted(row for row in model.items() if low <= row[0] < high)
                assert list(txn.scan(low, high, limit=limit)) == expected[:limit]
                assert list(txn.scan(low, high, limit=limit, reverse=True)) == expected[::-1][:limit]
            txn.rollback()

    def test_writes_during_a_scan_are_not_among_its_rows(self, db: Any) -> None:
        put(db, {b"%03d" % number: b"" for number in range(100)})
        with db.transaction() as txn:
            for key in txn.scan(keys_only=True):
                txn.put(key + b"+", b"")
                txn.delete(key)
        assert sorted(content(db)) == [b"%03d+" % number for number in range(100)]

    def test_reads_see_one_moment(self, db: Any) -> None:
        put(db, {b"a": b"1", b"b": b"1"})
        with db.transaction() as txn, db.snapshot() as snap:
            assert txn.get(b"a") == b"1"
            put(db, {b"a": b"2", b"b": b"2", b"c": b"2"})
            for reads in (txn, snap):
                assert reads.get_many([b"a", b"b", b"c"]) == [b"1", b"1", None]
                assert list(reads.scan()) == [(b"a", b"1"), (b"b", b"1")]
        assert content(db) == {b"a": b"2", b"b": b"2", b"c": b"2"}

    def test_snapshots_of_the_past(self, db: Any) -> None:
        first = put(db, {b"past": b"1"})
        second = put(db, {b"past": b"2"})
        with db.snapshot(at=first) as old, db.snapshot(at=second) as new, db.snapshot(at=first - 1) as before:
            assert [old.get(b"past"), new.get(b"past"), before.get(b"past")] == [b"1", b"2", None]
            assert old.ts == first
        now = datetime.now(UTC)
        with db.snapshot(at=now - timedelta(minutes=5)) as old:
            assert old.get(b"past") is None
        with pytest.raises(ValueError, match="future"), db.snapshot(at=now + timedelta(hours=1)):
            pass

    def test_a_moment_divides_the_commits_before_it_from_those_after_it(self, db: Any) -> None:
        """Also within a millisecond."""
        moments = []
        for number in range(20):
            put(db, {b"moment": b"%d" % number})
            moments.append(datetime.now(UTC))
            with db.snapshot(at=moments[-1]) as now:
                assert now.get(b"moment") == b"%d" % number
        assert [db.snapshot(at=at).get(b"moment") for at in moments] == [b"%d" % number for number in range(20)]

    @pytest.mark.parametrize("per_second", [1, 10**3, 10**6, 10**9])
    def test_a_unix_time_is_no_timestamp(self, db: Any, per_second: int) -> None:
        with pytest.raises(ValueError, match=r"is a Unix time in .* pass a datetime"):
            db.snapshot(at=int(time.time()) * per_second).get(b"k")

    def test_a_snapshot_works_without_with(self, db: Any) -> None:
        first = put(db, {b"bare": b"1"})
        now = db.snapshot()
        assert now.get(b"bare") == b"1"
        put(db, {b"bare": b"2"})
        assert db.snapshot(at=first).get(b"bare") == b"1"
        assert list(db.snapshot(at=first).scan(prefix=b"bare")) == [(b"bare", b"1")]
        assert (now.get(b"bare"), db.snapshot().get(b"bare")) == (b"1", b"2")
        late = db.snapshot(at=datetime.now(UTC) + timedelta(hours=1))
        for _ in range(2):
            with pytest.raises(ValueError, match="future"):
                late.get(b"bare")

    @pytest.mark.parametrize("at", [1.5, "now", True, b"1"])
    def test_a_snapshot_is_at_a_datetime_or_a_timestamp(self, db: Any, at: Any) -> None:
        with pytest.raises(TypeError, match="at must be a datetime, a timestamp"):
            db.snapshot(at=at)

    def test_the_second_writer_of_a_key_conflicts(self, db: Any) -> None:
        put(db, {b"k": b"0", b"other": b""})
        with pytest.raises(ConflictError) as error, db.transaction() as txn:
            value = txn.get(b"k")
            put(db, {b"k": b"1"})
            txn.put(b"k", value + b"+")
            txn.put(b"other", b"lost")
        assert error.value.key == self.prefix + b"k"
        assert error.value.retryable
        assert content(db) == {b"k": b"1", b"other": b""}

    def test_blind_writes_do_not_conflict_with_earlier_ones(self, db: Any) -> None:
        with db.transaction() as txn:
            txn.put(b"k", b"mine")
            put(db, {b"k": b"1"})
        assert content(db) == {b"k": b"mine"}

    def test_get_for_update_and_lock_prevent_write_skew(self, db: Any) -> None:
        for pessimistic in (False, True):
            put(db, {b"on-call/a": b"yes", b"on-call/b": b"yes"})
            with pytest.raises(ConflictError), db.transaction() as one:
                assert one.get(b"on-call/a") == b"yes"
                one.lock(b"on-call/b")
                one.put(b"on-call/a", b"no")
                with db.transaction(pessimistic=pessimistic) as other:
                    assert other.get_for_update(b"on-call/a") == b"yes"
                    other.put(b"on-call/b", b"no")
            assert content(db) == {b"on-call/a": b"yes", b"on-call/b": b"no"}

    def test_insert(self, db: Any) -> None:
        for pessimistic in (False, True):
            key = b"k%d" % pessimistic
            with db.transaction(pessimistic=pessimistic) as txn:
                txn.insert(key, b"1")
                with pytest.raises(KeyExistsError) as error:
                    txn.insert(key, b"2")
                assert error.value.key == self.prefix + key
            with db.transaction(pessimistic=pessimistic) as txn:
                with pytest.raises(KeyExistsError):
                    txn.insert(key, b"2")
                txn.put(b"after", key)
                txn.delete(key)
                txn.insert(key, b"3")
            assert content(db) == {**content(db), key: b"3", b"after": key}

    def test_one_of_two_inserts_wins(self, db: Any) -> None:
        with pytest.raises(ConflictError), db.transaction() as txn:
            txn.insert(b"k", b"1")
            with db.transaction() as other:
                other.insert(b"k", b"2")
        assert content(db) == {b"k": b"2"}

    def test_a_pessimistic_lock_keeps_others_out(self, db: Any) -> None:
        put(db, {b"k": b"1"})
        with db.transaction(pessimistic=True) as txn:
            assert txn.get_for_update(b"k") == b"1"
            assert locked_out(db, lambda other: other.get_for_update(b"k"), pessimistic=True).key == self.prefix + b"k"
            locked_out(db, lambda other: other.put(b"k", b"other"))
            assert content(db) == {b"k": b"1"}, "reads do not wait"
            txn.put(b"k", b"2")
        with db.transaction(pessimistic=True, timeout=5) as txn:
            assert txn.get_for_update(b"k") == b"2"
            txn.rollback()
        put(db, {b"k": b"3"})

    def test_a_pessimistic_transaction_loses_no_update(self, db: Any) -> None:
        put(db, {b"k": b"1", b"l": b"1"})
        with db.transaction(pessimistic=True) as txn:
            assert txn.get(b"k") == b"1"
            put(db, {b"k": b"2", b"l": b"2"})
            assert txn.get_for_update(b"l") == b"2", "a key that it had not read: the newest value"
            with pytest.raises(ConflictError, match="since this one read it") as error:
                txn.put(b"k", b"1+")
            assert error.value.key == self.prefix + b"k"
            txn.rollback()
        with db.transaction(pessimistic=True) as txn:
            assert dict(txn.scan()) == {b"k": b"2", b"l": b"2"}
            put(db, {b"l": b"3"})
            with pytest.raises(ConflictError):
                txn.get_for_update(b"l")
            txn.rollback()

    def test_locked_values_are_seen_by_all_reads(self, db: Any) -> None:
        put(db, {b"a": b"1", b"b": b"1"})
        with db.transaction(pessimistic=True) as txn:
            assert txn.get(b"a") == b"1"
            put(db, {b"b": b"2"})
            txn.lock(b"b", b"c")
            assert txn.get(b"b") == b"2"
            assert txn.get_many([b"a", b"b", b"c"]) == [b"1", b"2", None]
            assert list(txn.scan()) == [(b"a", b"1"), (b"b", b"2")]

    def test_what_has_ended_cannot_be_used(self, db: Any) -> None:
        with db.transaction() as txn:
            txn.put(b"k", b"1")
        with pytest.raises(ClosedError, match="has been committed; begin another"):
            txn.put(b"k", b"2")
        with pytest.raises(ClosedError):
            txn.get(b"k")
        with pytest.raises(ClosedError):
            txn.commit()
        txn.rollback()
        assert content(db) == {b"k": b"1"}

    def test_arguments_and_limits(self, db: Any) -> None:
        with db.transaction() as txn:
            with pytest.raises(TypeError, match="bytes"):
                txn.put("k", b"v")
            with pytest.raises(TypeError, match="one key"):
                txn.get_many(b"k")
            with pytest.raises(KeyTooLargeError):
                txn.get(b"k" * 8193)
            with pytest.raises(ValueError, match="limit"):
                txn.scan(limit=-1)
            value = bytes(4 << 20)
            with pytest.raises(TransactionTooLargeError, match="transaction_bytes_max") as error:
                for number in range(17):
                    txn.put(b"%d" % number, value)
            assert error.value.limit == 64 << 20
            txn.rollback()
        with pytest.raises(ValueError, match="timeout"):
            db.transaction(timeout=0)

    @pytest.mark.thorough
    def test_many_keys(self, db: Any) -> None:
        pairs = {b"%06d" % number: b"v" * (number % 50) for number in range(4_200)}  # too many for one phase
        put(db, pairs)
        assert content(db) == pairs
        with db.transaction() as txn:
            assert txn.get_many(list(pairs)) == list(pairs.values())
            txn.delete_many(list(pairs)[::2])
        assert content(db) == dict(list(pairs.items())[1::2])
