"""A sample of release 0.9 gives right sizes until it is replaced, and 0.9 takes none of today's for its own."""

from random import Random
from zlib import crc32

import pytest

from flaredb.engine.base import CF_META, CF_RAFT
from flaredb.engine.memory import MemoryEngine
from flaredb.model.commands import DELETE_RANGE, PUT
from flaredb.model.keys import SAMPLES_END, SAMPLES_PREFIX, apply_state_key, sample_key
from flaredb.model.orders import MergeInto, SplitOrder, SplitPolicy
from flaredb.sim.checks.samples import sample_errors
from flaredb.store.replicas import resampling
from flaredb.store.replicas.byte_sample import ROW_WEIGHT, ByteSample
from flaredb.wire.records import dump_record, load_record
from flaredb.wire.states import ApplyState
from tests.releases.sampled import with_crc
from tests.store.move_rig import LEARNER, NEW, R1, cluster
from tests.store.replicas.test_byte_sample import LIMITS
from tests.store.replicas.test_sizes import await_regions, is_complete, key, restart_all, write
from tests.store.replicas.test_sizes import counts as counts

STEP = 8 * ROW_WEIGHT
ROWS = 2_400


def taken_by_0_9(sizes, step):
    return {key: size for key, size in sizes.items() if crc32(key) % step < size + ROW_WEIGHT}


def inherited(sizes, step):
    sample = ByteSample.stored_in(ApplyState(0, 0, 0, crc_sample=(step, None)))
    sample.extend(0, taken_by_0_9(sizes, step))
    return sample


