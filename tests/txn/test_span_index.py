"""The tree of spans answers as a plain set does, and its earlier states stay as they were."""

from random import Random

import pytest

from flaredb.txn import span_index
from flaredb.txn.span_index import by_start
from flaredb.txn.spans import NO_SPANS, TOMBSTONE, Span


@pytest.mark.thorough
@pytest.mark.parametrize("index", [NO_SPANS.tombstones, NO_SPANS.fences], ids=["by prefix", "by start"])
@pytest.mark.parametrize("seed", range(3))
def test_random_changes(seed, index, monkeypatch):
    monkeypatch.setattr(span_index, "CHILDREN_MAX", 3)
    rng, states = Random(seed), [(index, [])]

    def interval():
        start = rng.randrange(900)
        return b"%03d" % start, b"%03d" % (start + rng.choice([1, 5, 99]))

    for step in range(200):
        index, plain = states[-1]
        removed = rng.sample(plain, min(len(plain), rng.choice([0, 1, 2, 3 if step % 50 else 500])))
        added = [Span(*interval(), TOMBSTONE, step, rng.randrange(100)) for _ in range(rng.choice([0, 1, 9]))]
        states.append((index.changed(removed, added), sorted({*plain} - {*removed} | {*added}, key=by_start)))
        (index, plain), (other, other_plain) = states[-1], rng.choice(states)
        assert (list(index), list(other), bool(index)) == (plain, other_plain, bool(plain))
        assert index.changes_since(other) == ({*other_plain} - {*plain}, {*plain} - {*other_plain})
        (start, end), ts = interval(), rng.randrange(100)
        near = [span for span in plain if span.start < end and start < span.end]
        assert index.overlapping(start, end) == near
        assert list(index.find(start, end, reverse=True)) == list(index.find(start, end))[::-1]
        later = sorted(span.commit_ts for span in near if span.commit_ts > ts)
        assert [span.commit_ts for span in index.oldest_first(start, end, ts)] == later
        newest = index.newest(start, end, ts)
        assert (newest and newest.commit_ts) == max((s.commit_ts for s in near if s.commit_ts <= ts), default=None)
        holding = {span for span in plain if span.start <= start < span.end or span.start <= end < span.end}
        assert set(index.holding([start, end])) == holding
