"""Scans that skip deleted keys find what plain ones find, and read little however much was deleted."""

from random import Random

import pytest

from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_scan import Reader
from flaredb.model.commands import DATA_CFS, PUT, TxnRead
from flaredb.store.reads import skipping, sparse_ranges
from flaredb.store.reads.engine_view import DELETED_MAX, EngineView
from flaredb.store.reads.skipping import SkippingView
from flaredb.txn import reads
from flaredb.txn.commands import MAX_TS, CollectGarbage, Commit, KvScan, Mutation, Op, Prewrite
from flaredb.txn.decide import decide
from tests.marks import nightly_after
from tests.store.txn.rig import Rig, commit, write

MS = 1 << 18


class Table:
    """Transactional rows in RocksDB, written and scanned as a store does."""

    def __init__(self, engine):
        self.engine, self.sparse, self.ts = engine, sparse_ranges.SparseRanges(), MS

    def tick(self):
        self.ts += MS
        return self.ts

    def run(self, command):
        batch, rows = self.engine.batch(), {}
        for kind, cf, key, *value in decide(command, self.engine).operations:
            rows[cf, key] = value[0] if kind == PUT else None
            batch.put(DATA_CFS[cf], key, *value) if kind == PUT else batch.delete(DATA_CFS[cf], key)
        self.engine.write(batch)
        self.sparse.written(rows)

    def prewrite(self, op, keys, expires_ms=0):
        self.run(Prewrite([Mutation(op, key, b"v", expires_ms=expires_ms) for key in keys], keys[0], self.tick(), 9))
        return self.ts

    def write(self, op, keys, expires_ms=0):
        self.run(Commit(keys, self.prewrite(op, keys, expires_ms), self.tick()))

    def scan(self, command, between=lambda: None):
        """Reads the first chunk in the engine, and the others in a snapshot."""
        engine_view = EngineView(self.engine, DELETED_MAX)
        view = SkippingView(
            self.engine, engine_view, self.sparse, reads.judged_at(command), lambda: None, command.version
        )
        slices = reads.read_slices(command, view)
        try:
            while True:
                next(slices)
                view.keep(*reads.encoded_bounds(command.start_key, command.end_key, (b"", b"")))
                engine_view.keep()
                between()
        except StopIteration as end:
            return end.value
        finally:
            engine_view.close()


@pytest.fixture
def table(tmp_path):
    engine = open_rocks(tmp_path)
    yield Table(engine)
    engine.close()


