"""Range deletes on the rows of one region. They must look like deletes of each key, but not cost as much.

See docs/design/txn.md#ranges.
"""

import random
from types import SimpleNamespace

import pytest

from flaredb.client.core.txn.resolving.old_locks import walk_locks
from flaredb.model.commands import DATA_CFS
from flaredb.txn import range_records as records_module
from flaredb.txn.answers import Locked, LockNotFound, WriteConflict
from flaredb.txn.commands import (
    MAX_TS,
    BatchRollback,
    CheckTxnStatus,
    CollectGarbage,
    CountKeys,
    Isolation,
    KvBatchGet,
    KvScan,
    Mutation,
    Op,
    RangeMode,
    ResolveLock,
    ScanLock,
)
from flaredb.txn.commits import ReadCommits, behind
from flaredb.txn.doubts import doubted_locks
from flaredb.txn.feed import Feed
from flaredb.txn.range_changes import without_deletes
from flaredb.txn.range_garbage import ROWS_MAX
from flaredb.txn.range_records import interval_of
from flaredb.txn.range_view import with_ranges
from flaredb.txn.rows import encode_key
from tests.marks import nightly_after
from tests.txn.harness import Rows

DELETE = RangeMode.DELETE
PRIMARY = b"z/primary"


def key_of(number):
    return b"k%05d" % number


def filled(count=10):
    rows = Rows()
    rows.write(1, 2, {key_of(number): b"old" for number in range(count)})
    return rows


def prewrite_range(rows, start_ts, start=b"k", end=b"l"):
    assert not rows.prewrite(start_ts, {PRIMARY: b"p"}).errors
    assert not rows.lock_range(start_ts, start, end, DELETE, PRIMARY)


def delete_range(rows, start_ts, commit_ts, start=b"k", end=b"l"):
    prewrite_range(rows, start_ts, start, end)
    assert rows.commit(start_ts, commit_ts, PRIMARY).error is None


def stored(rows):
    return {cf: found for cf in DATA_CFS if (found := len(list(rows.scan(cf, b"", None))))}


class Counting(Rows):
    read_rows = 0

    def scan(self, *arguments, **options):
        found = list(super().scan(*arguments, **options))
        self.read_rows += len(found)
        return iter(found)


def test_nothing_reads_or_writes_the_deleted_keys():
    rows = Counting()
    rows.write(1, 2, {key_of(number): b"old" for number in range(5_000)})
    delete_range(rows, 10, 11)
    rows.write(12, 13, {key_of(2_500): b"new"})
    assert rows.read_rows == 0
    assert stored(rows) == {"txn-latest": 5_001, "txn-history": 2}
    rows.read_rows = 0
    assert rows.scan_pairs(b"k", b"l", 10, 20) == [(key_of(2_500), b"new")]
    assert rows.scan_pairs(b"k", b"l", 10, 20, reverse=True) == [(key_of(2_500), b"new")]
    assert rows.read(CountKeys(b"k", b"l", 20)).tally.keys == 1
    assert rows.read_rows < 50
    assert rows.walk(CollectGarbage(20)) <= 5
    assert rows.read_rows < 6 * ROWS_MAX  # one step's worth around the written key
    assert (stored(rows), rows.range_records) == ({"txn-latest": 2}, None)


def test_readers_meet_a_lock_on_each_value_and_writers_on_any_key():
    rows = filled(3)
    prewrite_range(rows, 10)
    assert [pair[1] for pair in rows.scan_pairs(b"k", b"l", ts=9)] == [b"old"] * 3
    met = rows.scan_pairs(b"k", b"l", ts=20)
    assert [(key, error.lock.key, error.lock.primary) for key, error in met] == [
        (key_of(number), key_of(number), PRIMARY) for number in range(3)
    ]
    assert isinstance(rows.value(key_of(1)), Locked)
    assert isinstance(rows.value(key_of(1), isolation=Isolation.RC_CHECK_TS), WriteConflict)
    assert rows.value(key_of(1), 20, resolved_locks=frozenset([10])) == b"old"
    assert rows.value(key_of(1), 20, committed_locks=frozenset([10])) is None
    assert rows.value(b"k-absent", 20) is None
    assert isinstance(rows.prewrite(20, {b"k-absent": b"v"}).errors[0], Locked)
    assert isinstance(rows.lock(20, 20, b"k-absent").errors[0], Locked)
    assert [lock.key for lock in rows.read(ScanLock(20)).locks] == [b"k", PRIMARY]


