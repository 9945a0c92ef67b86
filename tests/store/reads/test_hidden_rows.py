"""Scans learn where range tombstones hide most rows, and still find what gets find (docs/design/txn.md#ranges)."""

from random import Random

import pytest

from flaredb.model.commands import PUT, TXN_LATEST, TxnRead, Write
from flaredb.store.reads import executor, skipping, sparse_ranges
from flaredb.store.state import Clients
from flaredb.txn import range_records, reads, rows
from flaredb.txn.commands import KvBatchGet, KvScan, RangeMode, ResolveLock
from tests.marks import nightly_after
from tests.store.harness import CONFIG
from tests.store.hibernation.test_hibernation import SLEEPY_MS, asleep
from tests.store.ranges.test_merge import merge
from tests.store.txn.rig import write
from tests.store.txn.test_garbage import raise_safe_point
from tests.store.txn.test_ranges import delete_range, filled, lock_range


def scan(rig, ts=0, limit=10_000, reverse=False):
    return [key for key, _ in rig.do(TxnRead(KvScan(b"k", b"l", limit, ts or rig.take_ts(), reverse))).pairs]


def put_random(rig, rng, count):
    keys = sorted(b"k" + rng.randbytes(4).hex().encode() for _ in range(count))
    for at in range(0, count, 500):
        rig.put(*keys[at : at + 500])
    return keys


@pytest.mark.thorough
@pytest.mark.parametrize("old", [600, 3_000])
def test_a_refilled_table_is_scanned_without_its_former_rows(old, monkeypatch):
    monkeypatch.setattr(sparse_ranges, "LIVE_MAX", 128)
    monkeypatch.setattr(range_records, "WRITTEN_MAX", 1)
    rig, rng, read = filled(), Random(1), []
    put_random(rig, rng, old)
    delete_range(rig)
    rig.put(b"k", b"kz")
    keys = [b"k", *put_random(rig, rng, 100), b"kz"]
    assert scan(rig) == keys
    keys = sorted(keys + put_random(rig, rng, 100))  # more than one sparse range holds
    true = skipping.SkippingView.scan

    def counted(*arguments, **options):
        found = list(true(*arguments, **options))
        read.extend(found)
        return iter(found)

    monkeypatch.setattr(skipping.SkippingView, "scan", counted)
    assert scan(rig) == keys
    assert len(read) == len(keys)


def test_rows_that_a_restore_uncovers_are_not_skipped(monkeypatch):
    monkeypatch.setattr(range_records, "WRITTEN_MAX", 1)
    rig = filled()
    keys = sorted([b"k1", b"k2", b"k3", *put_random(rig, Random(1), 100)])
    delete_range(rig)
    rig.put(b"k", b"kz")
    assert scan(rig) == [b"k", b"kz"]
    row = rows.encode_version(rows.PUT, 2, 1, rig.take_ts(), b"restored")
    rig.do(Write([(PUT, TXN_LATEST, rows.encode_key(key), row) for key in (keys[0], keys[3])], 50))
    found = [key for key, _ in rig.do(TxnRead(KvBatchGet(keys, rig.take_ts()))).pairs]
    assert scan(rig) == [b"k", *found, b"kz"]


@pytest.mark.parametrize(("merges", "is_collected"), [(True, False), (True, True), (False, True)])
def test_a_scan_that_outlasts_its_replica_hides_no_rows_of_a_later_restore(merges, is_collected, monkeypatch):
    monkeypatch.setattr(range_records, "WRITTEN_MAX", 1)
    monkeypatch.setattr(executor, "SLICE_BYTES", 1)
    monkeypatch.setattr(reads, "CHUNK_ROWS", 16)
    rig, keys = filled(), [b"k%03d" % number for number in range(100)]
    restored_ts = rig.put(*keys)
    delete_range(rig)
    rig.put(b"k", b"kz")
    source = rig.split(rig.region, rows.encode_key(b"m"))[0] if merges else rig.region
    node, slow = rig.await_leader(source.id), Clients()
    assert node is rig.leader

    def stall(*arguments, keep=skipping.SkippingView.keep):
        slow.unsent_bytes = CONFIG.client_answers_bytes_max
        keep(*arguments)

    with monkeypatch.context() as stalling:
        stalling.setattr(skipping.SkippingView, "keep", stall)
        token = rig.send(node, source, TxnRead(KvScan(b"k", b"l", 1_000, rig.take_ts())), client=slow)
        rig.run_until(node.store.long_reads)
    if merges:
        merge(rig, source.id, 1)
    else:
        rig.run_until(lambda: node.id in asleep(rig), SLEEPY_MS)
    if is_collected:  # the restore then meets no tombstone
        raise_safe_point(rig, rig.take_ts())
        rig.run_until(lambda: node.store.peers[rig.region.id].range_records is None)
    row = rows.encode_version(rows.PUT, restored_ts, 1, restored_ts, b"restored")
    rig.do(Write([(PUT, TXN_LATEST, rows.encode_key(key), row) for key in keys], 5_000))
    assert token not in node.answers
    slow.unsent_bytes = 0
    assert [key for key, _ in rig.answered(token).pairs] == [b"k", b"kz"]
    assert len(rig.do(TxnRead(KvBatchGet(keys, rig.take_ts()))).pairs) == len(keys)
    assert set(keys) <= set(scan(rig))


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(1, range(6)))
def test_random_histories(seed, monkeypatch):
    for module, name, value in [
        (range_records, "WRITTEN_MAX", 3),
        (range_records, "SKIPPED_FENCES_MAX", 2),
        (sparse_ranges, "LIVE_MAX", 8),
        (sparse_ranges, "END_KEYS", 2),
        (sparse_ranges, "GONE_MAX", 30),
        (skipping, "GONE_MIN", 2),
        (reads, "CHUNK_ROWS_MIN", 4),
        (reads, "CHUNK_ROWS", 8),
    ]:
        monkeypatch.setattr(module, name, value)
    rig, rng, keys = filled(), Random(seed), [b"k%03d" % number for number in range(200)]
    live, states = {b"k1", b"k2", b"k3"}, []
    for _ in range(80):
        if rng.random() < 0.4:
            (start, end), ts = sorted(rng.sample(keys, 2)), rig.take_ts()
            assert not rig.do(lock_range(ts, start, end, RangeMode.DELETE, b"elsewhere")).errors
            assert rig.do(write(ResolveLock({ts: rig.take_ts()}))).error is None
            live = {key for key in live if not start <= key < end}
        else:
            live = live | set(new := rng.sample(keys, rng.choice([1, 3, 3, 30])))
            rig.put(*new)
        states.append((rig.take_ts(), sorted(live)))
        for ts, expected in (states[-1], rng.choice(states)):
            limit, reverse = rng.choice([3, 1_000]), rng.random() < 0.5
            assert scan(rig, ts, limit, reverse) == expected[:: -1 if reverse else 1][:limit]
    assert rig.leader.store.sparse_ranges.latest.ranges