@pytest.mark.thorough
@pytest.mark.parametrize("size_bytes", [sparse_ranges.SIZE_BYTES_MAX, 20_000])
@pytest.mark.parametrize("seed", nightly_after(1, range(3)))
def test_scans_find_the_same_whatever_happens_to_the_rows(table, monkeypatch, seed, size_bytes):
    monkeypatch.setattr(sparse_ranges, "SIZE_BYTES_MAX", size_bytes)
    for name, value in {"LIVE_MAX": 12, "END_KEYS": 2, "GONE_MAX": 30, "RANGES_MAX": 8}.items():
        monkeypatch.setattr(sparse_ranges, name, value)
    for name, value in {"LIVE_MAX": 12, "TRACES_MAX": 4, "GONE_MIN": 2}.items():
        monkeypatch.setattr(skipping, name, value)
    monkeypatch.setattr(reads, "CHUNK_ROWS_MIN", 4)
    monkeypatch.setattr(reads, "CHUNK_ROWS", 8)
    rng, locked, safe_point, remembered = Random(seed), [], 1, 0

    def change():
        nonlocal safe_point
        first, what = rng.randrange(100), rng.random()
        keys = [b"%03d" % n for n in range(first, first + rng.choice((1, 1, 5, 25)))]
        if what < 0.05:
            safe_point = max(safe_point, table.ts - 20 * MS)
            table.run(CollectGarbage(safe_point, keys))
        elif locked and what < 0.2:
            table.run(Commit(*locked.pop(0), table.tick()))
        elif what < 0.25:
            locked.append((keys, table.prewrite(rng.choice((Op.PUT, Op.DELETE)), keys)))
        else:
            op = rng.choice((Op.DELETE, Op.DELETE, Op.DELETE, Op.LOCK, Op.PUT, Op.PUT))
            table.write(op, keys, table.ts // MS + rng.randrange(30) if op == Op.PUT and rng.random() < 0.6 else 0)

    for _ in range(600):
        change()
        low, high = sorted(b"%03d" % rng.randrange(130) for _ in range(2))
        ts = max(safe_point, table.ts - rng.choice((0, 0, 3, 40)) * MS)
        command = KvScan(low, rng.choice((high, b"")), rng.choice((1, 5, 200)), ts, rng.random() < 0.5)
        if rng.random() < 0.4:
            command.version, command.present_ts = MAX_TS, ts
        expected = reads.read(command, table.engine)
        assert table.scan(command, lambda: rng.random() < 0.1 and change()) == expected
        remembered += bool(table.sparse.latest.ranges and table.sparse.locks.ranges)
    assert remembered > 300


@pytest.mark.thorough
@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("fate", ["deleted", "expired", "collected"])
def test_takes_from_worn_queues_pass_over_little(table, monkeypatch, reverse, fate):
    queues = (b"a/", b"b/", b"c/")

    def jobs(queue, numbers):
        return [queue + b"%05d" % (99_999 - n if reverse else n) for n in numbers]

    def take(queue, lag=0):
        command = KvScan(queue, queue[:1] + b"0", 1, table.ts - lag * MS, reverse)
        return [key for key, _ in table.scan(command).pairs]

    for queue in queues:
        done = jobs(queue, range(1_000))
        table.write(Op.PUT, done, table.ts // MS + 2 if fate == "expired" else 0)
        if fate != "expired":
            table.write(Op.DELETE, done)
        if fate == "collected":
            table.run(CollectGarbage(table.tick(), done))
    assert [take(queue) for queue in queues] == [[], [], []]

    scan, passed = Reader.scan, []

    def counted(self, cf, start, end, **how):
        rows = list(scan(self, cf, start, end, **how | {"deleted_max": 200}))
        passed.append(len(rows))
        return iter(rows)

    monkeypatch.setattr(Reader, "scan", counted)
    for number in range(1_000, 1_100):
        for queue in queues:
            job = jobs(queue, [number])
            table.write(Op.PUT, job)
            assert take(queue) == job
            table.write(Op.DELETE, job)
            assert (take(queue), take(queue, lag=1)) == ([], job)
    assert sum(passed) <= 600, "one old version for each lagging reader"


@pytest.mark.parametrize("count", [50, 200])
def test_a_scan_without_a_timestamp_passes_over_no_recent_delete(monkeypatch, count):
    """It judges expiry by an older time, but sees all deletes."""
    monkeypatch.setattr(sparse_ranges, "GONE_MAX", 100)
    rig = Rig()
    *done, last = (b"%03d" % n for n in range(count))
    rig.put(last)
    ts = rig.take_ts()
    rig.do(write(Prewrite([Mutation(Op.DELETE, key) for key in done], done[0], ts, 9)))
    rig.do(commit(ts, rig.take_ts(), *done))
    assert rig.do(TxnRead(KvScan(b"", b"", 1, rig.take_ts()))).pairs == [(last, b"v")]
    scan, passed = SkippingView.scan, []

    def counted(self, *arguments, **named):
        passed.extend(rows := list(scan(self, *arguments, **named)))
        return iter(rows)

    monkeypatch.setattr(SkippingView, "scan", counted)
    assert rig.do(TxnRead(KvScan(b"", b"", 1, MAX_TS))).pairs == [(last, b"v")]
    assert 0 < len(passed) < 5


def test_a_store_keeps_its_ranges_up_to_date():
    rig = Rig()
    keys = [b"%03d" % n for n in range(100)]

    def first():
        return [key for key, _ in rig.do(TxnRead(KvScan(b"", b"", 1, rig.take_ts()))).pairs]

    ts = rig.take_ts()
    rig.do(write(Prewrite([Mutation(Op.DELETE, key) for key in keys], keys[0], ts, 9)))
    rig.do(commit(ts, rig.take_ts(), *keys))
    assert first() == []
    assert rig.leader.store.sparse_ranges
    rig.put(b"050")
    assert first() == [b"050"]