@pytest.mark.parametrize(("commit_ts", "left"), [(11, 0), (0, 10)])
@pytest.mark.parametrize("keys", [[], [key_of(4)], [b"k-absent"]])
def test_whoever_resolves_one_key_ends_the_whole_range(commit_ts, left, keys):
    rows = filled()
    assert not rows.lock_range(10, b"k", b"l", DELETE, PRIMARY)
    for _ in range(2):
        if keys:
            assert rows.run(ResolveLock({10: commit_ts}, keys)).error is None
        else:
            rows.walk(ResolveLock({10: commit_ts}))
        assert len(rows.scan_pairs(b"k", b"l", ts=20)) == left
        assert not rows.read(ScanLock(MAX_TS)).locks


def test_a_primary_that_was_rolled_back_commits_no_range():
    rows = filled()
    assert not rows.prewrite(10, {key_of(3): None}).errors
    assert not rows.lock_range(10, b"k", b"l", DELETE, key_of(3))
    rows.run(CheckTxnStatus(key_of(3), 10, 0, MAX_TS))
    assert isinstance(rows.commit(10, 11, key_of(3)).error, LockNotFound)
    assert rows.range_records.deleting
    assert not rows.range_records.tombstones


def test_a_wrong_rollback_by_another_client_is_doubted_or_leaves_the_range_alone():
    rows = filled()
    assert not rows.lock(10, 10, b"stale", key_of(1), primary=b"given up").errors
    assert not rows.lock_range(10, b"k", b"l", DELETE, PRIMARY)
    for command in (ResolveLock({10: 0}, [key_of(1)]), BatchRollback([key_of(2)], 10)):
        assert doubted_locks(command, with_ranges(rows, rows.range_records), lambda _key: None)
    rows.run(ResolveLock({10: 0}, [b"stale"]))
    assert rows.range_records.deleting


def test_it_waits_for_locks_in_its_range_and_places_nothing():
    rows = filled()
    assert not rows.prewrite(5, {key_of(5): b"v"}).errors
    assert rows.lock_range(10, b"k", b"l", DELETE, PRIMARY)[0].lock.key == key_of(5)
    assert rows.range_records is None


def test_writers_that_began_before_it_conflict_also_on_absent_keys():
    rows = filled()
    delete_range(rows, 10, 20)
    for key in (key_of(1), b"k-absent"):
        error = rows.prewrite(15, {key: b"v"}, try_one_pc=True).errors[0]
        assert (type(error), error.conflict_commit_ts) == (WriteConflict, 20)
        assert isinstance(rows.lock(15, 15, key).errors[0], WriteConflict)
    result = rows.lock(15, 15, key_of(1), force_lock=True).results[0]
    assert (result.existence, result.locked_with_conflict_ts) == (False, 20)
    assert not rows.prewrite(21, {key_of(2): Mutation(Op.INSERT, key_of(2), b"v")}).errors


def test_a_late_duplicate_deletes_nothing_that_was_written_since():
    rows = filled()
    delete_range(rows, 10, 11)
    rows.write(12, 13, {key_of(1): b"new"})
    assert isinstance(rows.lock_range(10, b"k", b"l", DELETE, PRIMARY)[0], WriteConflict)
    assert rows.scan_pairs(b"k", b"l") == [(key_of(1), b"new")]


def test_a_range_delete_is_met_on_the_primary_of_another_one():
    rows = filled()
    assert not rows.lock_range(10, b"k", key_of(5) + b"\x00", DELETE, key_of(5))
    assert not rows.lock_range(11, key_of(5), b"l", DELETE, PRIMARY)
    assert rows.value(key_of(5), 20).lock.start_ts == 11
    assert rows.prewrite(10, {key_of(5): b"v"}).errors[0].lock.start_ts == 11