@pytest.mark.parametrize("seed", range(6))
def test_an_inherited_sample_stays_right_through_drawn_changes(seed):
    rng, batch = Random(seed), MemoryEngine().batch()
    sizes = {b"%d/%05d" % (seed, at): rng.choice((20, 60)) for at in range(8_000)}
    keys, sample = sorted(sizes), inherited(sizes, STEP)

    def rewrite():
        for each in rng.sample(sorted(sizes), len(sizes) // 2):
            sizes[each] = rng.choice((sizes[each], sizes[each], 40))
            sample.put(0, each, sizes[each], batch)

    def delete():
        at = rng.randrange(7_000)
        sample.delete_range(0, keys[at], keys[at + 999], batch)
        for each in keys[at : at + 999]:
            sizes.pop(each, None)

    def read(end=None):
        end = end or rng.choice(keys)
        rows = [(each, bytes(sizes[each] - len(each))) for each in sorted(sizes) if sample.cursor[1] <= each < end]
        sample.add_read(0, rows, batch)
        sample.advance(max(sample.cursor, (0, end)))

    def merge_a_coarser_one():
        sample.merge(ByteSample(2 * sample.step), batch)

    def split_and_merge():
        nonlocal sample
        left, sample = sample.split([rng.choice(keys)])
        sample.merge(left, batch)

    for change in rng.sample([rewrite, rewrite, delete, read, read, merge_a_coarser_one, split_and_merge], 7):
        change()
        assert sample.is_accurate(LIMITS)
        assert sample.size_bytes == pytest.approx(sum(sizes.values()), rel=0.15), change.__name__
    read(b"z")
    assert sample.row_sizes[0] == {each: size for each, size in sizes.items() if sample.takes(each, size)}


def stored_by_0_9(keys, step=STEP, cursor=None, **config):
    """The stores start on what 0.9 has left."""
    made = cluster(**{"stores": 3, "sweep_interval_ms": 3_000, "split_region_check_tick_interval_ms": 3_000, **config})
    write(made, [(PUT, 0, each, bytes(40)) for each in keys])
    made.run_for(200)
    sample = inherited({each: len(each) + 40 for each in keys}, step)
    for node in made.live():
        if state := node.engine.get(CF_RAFT, apply_state_key(R1)):
            batch = node.engine.batch()
            batch.delete_range(CF_META, SAMPLES_PREFIX, SAMPLES_END)
            sample.stage(batch)
            if cursor:
                batch.delete_range(CF_META, sample_key(*cursor), SAMPLES_END)
            fields = [*load_record(state, list)[:4], (sample.size_bytes, sample.keys, 0.0, 0), (step, cursor)]
            batch.put(CF_RAFT, apply_state_key(R1), dump_record(fields))
            node.engine.write(batch)
    restart_all(made)
    return made


def sizes_are_right(made):
    for node in made.live():
        assert not list(sample_errors(node.store))
        for peer in node.store.peers.values():
            rows = node.engine.scan("default", peer.region.start_key, peer.region.end_key or None)
            if peer.stats.size_bytes != pytest.approx(sum(len(k) + len(v) for k, v in rows), rel=0.25):
                return False
    return True


def cursors(made):
    return [peer.stats.sample.cursor for node in made.live() for peer in node.store.peers.values()]


@pytest.mark.thorough
@pytest.mark.parametrize("event", ["write", "range delete", "split", "order", "merge", "snapshot", "restart"])
def test_sizes_are_right_throughout_the_replacement(event, monkeypatch, counts):
    monkeypatch.setattr(resampling, "SLICE_ROWS", 4)
    made = stored_by_0_9([*map(key, range(ROWS))], stores=3 + (event == "snapshot"))
    assert sizes_are_right(made)
    made.run_until(lambda: min(cursors(made)) > (0, key(20)))
    if event == "write":
        write(made, [(PUT, 0, key(number), bytes(40)) for number in range(ROWS)])
    elif event == "range delete":
        write(made, [(DELETE_RANGE, 0, key(ROWS // 2), b"")])
    elif event == "order":
        made.order(1, SplitOrder(SplitPolicy.SCAN))
        await_regions(made, 2)
    elif event == "snapshot":
        made.change(1, (LEARNER, NEW))
        made.await_caught_up(1, NEW)
    elif event == "restart":
        restart_all(made)
    else:
        left, right = made.split(made.newest(1), key(ROWS // 4))
        await_regions(made, 2)
        if event == "merge":
            made.order(left.id, MergeInto(right))
            await_regions(made, 1)
    assert any(cursors(made)), "nothing has waited for the reading"
    while any(cursors(made)):
        assert sizes_are_right(made)
        made.run_for(500)
    assert is_complete(made)
    assert sizes_are_right(made)
    assert len(counts) < 1.1 * 3 * ROWS / 4, "each row is read once"
    counts.clear()
    restart_all(made)
    made.run_for(7_000)
    assert not counts


@pytest.mark.parametrize("case", ["keys of one CRC", "half read"])
def test_what_0_9_has_not_sampled_is_found(case):
    if case == "half read":
        made = stored_by_0_9([*map(key, range(ROWS))], cursor=(0, key(ROWS // 2)), sweep_interval_ms=100)
    else:
        made = stored_by_0_9([with_crc(key(number)) for number in range(ROWS)], sweep_interval_ms=100)
    assert sizes_are_right(made) == (case == "half read")
    made.run_until(lambda: is_complete(made))
    assert sizes_are_right(made)


def test_a_sample_that_has_every_row_is_not_replaced(counts):
    made = stored_by_0_9([*map(key, range(100))], step=ROW_WEIGHT, sweep_interval_ms=100)
    made.run_for(500)
    assert is_complete(made)
    assert not counts


def test_a_start_of_0_9_deletes_the_sampled_rows_and_that_is_noticed():
    made = stored_by_0_9([*map(key, range(ROWS))], sweep_interval_ms=100)
    made.run_until(lambda: is_complete(made))
    for node in made.live():
        assert load_record(node.engine.get(CF_RAFT, apply_state_key(R1)), list)[5] is None, "0.9 would trust the rows"
        batch = node.engine.batch()
        batch.delete_range(CF_META, SAMPLES_PREFIX, SAMPLES_END)
        node.engine.write(batch)
    restart_all(made)
    assert sizes_are_right(made)
    made.run_until(lambda: is_complete(made))
    assert sizes_are_right(made)
