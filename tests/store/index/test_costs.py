"""What a change costs garbage collection, expiry and watches does not depend on the rows beside it.

See docs/design/mvcc.md#index.
"""

import pytest

from flaredb.model.commands import PUT_EXPIRING, TxnRead, Write
from flaredb.txn import feed
from flaredb.txn.commits import ReadCommits, behind
from tests.store.harness import CONFIG
from tests.store.test_scans import counting
from tests.store.txn.rig import Rig, prewrite
from tests.store.txn.test_garbage import raise_safe_point
from tests.store.txn.test_ranges import delete_range

HOUR_MS = 3_600_000


def started():
    return Rig(CONFIG.changed(sweep_interval_ms=100))


def put(rig, keys, value=b"v", ttl_ms=0):
    command = prewrite(rig.take_ts(), *keys, value=value, try_one_pc=True)
    for mutation in command.command.mutations:
        mutation.expires_ms = ttl_ms and rig.now_ms + ttl_ms
    assert rig.do(command).one_pc_commit_ts


def fill(rig, rows, prefix=b"row", **options):
    for first in range(0, rows, 200):
        put(rig, [b"%b%06d" % (prefix, number) for number in range(first, first + 200)], **options)
    next_period(rig)


def next_period(rig):
    for _ in range(21):
        rig.round(50)


def collect(rig):
    raise_safe_point(rig, safe_point := rig.take_ts())
    garbage = rig.leader.store.upkeep.garbage
    rig.run_until(lambda: garbage.progress == (safe_point, 0, None))
    rig.run_for(20)


def events(rig, after_ts, start=b"", end=b"", where=None, **options):
    """The keys of all changes since a timestamp."""
    ts, after, found, where = rig.take_ts(), behind(after_ts), [], where or rig.region
    while after != behind(ts):
        command = TxnRead(ReadCommits(ts, start, end, after=after, **options))
        answer = rig.call(rig.await_leader(where.id), where, command)
        assert not answer.lost
        after = answer.reached
        found += [change[0][2] for change in answer.changes]
    return found


def rows_read(rig, work):
    with counting(rig) as (rows, _, _):
        work()
    return rows.total()


@pytest.fixture(autouse=True)
def small_feeds(monkeypatch):
    for name, size in {"NARROW_ROWS": 50, "PAGE_ROWS": 50, "FILL_ENTRIES": 100, "ENTRIES_MAX": 256}.items():
        monkeypatch.setattr(feed, name, size)


@pytest.mark.thorough
@pytest.mark.parametrize("options", [{"value": bytes(300)}, {"ttl_ms": HOUR_MS}], ids=["long values", "ttls"])
def test_garbage_collection_reads_what_has_changed(options):
    def cost(rows):
        rig = started()
        fill(rig, rows, **options)
        collect(rig)
        put(rig, [b"row000000", b"row000199"], **options)
        read = rows_read(rig, lambda: collect(rig))
        rig.run_until(lambda: all(len(rig.rows(store, "txn-history")) == rows for store in (1, 2, 3)))
        return read

    assert cost(2_000) <= cost(200) + 2 < 30


@pytest.mark.thorough
def test_raw_expiry_reads_what_has_expired():
    def cost(rows):
        rig = started()
        rig.do(Write([(PUT_EXPIRING, 0, b"%06d" % number, b"v", HOUR_MS) for number in range(rows)], rows))
        rig.do(Write([(PUT_EXPIRING, 0, b"z", b"v", 100)], 1))
        return rows_read(rig, lambda: rig.run_until(lambda: rig.leader.engine.get("default", b"z") is None))

    assert cost(2_000) == cost(200) < 20


@pytest.mark.thorough
@pytest.mark.parametrize("ttl_ms", [0, HOUR_MS])
def test_a_watch_begins_without_reading_its_range(ttl_ms):
    def cost(rows):
        rig = started()
        fill(rig, rows, ttl_ms=ttl_ms)
        ts = rig.take_ts()
        put(rig, [b"row000007"])
        return rows_read(rig, lambda: events(rig, ts) == [b"row000007"] or pytest.fail("wrong events"))

    assert cost(2_000) == cost(200) < 60


def test_a_narrow_watch_does_not_read_the_changes_of_others():
    def cost(rows):
        rig = started()
        ts = rig.take_ts()
        fill(rig, rows)
        return rows_read(rig, lambda: events(rig, ts, b"row000007", b"row000008"))

    assert cost(2_000) == cost(200) < 10


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["many transactions", "one transaction", "one key", "a range delete"])
def test_a_backlog_is_read_a_few_times_at_most(kind):
    def cost(rows):
        rig = started()
        ts = rig.take_ts()
        if kind == "one transaction":
            rig.put(*(b"%06d" % number for number in range(rows)))
        elif kind == "a range delete":
            fill(rig, rows, b"k")
            ts = rig.take_ts()
            delete_range(rig)
        elif kind == "one key":
            for _ in range(rows := rows // 4):
                put(rig, [b"key"])
                rig.round(20)
        else:
            for number in range(rows // 200):
                fill(rig, 200, b"%03d" % -number)
        read = rows_read(rig, lambda: len(events(rig, ts)) == rows or pytest.fail("wrong events"))
        return read / rows

    assert cost(3_000) <= 1.5 * cost(600) <= 6


def test_a_range_delete_costs_a_watch_its_own_range_and_the_backup_nothing():
    def cost(rows, **options):
        rig = started()
        fill(rig, rows)
        put(rig, [b"k1", b"k2"])
        ts = rig.take_ts()
        assert events(rig, ts, **options) == []
        ts = rig.take_ts()
        delete_range(rig)
        wanted = [] if options else [b"k1", b"k2"]
        return rows_read(rig, lambda: events(rig, ts, **options) == wanted or pytest.fail("wrong events"))

    assert cost(2_000) == cost(200) < 10
    assert cost(200, with_ranges=True) == 0


def test_one_change_writes_the_same_beside_any_backlog():
    def cost(rows):
        rig = started()
        fill(rig, rows)
        with counting(rig) as (_, _, written_bytes):
            put(rig, [b"key"])
            rig.run_for(20)
        return written_bytes.total()

    assert cost(2_000) <= cost(200) + 30