def test_a_walk_over_all_locks_finds_what_a_split_takes_from_a_range_lock():
    """Garbage collection would otherwise remove the commit record that decides the rest of the range."""
    left, right, middle = Rows(), Rows(), key_of(5)
    assert not left.lock_range(10, b"k", b"l", DELETE, PRIMARY)
    assert not left.prewrite(10, {b"k": b"v"}, PRIMARY).errors
    regions = [(SimpleNamespace(end_key=b""), left)]

    def call_with_retry(key, make, _deadline_ms):
        region, rows = regions[-1 if key >= middle else 0]
        yield from ()
        return rows.read(make(region))

    def finish(locks, _deadline_ms):
        if len(regions) == 1:
            left.range_records, right.range_records = (
                left.range_records.part(b"", encode_key(middle)),
                left.range_records.part(encode_key(middle), b""),
            )
            regions[:] = [(SimpleNamespace(end_key=middle), left), (SimpleNamespace(end_key=b""), right)]
        for lock in locks:
            (right if lock.key >= middle else left).walk(ResolveLock({10: 11}))

    list(walk_locks(SimpleNamespace(now_ms=int, call_with_retry=call_with_retry), 20, 1_000, finish))
    assert not left.range_records.deleting
    assert not right.range_records.deleting


def test_garbage_collection_keeps_a_later_range_delete_whole():
    rows = filled()
    delete_range(rows, 10, 11, key_of(2), key_of(5))
    prewrite_range(rows, 20)
    rows.walk(CollectGarbage(15))
    assert isinstance(rows.prewrite(21, {key_of(3): b"v"}).errors[0], Locked)


def test_trimming_a_log_piles_up_no_tombstones():
    rows = filled(100)
    for number in range(1, 100):
        delete_range(rows, 10 * number, 10 * number + 1, b"k", key_of(number))
    assert len(rows.range_records.tombstones.covering(interval_of(key_of(0), b"")[0])) == 1
    assert len(list(rows.range_records.fences)) == 1


def test_rows_of_a_restore_are_not_hidden():
    rows = filled()
    delete_range(rows, 10, 11)
    rows.range_records = without_deletes(rows.range_records, interval_of(key_of(2), key_of(4)))
    assert [key for key, _ in rows.scan_pairs(b"k", b"l")] == [key_of(2), key_of(3)]


class Model:
    """The versions of each key, oldest first, as (commit_ts, value, expires_ms)."""

    def __init__(self):
        self.versions = {}

    def value(self, key, ts):
        _, value, expires_ms = max((each for each in self.versions.get(key, ()) if each[0] <= ts), default=(0, None, 0))
        return None if 0 < expires_ms <= ts >> 18 else value

    def pairs(self, start, end, ts):
        keys = sorted(key for key in self.versions if start <= key and (not end or key < end))
        return [(key, value) for key in keys if (value := self.value(key, ts)) is not None]

    def commit(self, ts, mutations, ranges):
        doomed = {key: Mutation(Op.DELETE, key) for bounds in ranges for key, _ in self.pairs(*bounds, ts)}
        for key, mutation in (doomed | {key: each for key, each in mutations.items() if each.op != Op.LOCK}).items():
            value = mutation.value if mutation.op == Op.PUT else None
            self.versions.setdefault(key, []).append((ts, value, mutation.expires_ms))

    def events(self, after_ts):
        return sorted(
            (ts, key, value)
            for key, versions in self.versions.items()
            for ts, value, _ in versions
            if ts > after_ts and (value is not None or self.value(key, ts - 1) is not None)
        )


