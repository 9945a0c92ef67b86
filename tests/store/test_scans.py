"""Background scans take little of each step and of a store's time, whatever the size of a region, and keep up."""

from collections import Counter
from contextlib import contextmanager

import pytest

from flaredb.engine.base import TooManyDeleted
from flaredb.engine.memory import MemoryEngine
from flaredb.model.commands import Get
from flaredb.store.expiry.rows import encode_expiry
from flaredb.store.messages import PurgeRange
from flaredb.store.replicas.byte_sample import ByteSample
from flaredb.store.scan_queue import Scan, ScanQueue
from flaredb.store.scans import PURGES_MAX, QUIET_MS
from flaredb.store.store import Store
from flaredb.txn.rows import PUT, encode_key, encode_version, version_key
from tests.store.harness import CONFIG, region
from tests.store.txn.rig import Rig, prewrite
from tests.store.txn.test_garbage import raise_safe_point

SIZES = (600, 6_000)
FAMILIES = {"garbage": "txn-history", "expiry": "expiry", "backfill": "txn-history"}


def key(number):
    return b"%06d" % number


class Scanned(Rig):
    """Rows for a job are put straight into the engines. A round takes a millisecond."""

    def __init__(self):
        super().__init__(CONFIG.changed(sweep_interval_ms=50))
        self.has_client, self.purges = False, []
        self.read()

    def give(self, job, rows, value=b"v"):
        for node in self.live():
            batch = node.engine.batch()
            for each in map(key, range(rows)):
                if job in ("garbage", "backfill"):
                    batch.put("txn-latest", encode_key(each), encode_version(PUT, 4, 3, 4, value))
                    batch.put("txn-history", version_key(encode_key(each), 2), encode_version(PUT, 2, 1, 2, value))
                else:
                    batch.put("default", each, value)
                if job == "expiry":
                    batch.put("expiry", each, encode_expiry(1))
                    node.store.index.note_expiry(each, 1, batch)
            if job == "backfill" and node is self.leader:
                node.store.index.add_missing([(b"", b"")], batch)
            node.engine.write(batch)
            sample = None if job == "sample" and node is self.leader else ByteSample()
            node.store.peers[1].stats.load(node.engine, self.region, None, sample)
        if job == "garbage":
            raise_safe_point(self, 5)

    def has_left(self, job):
        if job == "backfill":
            return bool(self.leader.store.index.missing)
        return any(list(node.engine.scan(FAMILIES[job], b"", None, limit=1)) for node in self.live())

    def run_jobs(self):
        """Run until the leader's scans have begun and ended. Returns the rounds in between."""
        upkeep = self.leader.store.upkeep
        self.run_until(lambda: upkeep.due_ms)
        began_ms = self.now_ms
        self.run_until(lambda: upkeep.due_ms is None)
        return self.now_ms - began_ms

    def round(self, advance_ms=1):
        if getattr(self, "has_client", False):
            self.ask(Get(0, b"k"))
        super().round(advance_ms)

    def _perform(self, node, effect):
        if isinstance(effect, PurgeRange):
            self.purges.append(effect)
        super()._perform(node, effect)


@contextmanager
def counting(rig):
    """The rows and bytes that are scanned, and the bytes that are written, by round and store."""
    rows, read_bytes, written_bytes, write = Counter(), Counter(), Counter(), MemoryEngine.write

    at, step = 0, Store.step

    def noted_step(store, *arguments):
        nonlocal at
        at = store.store_id
        return step(store, *arguments)

    def counted(scan):
        def counted_scan(self, cf, *bounds, **options):
            for row in scan(self, cf, *bounds, **options):
                rows[rig.now_ms, at] += 1
                read_bytes[rig.now_ms, at] += len(row[0]) + len(row[1])
                yield row

        return counted_scan

    def counted_write(self, batch):
        written_bytes[rig.now_ms, id(self)] += batch.size_bytes
        write(self, batch)

    with pytest.MonkeyPatch.context() as patch, rig.leader.engine.snapshot() as snapshot:
        for reader in (MemoryEngine, type(snapshot)):
            patch.setattr(reader, "scan", counted(reader.scan))
        patch.setattr(MemoryEngine, "write", counted_write)
        patch.setattr(Store, "step", noted_step)
        yield rows, read_bytes, written_bytes


@pytest.mark.thorough
@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("job", ["garbage", "expiry", "sample", "backfill"])
def test_beside_a_client_steps_are_small_on_all_replicas_and_most_scan_nothing(job, size):
    rig = Scanned()
    rig.give(job, size, bytes(100))
    rig.has_client = True
    with counting(rig) as (rows, read_bytes, written_bytes):
        rounds = rig.run_jobs()
        rig.run_until(lambda: job == "sample" or not rig.has_left(job))
    assert rows.total() >= size
    assert max(rows.values()) <= 1_100, "each slice is bounded"
    assert max(read_bytes.values()) <= 80 * 1024
    assert max(written_bytes.values(), default=0) <= 32 * 1024
    assert sum(count for (_, at), count in rows.items() if at == rig.leader.id) <= 1_100 + 60 * rounds


