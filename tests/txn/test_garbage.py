"""Garbage collection removes what nobody can read any more, and nothing else."""

from contextlib import closing
from functools import partial
from random import Random
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from flaredb.engine.rocks import open_rocks
from flaredb.model.commands import TXN_HISTORY, TXN_LATEST
from flaredb.txn import garbage, ranges
from flaredb.txn.answers import Abort, WriteConflict
from flaredb.txn.commands import BatchRollback, CollectGarbage, KvScan, Op
from flaredb.txn.ranges import next_slice
from tests.txn.harness import Rows

K, A, LONG = b"k", b"a", b"long" * 100


@pytest.fixture
def rows() -> Rows:
    return Rows()


def collect(rows: Rows, safe_point: int) -> int:
    """Collect the whole region's garbage. Returns how many slices that took."""
    start: bytes | None = b""
    slices = 0
    while start is not None:
        part = next_slice(CollectGarbage(safe_point), rows, start, b"")
        if part.command is not None:
            rows.run(part.command)
        start = part.next_start
        slices += 1
    return slices


def count(rows: Rows) -> tuple[int, int]:
    """Rows of txn-latest and txn-history."""
    return tuple(len(list(rows.scan(cf, b"", None))) for cf in ("txn-latest", "txn-history"))  # type: ignore[return-value]


def test_the_version_that_a_read_at_the_safe_point_sees_is_kept(rows: Rows) -> None:
    for at in (10, 20, 30, 40):
        rows.write(at, at + 5, {K: b"%d" % at + LONG})
    collect(rows, 37)
    assert [rows.value(K, ts) for ts in (37, 45)] == [b"30" + LONG, b"40" + LONG]
    assert count(rows) == (1, 3), "an old version, and two long values"
    collect(rows, 45)
    assert (rows.value(K), count(rows)) == (b"40" + LONG, (1, 1))


@pytest.mark.parametrize("is_written_first", [False, True])
def test_a_deleted_key_leaves_nothing_behind(rows: Rows, is_written_first: bool) -> None:
    if is_written_first:
        rows.write(10, 15, {K: LONG})
    rows.write(20, 25, {K: None})
    collect(rows, 24)
    assert count(rows)[0] == 1
    assert rows.value(K, 24) == (LONG if is_written_first else None)
    collect(rows, 25)
    assert count(rows) == (0, 0)


def test_records_of_locks_and_rollbacks_go_too(rows: Rows) -> None:
    rows.write(10, 15, [K])
    rows.run(BatchRollback([K, A], 20))
    rows.write(21, 30, {K: Op.LOCK})
    collect(rows, 25)
    assert isinstance(rows.prewrite(26, {K: b"v"}).errors[0], WriteConflict), "the lock at 30 still counts"
    collect(rows, 30)
    assert count(rows) == (0, 0)


def test_the_oldest_versions_go_first(rows: Rows, monkeypatch: pytest.MonkeyPatch) -> None:
    """A deletion that goes before the versions below it would bring them back."""
    monkeypatch.setattr(garbage, "KEY_ROWS_MAX", 2)
    for at in (10, 20, 30, 40):
        rows.write(at, at + 5, {K: b"%d" % at})
    rows.write(50, 55, {K: None})
    rows.write(60, 65, {K: b"60"})
    while rows.run(CollectGarbage(58, [K])).removed_rows:
        assert (rows.value(K, 58), rows.value(K, 65)) == (None, b"60")
    assert count(rows) == (1, 0)


def test_a_key_with_many_versions_takes_several_slices(rows: Rows, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ranges, "HISTORY_ROWS_MAX", 10)
    monkeypatch.setattr(garbage, "KEY_ROWS_MAX", 10)
    for at in range(10, 510, 10):
        rows.write(at, at + 5, {K: b"%d" % at, A: b""})
    assert collect(rows, 505) > 5
    assert count(rows)[1] < 10
    for _ in range(3):  # what a slice leaves behind the cursor is for the next round
        collect(rows, 505)
    assert count(rows) == (2, 0)


