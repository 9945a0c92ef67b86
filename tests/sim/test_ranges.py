"""Runs with range deletes and range locks, and their check on small histories."""

import pytest

from flaredb.sim.checks.history import Outcome
from flaredb.sim.checks.replay import Add, Attempt, Clear, Put, Replay, Seen
from flaredb.sim.checks.snapshot_isolation import Version
from flaredb.sim.options import draw_plans
from flaredb.sim.run import run
from flaredb.txn import range_records

from .range_mutants import EVERYTHING

A, B = b"a", b"b"
ALL = (b"a", b"z")


def txn(ts, *steps, outcome=Outcome.DONE, during=None, began=1):
    writes = any(not isinstance(step, Seen) for step in steps) and outcome is Outcome.DONE
    return Attempt(ts, *during or (ts, ts + 1), outcome, ts - began, ts * writes, ts - began, (ts,), list(steps))


FILL = txn(10, Put(A, b"1"), Put(B, b"2"))
UNKNOWN = txn(20, Clear(*ALL), outcome=Outcome.UNKNOWN)


@pytest.mark.parametrize(
    ("history", "told"),
    [
        ([txn(20, Clear(A, B)), txn(30, Seen(*ALL, {B: b"2"}))], None),
        ([txn(20, Clear(*ALL)), txn(30, Seen(*ALL, {B: b"2"}))], "read b'2'"),
        ([txn(20, Clear(A, B)), txn(30, Seen(*ALL, 0))], "counted"),
        ([txn(20, Add(A, 5), Clear(*ALL), Add(A, 3)), txn(30, Seen(*ALL, {A: b"3"}))], None),
        ([txn(20, Clear(*ALL)), txn(30, Seen(A, B, {A: b"1"}), Put(B, b"3"))], "not serializable"),
        ([txn(20, Clear(*ALL)), txn(20, Put(A, b"3")), txn(30, Seen(*ALL, {A: b"3"}))], "read b'3'"),
        ([txn(20, Clear(*ALL)), txn(15, Seen(*ALL, 2), during=(25, 26))], "had been reported"),
        ([txn(20, Clear(*ALL)), txn(30, Put(A, b"3"), began=15)], "no conflict"),
        ([UNKNOWN, txn(30, Seen(*ALL, 0))], None),
        ([UNKNOWN, txn(30, Put(A, b"3")), txn(40, Seen(*ALL, {}))], "read None"),
    ],
)
def test_histories(history, told):
    found = Replay([A, B], [FILL, *history]).violations
    assert told in found[0] if told else not found


def test_a_backup_has_a_range_delete_whole_or_not_at_all():
    replay = Replay([A, B], [FILL, txn(20, Clear(*ALL))])
    old = {A: Version(10, 9, b"1"), B: Version(10, 9, b"2")}
    assert not list(replay.flaws_of_backup(15, old))
    assert list(replay.flaws_of_backup(25, old))
    assert list(replay.flaws_of_backup(15, old | {A: Version(20, 19, None)}))


def test_all_seeds_with_transactions_have_ranges():
    assert all(
        bool(load.ranges) == bool(load.transactional) for load in (draw_plans(seed).workload for seed in range(50))
    )


@pytest.mark.nightly
def test_all_that_can_happen_to_a_range_does(monkeypatch):
    monkeypatch.setattr(range_records, "WRITTEN_MAX", 2)  # the clients have too few keys to exceed the real limit
    missing = {
        "range deletes",
        "turns on ranges",
        "waits for range locks",
        "pessimistic scans",
        "deaths with range locks",
        "splits with range records",
        "merges with range records",
        "snapshots with range records",
        "collections of tombstones",
    }
    for seed in range(10):
        report = run(EVERYTHING(draw_plans(seed, 4).without_scenarios()))
        assert not report.failure, f"{report.summary()}\n{report.where}"
        missing -= report.ranges.keys()
        if not missing:
            return
    raise AssertionError(f"never happened: {missing}")