@pytest.mark.thorough
def test_jobs_share_the_budget():
    def rounds(*jobs):
        rig = Scanned()
        rig.has_client = True
        for job in jobs:
            rig.give(job, 2_000)
        return rig.run_jobs()

    assert rounds("garbage", "expiry") >= 0.8 * (rounds("garbage") + rounds("expiry"))


@pytest.mark.parametrize("why", ["no client", "PD waits"])
def test_resampling_reads_in_every_step_if_it_disturbs_nobody_or_is_urgent(why):
    rig = Scanned()
    rig.run_for(QUIET_MS)
    rig.give("sample", 10 * 512)
    if why == "PD waits":
        rig.has_client = True
        rig.leader.store.split_checks.start(rig.region, halve=True)
    assert rig.run_jobs() <= 11


@pytest.mark.thorough
def test_an_idle_leader_spares_its_followers_and_sleeps_between_slices():
    rig = Scanned()
    rig.run_for(QUIET_MS)
    rig.give("garbage", 3_000)
    store = rig.leader.store
    rig.run_until(lambda: store.upkeep.due_ms and not store.has_work())
    assert rig.now_ms < store.next_deadline_ms() <= store.upkeep.due_ms
    assert 3_000 / rig.run_jobs() <= 40


@pytest.mark.thorough
def test_a_follower_counts_the_deletions_that_it_applies_against_its_budget():
    def rounds(collects):
        rig = Scanned()
        rig.give("garbage", 4_000)
        if not collects:
            rig.leader.inbox.pop()
        follower, began_ms = next(node for node in rig.live() if node is not rig.leader), rig.now_ms
        sample = follower.store.peers[1].stats.sample
        sample.reopen()
        while sample.cursor is not None:
            rig.send(follower, rig.region, Get(0, b"k"))
            rig.round()
        return rig.now_ms - began_ms

    assert rounds(collects=True) > 1.2 * rounds(collects=False)


@pytest.mark.thorough
@pytest.mark.parametrize("writers", [1, 6])
def test_garbage_is_collected_faster_than_writers_make_it(writers):
    rig = Scanned()
    rig.give("garbage", 6_000)
    garbage, written = rig.leader.store.upkeep.garbage, 0
    rig.run_until(lambda: garbage.queue)
    while garbage.queue:
        parts = [map(key, range(200 * writer, 200 * writer + 200)) for writer in range(writers)]
        for token in [rig.ask(prewrite(rig.take_ts(), *keys, try_one_pc=True)) for keys in parts]:
            assert rig.answered(token).one_pc_commit_ts
        written += 200 * writers
        assert written < 6_000


@pytest.mark.parametrize("needed", [2, 1_000])
@pytest.mark.parametrize("job", ["garbage", "backfill"])
def test_a_scan_has_the_rows_ahead_purged_and_goes_on_unless_that_does_not_help(job, needed, monkeypatch):
    rig, scan = Scanned(), MemoryEngine.scan

    def haunted(self, cf, start, end, **options):
        if cf == FAMILIES[job] and start and options.get("deleted_max") and len(rig.purges) < needed:
            raise TooManyDeleted((start, False))
        return scan(self, cf, start, end, **options)

    rig.give(job, 600)
    monkeypatch.setattr(MemoryEngine, "scan", haunted)
    upkeep = rig.leader.store.upkeep
    rig.run_until(lambda: rig.purges and not any(each.queue for each in upkeep._region_jobs))
    assert len(rig.purges) == min(needed, PURGES_MAX)
    assert all(purge.cf == FAMILIES[job] and purge.place == (purge.start, False) for purge in rig.purges)
    if needed < PURGES_MAX:
        rig.run_until(lambda: not rig.has_left(job))


def test_a_scan_visits_its_ranges_as_far_as_the_region_has_them():
    scan = Scan([(b"a", b"b"), (b"c", b"f"), (b"m", b"p"), (b"x", b"")])
    assert scan.next_range(region(1, b"d")) == (b"d", b"f")
    scan.advance(b"e")
    assert scan.next_range(region(1)) == (b"e", b"f")
    scan.advance(None)
    assert scan.next_range(region(1, b"", b"n")) == (b"m", b"n")
    scan.advance(None)
    assert scan.next_range(region(1, b"", b"n")) is None


def test_urgent_scans_keep_their_order_and_overtake_those_that_have_not_begun():
    queue = ScanQueue((at, Scan()) for at in range(5))
    assert not queue.is_urgent()
    queue.prioritize([4])
    queue.prioritize([2, 4])
    assert list(queue) == [0, 4, 2, 1, 3]
    assert queue.is_urgent()
