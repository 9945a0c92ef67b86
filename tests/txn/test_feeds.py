"""Feeds that are filled in tiny parts, beside commits, return the events of a model."""

import random
from itertools import count

import pytest

from flaredb.store.watches import feeds
from flaredb.txn import feed
from flaredb.txn.commands import Mutation, Op, RangeMode
from flaredb.txn.commits import ReadCommits, behind
from flaredb.txn.range_view import with_ranges
from tests.marks import nightly_after
from tests.txn.harness import Rows

KEYS = [b"k%02d" % number for number in range(24)]


class Model:
    def __init__(self):
        self.live, self.events = {}, []

    def expire(self, ts):
        for key, expires_ms in list(self.live.items()):
            if expires_ms and expires_ms << 18 <= ts:
                self.events.append(((expires_ms << 18, 0, key), None))
                del self.live[key]

    def commit(self, start_ts, ts, mutations, start, end):
        self.expire(ts)
        for key in KEYS:
            own = mutations.get(key)
            if own is not None and own.op == Op.PUT:
                self.events.append(((ts, start_ts, key), own.value))
                self.live[key] = own.expires_ms
            elif (own is not None or start <= key < end) and self.live.pop(key, None) is not None:
                self.events.append(((ts, start_ts, key), None))


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(12, range(300)))
def test_watches_get_every_event_once_and_in_order(seed, monkeypatch):
    rng, rows, model = random.Random(seed), Rows(), Model()
    sizes = {"ENTRIES_MAX": (8, 64), "FILL_ENTRIES": (1, 5), "NARROW_ROWS": (0, 9, 99), "PAGE_ROWS": (1, 3, 50)}
    for name, choices in (sizes | {"AHEAD_MS": (1, 3_000), "READ_ENTRIES": (2, 99)}).items():
        monkeypatch.setattr(feed, name, rng.choice(choices))
    monkeypatch.setattr(feeds, "SLICE_ROWS", rng.choice([1, 100]))
    rows.feeds = feeds.RegionFeeds(0, count(1))
    ranges = [(b"", b""), (b"", b""), *(tuple(sorted(rng.sample(KEYS, 2))) for _ in range(2))]
    watches = [[bounds, behind(0), []] for bounds in ranges]

    def read(watch, ts):
        command = ReadCommits(ts, *watch[0], after=watch[1])
        answer = rows.feeds.read(command, with_ranges(rows, rows.range_records), 0)
        watch[1] = answer.reached
        watch[2] += [change[:2] for change in answer.changes]
        if rows.feeds.scanning:
            rows.feeds.scan_slice()

    now_ms = 0
    for step in range(80):
        now_ms += rng.choice([1, 1, 300, 2_000])
        start_ts, ts, mutations = (now_ms << 18) + 1, (now_ms << 18) + 5, {}
        for key in rng.sample(KEYS, rng.choice([1, 2, 20])):
            op, ttl_ms = rng.choice([Op.PUT, Op.PUT, Op.DELETE]), rng.choice([0, 0, 2, 1_500, 9_000, 10**6])
            expires_ms = now_ms + ttl_ms if ttl_ms and op == Op.PUT else 0
            mutations[key] = Mutation(op, key, b"%d" % step * rng.choice([1, 300]), expires_ms=expires_ms)
        start, end = sorted(rng.sample(KEYS, 2)) if rng.random() < 0.3 else (b"", b"")
        assert not rows.prewrite(start_ts, mutations).errors
        assert not (end and rows.lock_range(start_ts, start, end, RangeMode.DELETE, next(iter(mutations))))
        for key in mutations:
            assert rows.commit(start_ts, ts, key).error is None
            for _ in range(rng.choice([0, 0, 1, 9])):
                read(rng.choice(watches[: 1 + step // 15]), ts)
        model.commit(start_ts, ts, mutations, start, end)
        if rng.random() < 0.03:
            rows.feeds = feeds.RegionFeeds(0, count(1))
    model.expire(ts := now_ms + 2 * 10**6 << 18)
    for watch in watches:
        while watch[1] != behind(ts):
            read(watch, ts)
        start, end = watch[0]
        assert watch[2] == sorted(each for each in model.events if start <= each[0][2] < (end or b"z"))
