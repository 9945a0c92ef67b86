"""Every replica knows the size of its rows, whatever has happened to its region, and reads few of them for that."""

from random import Random

import pytest

from flaredb.engine.base import CF_RAFT, BadBlock
from flaredb.engine.memory import MemoryEngine
from flaredb.model.commands import DELETE, DELETE_RANGE, PUT, PUT_EXPIRING, Write
from flaredb.model.keys import SAMPLES_END, SAMPLES_PREFIX, apply_state_key, sample_key
from flaredb.model.orders import MergeInto, SplitOrder, SplitPolicy, TransferLeader
from flaredb.sim.checks.samples import sample_errors
from flaredb.store.replicas import byte_sample, resampling
from flaredb.wire.records import dump_record, load_record
from tests.store.move_rig import LEARNER, NEW, R1, cluster, follower_of
from tests.store.writes.test_full_disks import fill as fill_disks

ROWS = 900


def key(number):
    return b"%05d" % number


@pytest.fixture(autouse=True)
def counts(monkeypatch):
    """The slices that were read. The engine's estimate is useless, as it may be for compressed rows."""
    slices, read = [], resampling.read_rows
    monkeypatch.setattr(MemoryEngine, "approximate_size_bytes", lambda *_: 1)
    monkeypatch.setattr(resampling, "read_rows", lambda *given: slices.append(given[1:3]) or read(*given))
    return slices


def write(made, operations):
    return made.call(made.await_leader(1), made.newest(1), Write(operations, 1_000))


def filled(**config):
    """The last third of the rows has nearly all of the bytes."""
    made = cluster(**{"stores": 3, "sweep_interval_ms": 500, **config})
    write(made, [(PUT, 0, key(number), bytes(2_000 if number >= 600 else 10)) for number in range(ROWS)])
    made.run_until(lambda: is_true(made))
    return made


def is_true(made):
    for node in made.live():
        for peer in node.store.peers.values():
            rows = list(node.engine.scan("default", peer.region.start_key, peer.region.end_key or None))
            if (peer.stats.size_bytes, peer.stats.keys) != (sum(len(k) + len(v) for k, v in rows), len(rows)):
                return False
    return is_complete(made)


def is_complete(made):
    if any(peer.stats.sample.cursor for node in made.live() for peer in node.store.peers.values()):
        return False
    assert not [error for node in made.live() for error in sample_errors(node.store)]
    return True


def await_regions(made, count):
    made.run_until(lambda: all(len(node.store.peers) == count for node in made.live()))


def restart_all(made):
    for node in made.live():
        made.crash(node.id, "all")
        made.restart(node.id)


def stays_true_through_a_restart(made, counts):
    assert is_true(made)
    counts.clear()
    restart_all(made)
    assert is_true(made)
    made.run_for(1_200)
    assert not counts


def test_neither_a_restart_nor_a_new_leader_reads_a_region(counts):
    made = filled()
    made.order(1, TransferLeader((follower_of(made, 1),)))
    made.run_for(1_200)
    assert not counts
    stays_true_through_a_restart(made, counts)


@pytest.mark.parametrize("keys", [[], [b"z"], [key(600)], [key(number) for number in range(40, ROWS, 140)]])
def test_a_split_reads_no_rows_and_pd_is_told(keys, counts):
    made = filled()
    made.split(made.newest(1), *keys) if keys else made.order(1, SplitOrder(SplitPolicy.SCAN))
    await_regions(made, max(len(keys), 1) + 1)
    assert is_true(made)
    made.run_for(1_200)
    assert not counts
    told = {each.heartbeat.region.id: each.heartbeat for each in made.await_leader(1).reports}
    assert told[R1].approximate_size_bytes == max(made.nodes[1].store.peers[R1].stats.size_bytes, 1)
    stays_true_through_a_restart(made, counts)


def test_splits_that_a_follower_applies_together():
    made = filled()
    away = follower_of(made, 1).store_id
    made.crash(away)
    for at in (5, 300, 890):
        made.split(made.newest(1), key(at))
        write(made, [(PUT, 0, key(at), b"resized")])
    made.restart(away)
    await_regions(made, 4)
    made.run_until(lambda: is_true(made))


@pytest.mark.thorough
@pytest.mark.parametrize("at", [5, 600])
def test_a_merge_adds_sizes(at, counts):
    made = filled()
    left, right = made.split(made.newest(1), key(at))
    made.order(left.id, MergeInto(right))
    made.run_until(lambda: made.newest(1).start_key == b"")
    await_regions(made, 1)
    stays_true_through_a_restart(made, counts)


def test_a_snapshot_brings_its_size(counts):
    made = filled(stores=4)
    made.change(1, (LEARNER, NEW))
    made.await_caught_up(1, NEW)
    stays_true_through_a_restart(made, counts)


def run_earlier_release(made, fields=5):
    """It deletes and resizes rows, leaves their sample as it is, and drops the last fields of the apply state."""
    for node in made.live():
        batch, state = node.engine.batch(), load_record(node.engine.get(CF_RAFT, apply_state_key(R1)), list)
        batch.put(CF_RAFT, apply_state_key(R1), dump_record(state[:fields]))
        batch.delete_range("default", key(800), None)
        batch.put("default", key(799), b"")
        node.engine.write(batch)
    restart_all(made)