def events_of(rows, after_ts, ts):
    view, feed, found = with_ranges(rows, rows.range_records), Feed(b"", b"", behind(after_ts)), []
    after = feed.since
    while after != behind(ts):
        command = ReadCommits(ts, after=after)
        if feed.needs_filling(command):
            list(feed.fill(command, view, lambda *_: ()))
        answer = feed.read(command, view, 0)
        found += [(position[0], position[2], value) for position, value, _, expired, _ in answer.changes if not expired]
        after = answer.reached
    return found


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(5, range(25)))
def test_random_histories_look_like_deletes_of_each_key(seed, monkeypatch):
    monkeypatch.setattr(records_module, "WRITTEN_MAX", 3)
    rng, rows, model = random.Random(seed), Rows(), Model()
    keys = [key_of(number) for number in range(30)]

    def some_range():
        start, end = sorted(rng.sample(keys, 2))
        return rng.choice([start, start, b""]), rng.choice([end, end, b""])

    def check(ts):
        (start, end), limit, reverse = some_range(), rng.choice([1, 3, 100]), rng.random() < 0.5
        expected = model.pairs(start, end, ts)[:: -1 if reverse else 1][:limit]
        assert rows.scan_pairs(start, end, limit, ts, reverse=reverse) == expected
        assert rows.read(KvBatchGet(keys, ts)).pairs == model.pairs(b"", b"", ts)
        key = rng.choice(keys)
        answer = rows.read_get(key, ts)
        assert getattr(answer, "value", answer) == model.value(key, ts)

    for step in range(1, 120):
        rows.has_fragments = step > seed % 3 * 50  # before that it has the list of 0.4
        start_ts, commit_ts = (step << 18) + 1, (step << 18) + 5
        ranges = [some_range() for _ in range(rng.choice([0, 0, 1, 2]))]
        mutations = {}
        for key in rng.sample(keys, rng.choice([1, 2, 8])):
            op = rng.choice([Op.PUT, Op.PUT, Op.DELETE, Op.LOCK if mutations else Op.PUT])
            expires_ms = rng.choice([0, 0, step + 3]) if op == Op.PUT else 0
            mutations[key] = Mutation(op, key, b"%d" % step * rng.choice([1, 300]), expires_ms=expires_ms)
        primary, *rest = mutations
        assert not rows.prewrite(start_ts, mutations).errors
        for start, end in ranges:
            assert not rows.lock_range(start_ts, start, end, DELETE, primary)
        if rng.random() < 0.2:
            rows.walk(ResolveLock({start_ts: 0}))
            continue
        model.commit(commit_ts, mutations, ranges)
        seen_through = rows.scan_pairs(ts=commit_ts, committed_locks=frozenset([start_ts]))
        assert seen_through == model.pairs(b"", b"", commit_ts)
        for key in (primary, *rest):
            assert rows.commit(start_ts, commit_ts, key).error is None
        check(commit_ts)
        check(rng.randint(rows.safe_point, commit_ts))
        if rng.random() < 0.1:
            assert events_of(rows, rows.safe_point, commit_ts) == model.events(rows.safe_point)
            rows.safe_point = rng.randint(rows.safe_point, commit_ts)
            rows.walk(CollectGarbage(rows.safe_point))
    rows.walk(CollectGarbage(200 << 18))
    live = model.pairs(b"", b"", 200 << 18)
    assert (rows.scan_pairs(ts=200 << 18), rows.range_records) == (live, None)
    long_values = sum(len(value) > 255 for _, value in live)
    assert sum(stored(rows).values()) == len(live) + long_values


@pytest.mark.parametrize(("ts", "found"), [(5, 1000), (MAX_TS, 100)], ids=["older snapshot", "after a refill"])
def test_scans_do_not_look_up_the_tombstones_for_each_row(ts, found, monkeypatch):
    rows = filled(1000)
    delete_range(rows, 10, 11)
    rows.write(20, 21, {key_of(number): b"new" for number in range(0, 1000, 10)})
    looked_up = []
    ranked = records_module.RangeTree._ranked
    monkeypatch.setattr(records_module.RangeTree, "_ranked", lambda *given: looked_up.append(1) or ranked(*given))
    assert len(rows.scan_pairs(b"k", b"l", 2000, ts)) == found
    assert len(looked_up) <= 3 * 100  # an older snapshot reads the history of the refilled keys


def test_a_scan_that_checks_for_newer_versions_meets_a_later_range_delete():
    rows = filled()
    delete_range(rows, 10, 11)
    answer = rows.read(KvScan(b"k", b"l", 1, 5, isolation=Isolation.RC_CHECK_TS))
    assert isinstance(answer.pairs[0][1], WriteConflict)
