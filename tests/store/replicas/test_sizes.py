"""Every replica knows the size of its rows, whatever has happened to its region, and reads few of them for that."""

from random import Random
from types import SimpleNamespace

import pytest

from flaredb.engine.base import CF_RAFT, BadBlock
from flaredb.engine.memory import MemoryEngine
from flaredb.model.commands import DELETE, DELETE_RANGE, PUT, Write
from flaredb.model.keys import apply_state_key
from flaredb.model.orders import MergeInto, SplitOrder, SplitPolicy, TransferLeader
from flaredb.raft import MessageType
from flaredb.store.ranges import split, split_check
from flaredb.store.replicas.stats import RegionStats
from flaredb.store.writes.rows import RowWriter
from flaredb.wire.records import dump_record, load_record
from tests.store.harness import region
from tests.store.move_rig import LEARNER, NEW, R1, cluster, follower_of

ROWS = 900


def key(number):
    return b"%05d" % number


@pytest.fixture(autouse=True)
def counts(monkeypatch):
    """Why regions were read. The engine's estimate is useless, as it may be for compressed rows."""
    reasons, begin = [], split_check.SplitCheck.__init__
    monkeypatch.setattr(MemoryEngine, "approximate_size_bytes", lambda *_: 1)
    monkeypatch.setattr(
        split_check.SplitCheck, "__init__", lambda *arguments: (begin(*arguments), reasons.append(arguments[-1]))[0]
    )
    return reasons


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


@pytest.mark.thorough
@pytest.mark.parametrize("keys", [[b"z"], [key(5)], [key(5), key(ROWS - 5), b"z"]])
def test_a_split_near_the_edges_needs_no_count(keys, counts):
    made = filled()
    made.split(made.newest(1), *keys)
    await_regions(made, len(keys) + 1)
    stays_true_through_a_restart(made, counts)


@pytest.mark.thorough
@pytest.mark.parametrize("keys", [[key(600)], [key(number) for number in range(40, ROWS, 40)]], ids=["two", "many"])
def test_other_pieces_are_counted_and_pd_is_told(keys):
    made = filled()
    made.split(made.newest(1), *keys)
    await_regions(made, len(keys) + 1)
    made.run_until(lambda: is_true(made))
    told = {each.heartbeat.region.id: each.heartbeat for each in made.await_leader(1).reports}
    assert told[R1].approximate_size_bytes == made.nodes[1].store.peers[R1].stats.size_bytes


@pytest.mark.thorough
@pytest.mark.parametrize("is_lost", [False, True])
def test_followers_take_the_sizes_of_a_split_check_or_count_themselves(is_lost, counts):
    made = filled()
    made.drop = lambda envelope: is_lost and envelope.message.msg_type is MessageType.MsgReadIndexResp
    made.order(1, SplitOrder(SplitPolicy.SCAN))
    await_regions(made, 2)
    made.run_until(lambda: is_true(made))
    assert counts == ["order"] + ["count"] * 4 * is_lost
    stays_true_through_a_restart(made, counts)


def test_a_crash_in_the_middle_of_a_split_leaves_no_wrong_size(monkeypatch):
    made = filled()
    monkeypatch.setattr(split, "save_sizes", lambda *_: None)
    made.split(made.newest(1), key(700))
    await_regions(made, 2)
    restart_all(made)
    made.run_until(lambda: is_true(made))


def test_splits_that_a_follower_applies_together():
    made = filled()
    away = follower_of(made, 1).store_id
    made.crash(away)
    for at in (5, 300, 890):
        made.split(made.newest(1), key(at))
    made.restart(away)
    await_regions(made, 4)
    made.run_until(lambda: is_true(made))


@pytest.mark.thorough
@pytest.mark.parametrize("at", [5, 600])
def test_a_merge_adds_sizes_and_doubts(at, counts):
    made = filled()
    left, right = made.split(made.newest(1), key(at))
    made.order(left.id, MergeInto(right))
    made.run_until(lambda: made.newest(1).start_key == b"")
    await_regions(made, 1)
    made.run_until(lambda: is_true(made) and not any(node.store.peers[R1].stats.unknowns for node in made.live()))
    stays_true_through_a_restart(made, counts)