@pytest.mark.thorough
@pytest.mark.parametrize(("hibernates", "fields"), [(False, 3), (True, 5)])
def test_only_regions_that_an_earlier_release_has_changed_are_read_once(hibernates, fields, counts):
    made = filled(split_region_check_tick_interval_ms=10**6, sweep_interval_ms=4_000 if hibernates else 100)
    made.split(made.newest(1), key(100))
    await_regions(made, 2)
    run_earlier_release(made, fields)
    assert fields < 5 or made.nodes[1].store.peers[R1].stats.keys == 800, "its size holds meanwhile"
    made.run_until(lambda: is_true(made))
    assert min(start for _, start in counts) == key(100)
    assert hibernates == (not any(node.store.awake for node in made.live()))
    stays_true_through_a_restart(made, counts)


def test_the_sample_of_a_replica_that_an_earlier_release_has_removed_is_deleted():
    made = filled(stores=4)
    batch = made.nodes[4].engine.batch()
    batch.put("meta", sample_key(0, b"gone"), bytes(4))
    made.nodes[4].engine.write(batch)
    restart_all(made)
    assert not list(made.nodes[4].engine.scan("meta", SAMPLES_PREFIX, SAMPLES_END))


def reading(monkeypatch):
    """All replicas are in the middle of their rows."""
    monkeypatch.setattr(resampling, "SLICE_ROWS", 2)
    made = filled(sweep_interval_ms=3_000, split_region_check_tick_interval_ms=3_000)
    run_earlier_release(made)
    made.run_until(lambda: all(node.store.peers[R1].stats.sample.cursor > (0, key(20)) for node in made.live()))
    return made


@pytest.mark.thorough
@pytest.mark.parametrize("event", ["write", "range delete", "split", "merge", "order", "restart"])
def test_what_happens_while_a_region_is_read_is_not_lost(event, monkeypatch, counts):
    made = reading(monkeypatch)
    if event == "write":
        stats = made.await_leader(1).store.peers[R1].stats
        before = stats.size_bytes
        write(made, [(PUT, 0, each, bytes(2_000)) for each in (b"!", key(700), b"z")])
        assert stats.size_bytes == before + 2 * 2_001
    elif event == "range delete":
        write(made, [(DELETE_RANGE, 0, key(10), key(700))])
    elif event == "order":
        made.order(1, SplitOrder(SplitPolicy.SCAN))
        await_regions(made, 2)
        assert key(650) < made.newest(1).start_key < key(750)
    elif event == "restart":
        restart_all(made)
    else:
        left, right = made.split(made.newest(1), key(10 if event == "split" else 790))
        if event == "merge":
            made.order(left.id, MergeInto(right))
            made.run_until(lambda: made.newest(1).start_key == b"")
    made.run_until(lambda: is_complete(made))
    assert is_true(made)
    assert counts.count(("default", b"")) == 3, "no replica has begun again"


def test_a_reading_that_meets_damage_stops_no_store_and_pauses(monkeypatch):
    made, tries = filled(), []

    def damaged(*given):
        tries.append(given)
        raise BadBlock("a block is damaged")

    monkeypatch.setattr(resampling, "read_rows", damaged)
    run_earlier_release(made)
    made.run_for(2_500)
    assert len(tries) == len(made.live()) == 3


def test_a_damaged_sample_is_reported_and_made_anew(monkeypatch, counts):
    made, scan = filled(), MemoryEngine.scan

    def damaged(self, cf, start, *rest, **options):
        if cf == "meta" and start.startswith(SAMPLES_PREFIX):
            raise BadBlock("a block is damaged")
        return scan(self, cf, start, *rest, **options)

    with monkeypatch.context() as patch:
        patch.setattr(MemoryEngine, "scan", damaged)
        patch.setattr(resampling, "report_damage", lambda _store, reason: counts.append(reason))
        restart_all(made)
    assert counts == ["a block is damaged"] * 3
    restart_all(made)
    made.run_until(lambda: is_true(made))


def test_a_full_disk_gets_no_sample(counts):
    made = cluster(stores=3, sweep_interval_ms=500)
    write(made, [(PUT, 0, key(1), b"v")])
    run_earlier_release(made)
    fill_disks(made, *made.live())
    made.run_for(1_200)
    assert all(node.store.space.is_full for node in made.live())
    assert not counts


@pytest.mark.thorough
@pytest.mark.parametrize("left", [3, 800])
def test_a_region_is_read_again_only_if_little_of_it_is_left(left, monkeypatch, counts):
    monkeypatch.setattr(byte_sample, "ENOUGH_ROWS", 32)
    made = cluster(stores=3, sweep_interval_ms=500)
    write(made, [(PUT, 0, key(number), bytes(100)) for number in range(ROWS)])
    write(made, [(DELETE_RANGE, 0, key(left), b"")])
    made.run_for(1_200)
    assert is_complete(made)
    assert bool(counts) == is_true(made) == (left == 3)


@pytest.mark.thorough
def test_a_thinned_sample_follows_every_kind_of_write(monkeypatch):
    monkeypatch.setattr(byte_sample, "ENOUGH_ROWS", 8)
    made, rng = cluster(stores=3, sweep_interval_ms=100), Random(1)
    for _ in range(20):
        keys = [key(rng.randrange(300)) for _ in range(60)]
        operations = [(PUT, 0, each, bytes(rng.choice((1, 300, 9_000)))) for each in keys[:30]]
        operations += [(PUT_EXPIRING, 0, each, bytes(2_000), 100) for each in keys[30:50]]
        operations += [(DELETE, 0, each) for each in keys[50:]] + [(DELETE_RANGE, 0, keys[0][:-1], keys[0])]
        write(made, rng.sample(operations, len(operations)))
        made.run_for(30)
        assert is_complete(made)
    restart_all(made)
    assert is_complete(made)