@pytest.mark.parametrize("versions", [1, 3])
def test_a_slice_passes_over_few_long_values(rows: Rows, versions: int) -> None:
    keys = [b"%03d" % number for number in range(20)]
    for at in range(10, 10 + 10 * versions, 10):
        rows.write(at, at + 5, dict.fromkeys(keys, bytes([at]) * (300 * 1024)))
    assert collect(rows, 100) >= 5, "four values fill a slice"
    assert count(rows) == (20, 20)
    assert {rows.value(key, 100)[0] for key in keys} == {10 * versions}


def test_one_command_fits_a_log_entry(rows: Rows, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(garbage, "KEYS_BYTES_MAX", 100)
    for at in range(10, 510, 10):
        rows.write(at, at + 5, {K: b"", A: b""})
    removed = rows.run(CollectGarbage(500, [K, A])).removed_rows
    assert 10 <= removed <= 12


def test_what_is_older_than_the_safe_point_gets_a_clear_error(rows: Rows) -> None:
    rows.write(10, 15, {K: b"v"})
    rows.safe_point = 20
    for answer in (rows.value(K, 19), rows.read(KvScan(b"", b"", 1, 19)).error, rows.prewrite(19, {K: b""}).errors[0]):
        assert isinstance(answer, Abort)
        assert "gc-life-time" in answer.text
    assert rows.value(K, 20) == b"v"


def test_only_rows_of_transactions_are_touched(rows: Rows) -> None:
    rows.write(10, 15, {K: b"1"})
    rows.write(20, 25, {K: b"2"})
    command = next_slice(CollectGarbage(30), rows, b"", b"").command
    assert command is not None
    operations = []
    rows.apply = operations.extend  # type: ignore[method-assign]
    rows.run(command)
    assert {operation[1] for operation in operations} <= {TXN_LATEST, TXN_HISTORY}


def test_collecting_a_key_does_not_pass_over_the_deleted_rows_of_others(tmp_path, rows: Rows) -> None:
    rows.write(10, 15, {K: b"old"})
    rows.write(20, 25, {K: b"new"})
    with closing(open_rocks(tmp_path)) as engine:
        batch = engine.batch()
        for cf in ("txn-latest", "txn-history"):
            for key, value in rows.scan(cf, b"", None):
                batch.put(cf, key, value)
        for number in range(1_000):
            batch.delete("txn-history", b"a%d" % number)
            batch.delete("txn-history", b"z%d" % number)
        engine.write(batch)
        view = SimpleNamespace(multi_get=engine.multi_get, scan=partial(engine.scan, deleted_max=100))
        assert len(garbage.decide_garbage(CollectGarbage(30, [K]), view).operations) == 1


@pytest.mark.parametrize("keys", [20, 200])
def test_neighbouring_keys_are_collected_with_one_scan(rows: Rows, keys: int) -> None:
    for at in (10, 20):
        rows.write(at, at + 5, {b"%03d" % number: b"" for number in range(keys)})
    command, view = next_slice(CollectGarbage(30), rows, b"", b"").command, Mock(wraps=rows)
    assert len(garbage.decide_garbage(command, view).operations) == keys
    assert [call[0] for call in view.method_calls] == ["scan", "multi_get"]


@pytest.mark.parametrize("key_rows_max", [2, 1_000])
def test_the_same_is_collected_wherever_the_common_scan_ends(rows: Rows, monkeypatch, key_rows_max: int) -> None:
    monkeypatch.setattr(garbage, "KEY_ROWS_MAX", key_rows_max)
    rng, keys = Random(1), [K, A, K + b"\0", K * 9]
    for at in range(10, 90, 10):
        rows.write(at, at + 5, {key: rng.choice([b"v", LONG, None, Op.LOCK]) for key in keys})
        rows.run(BatchRollback(rng.sample(keys, 2), at + 7))
    for safe_point in (35, 57, 90):
        decided = set()
        for limit in range(1, count(rows)[1] + 2):
            monkeypatch.setattr(garbage, "NEAR_ROWS_MAX", limit)
            decided.add(tuple(garbage.decide_garbage(CollectGarbage(safe_point, keys), rows).operations))
        assert len(decided) == 1
        assert decided != {()}