def test_a_snapshot_brings_its_size(counts):
    made = filled(stores=4)
    made.change(1, (LEARNER, NEW))
    made.await_caught_up(1, NEW)
    stays_true_through_a_restart(made, counts)


@pytest.mark.thorough
@pytest.mark.parametrize("hibernates", [False, True])
def test_regions_of_an_earlier_release_are_counted_once(hibernates, counts, monkeypatch):
    made = filled(split_region_check_tick_interval_ms=10**6, sweep_interval_ms=4_000 if hibernates else 100)
    for node in made.live():
        batch, state = node.engine.batch(), load_record(node.engine.get(CF_RAFT, apply_state_key(R1)), list)
        batch.put(CF_RAFT, apply_state_key(R1), dump_record(state[:3]))
        node.engine.write(batch)
    restart_all(made)
    assert not is_true(made)
    made.run_until(lambda: is_true(made))
    assert hibernates == (not any(node.store.awake for node in made.live()))
    stays_true_through_a_restart(made, counts)


def counting(monkeypatch):
    """All replicas are in the middle of a count."""
    monkeypatch.setattr(split_check, "SLICE_ROWS_MAX", 4)
    made = filled()
    write(made, [(DELETE_RANGE, 0, key(800), b"")])
    made.run_until(lambda: all(node.store.split_checks.is_counting() for node in made.live()))
    made.run_for(20)
    return made


@pytest.mark.thorough
@pytest.mark.parametrize("event", ["write", "range delete", "split", "order", "restart"])
def test_what_happens_during_a_count_is_not_lost(event, monkeypatch):
    made = counting(monkeypatch)
    if event == "write":
        write(made, [(PUT, 0, b"z", bytes(5_000))])
    elif event == "range delete":
        write(made, [(DELETE_RANGE, 0, key(700), b"")])
    elif event == "split":
        made.split(made.newest(1), b"z")
    elif event == "order":
        made.order(1, SplitOrder(SplitPolicy.SCAN))
        await_regions(made, 2)
    else:
        restart_all(made)
    made.run_until(lambda: is_true(made))


@pytest.mark.parametrize("place", [b"", b"z"], ids=["behind the cursor", "ahead"])
def test_a_check_that_renews_its_snapshot_counts_new_rows_once(place, monkeypatch):
    monkeypatch.setattr(split_check, "SLICE_ROWS_MAX", 4)
    made = filled()
    checks = made.await_leader(1).store.split_checks
    checks.start(made.newest(1))
    made.run_for(20)
    write(made, [(PUT, 0, place + b"!", bytes(300_000))])
    assert checks.checks
    checks.release()
    made.run_until(lambda: not checks.checks)
    assert is_true(made)


def test_a_count_that_meets_damage_stops_no_store(monkeypatch, counts):
    made = counting(monkeypatch)

    def damaged(*_arguments):
        raise BadBlock("a block is damaged")

    monkeypatch.setattr(split_check.SplitCheck, "read_slice", damaged)
    made.run_for(2_500)
    assert counts == ["count"] * 3


@pytest.mark.thorough
@pytest.mark.parametrize("large_bytes", [100, 5_000, 100_000])
def test_samples_follow_mixed_rows_or_ask_for_a_count(large_bytes):
    """A few large values are overwritten, in a fixed pattern, among many small ones that come and go."""
    engine, rng, recounts = MemoryEngine(), Random(large_bytes), 0
    target, sizes = SimpleNamespace(region=region(1), stats=RegionStats()), {}
    for turn in range(600):
        operations = [(PUT, 0, key(rng.randrange(20_000)), bytes(200)) for _ in range(50)]
        operations += [(DELETE, 0, key(rng.randrange(20_000))) for _ in range(10)]
        operations.append((PUT, 0, b"large%d" % (turn % 20), bytes(large_bytes)))
        batch = engine.batch()
        RowWriter(engine, batch).apply(target, operations, 0)
        engine.write(batch)
        sizes.update((each[2], len(each[2]) + len(each[3]) if each[0] == PUT else 0) for each in operations)
        if turn % 100 == 99:
            size_bytes = sum(sizes.values())
            assert abs(target.stats.size_bytes - size_bytes) <= size_bytes / 4
            if target.stats.wants_count():
                target.stats.counted(size_bytes, sum(map(bool, sizes.values())), target.stats.mark())
                recounts += 1
    assert recounts <= 3
