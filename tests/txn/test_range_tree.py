"""The tree of range records answers as a plain set does, and its earlier states stay as they were."""

from random import Random

import pytest

from flaredb.txn import range_tree
from flaredb.txn.range_records import NO_RANGE_RECORDS, TOMBSTONE, RangeRecord
from flaredb.txn.range_tree import by_start


@pytest.mark.thorough
@pytest.mark.parametrize("index", [NO_RANGE_RECORDS.tombstones, NO_RANGE_RECORDS.fences], ids=["by prefix", "by start"])
@pytest.mark.parametrize("seed", range(3))
def test_random_changes(seed, index, monkeypatch):
    monkeypatch.setattr(range_tree, "CHILDREN_MAX", 3)
    rng, states = Random(seed), [(index, [])]

    def interval():
        start = rng.randrange(900)
        return b"%03d" % start, b"%03d" % (start + rng.choice([1, 5, 99]))

    for step in range(200):
        index, plain = states[-1]
        removed = rng.sample(plain, min(len(plain), rng.choice([0, 1, 2, 3 if step % 50 else 500])))
        added = [RangeRecord(*interval(), TOMBSTONE, step, rng.randrange(100)) for _ in range(rng.choice([0, 1, 9]))]
        states.append((index.changed(removed, added), sorted({*plain} - {*removed} | {*added}, key=by_start)))
        (index, plain), (other, other_plain) = states[-1], rng.choice(states)
        assert (list(index), list(other), bool(index)) == (plain, other_plain, bool(plain))
        assert index.changes_since(other) == ({*other_plain} - {*plain}, {*plain} - {*other_plain})
        (start, end), ts = interval(), rng.randrange(100)
        near = [record for record in plain if record.start < end and start < record.end]
        assert index.overlapping(start, end) == near
        assert list(index.find(start, end, reverse=True)) == list(index.find(start, end))[::-1]
        later = sorted(record.commit_ts for record in near if record.commit_ts > ts)
        assert [record.commit_ts for record in index.oldest_first(start, end, ts)] == later
        newest = index.newest(start, end, ts)
        assert (newest and newest.commit_ts) == max((s.commit_ts for s in near if s.commit_ts <= ts), default=None)
        holding = {record for record in plain if record.start <= start < record.end or record.start <= end < record.end}
        assert set(index.holding([start, end])) == holding
