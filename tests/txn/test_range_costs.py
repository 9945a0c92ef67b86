"""What one change costs does not grow with the number of range tombstones in its region (docs/design/txn.md#ranges)."""

import sys
from collections import Counter
from contextlib import contextmanager
from itertools import count
from random import Random

import pytest

from flaredb.store.txn.range_records import stage_range_records
from flaredb.txn.commands import MAX_TS, PessimisticRollback, RangeMode, ResolveLock
from flaredb.txn.range_garbage import next_range
from flaredb.txn.range_records import END
from flaredb.txn.range_view import with_ranges
from tests.marks import nightly_after
from tests.txn.harness import Rows

ROUND_KEYS = 6


class Region(Rows):
    """Counts the rows that it reads, the bytes that its range records write, and the lines of Python that it runs."""

    def __init__(self, kind):
        super().__init__()
        self.kind, self.costs, self.rounds = kind, Counter(), []
        self._rng, self._numbers, self.clock = Random(1), count(), count(1)

    def scan(self, *arguments, **options):
        found = list(super().scan(*arguments, **options))
        self.costs["rows"] += len(found)
        return iter(found)

    def put(self, _cf, key, value=b""):
        self.costs["bytes"] += len(key) + len(value)

    delete = put

    def run(self, command):
        before, answer = self.range_records, super().run(command)
        if self.range_records is not before:
            stage_range_records(1, before, self.range_records, self)
        return answer

    @contextmanager
    def counted(self, costs, name):
        def trace(*_):
            self.costs["lines"] += 1
            return trace

        self.costs, tracer = costs.setdefault(name, Counter()), sys.gettrace()
        sys.settrace(trace)
        try:
            yield
        finally:
            sys.settrace(tracer)
            self.costs = Counter()

    def fill(self):
        numbers = (self._rng.randrange(10**8) if self.kind == "random" else next(self._numbers) for _ in count())
        keys = [b"k%08d" % next(numbers) for _ in range(ROUND_KEYS)]
        self.rounds.append(keys)
        self.write(next(self.clock), next(self.clock), dict.fromkeys(keys, b"v"))

    def trim(self):
        """A log keeps its last round, and a queue deletes only that. The others are emptied."""
        keys, ts = self.rounds[-1], next(self.clock)
        bounds = {"log": (b"k", keys[0]), "queue": (keys[0], keys[-1] + b"\x00")}.get(self.kind, (b"k", b"l"))
        assert not self.lock_range(ts, *bounds, RangeMode.DELETE, b"primary")
        assert self.run(ResolveLock({ts: next(self.clock)}, [bounds[0]])).error is None


def costs_after(kind, rounds):
    region, costs = Region(kind), {}
    for _ in range(rounds):
        region.fill()
        region.trim()
    for number in range(20):
        with region.counted(costs, "put"):
            region.fill()
        with region.counted(costs, "range delete"):
            region.trim()
        with region.counted(costs, "range lock"):
            ts = next(region.clock)
            assert not region.lock_range(ts, b"k", b"l", RangeMode.SHARED)
            region.run(PessimisticRollback(ts, MAX_TS, [b"k"]))
        with region.counted(costs, "get"):
            assert region.value(region.rounds[rounds * number // 20][0]) is None
        with region.counted(costs, "watch"):
            assert region.range_records.deleted_since(b"", END, ts - 1)
    safe_point = 3 * rounds  # a round takes four timestamps
    with region.counted(costs, "collection"):
        while command := next_range(with_ranges(region, region.range_records), safe_point):
            region.run(command)
    costs["collection"] = Counter({unit: cost / rounds for unit, cost in costs["collection"].items()})
    return costs


@pytest.mark.thorough
@pytest.mark.parametrize("kind", nightly_after(2, ["log", "random", "queue", "ascending"]))
def test_ten_times_the_tombstones(kind):
    few, many = costs_after(kind, 60), costs_after(kind, 600)
    ratios = {
        (name, unit): cost / few[name][unit] for name, costs in many.items() for unit, cost in costs.items() if cost
    }
    # A search grows with the logarithm, by 1.56 here, and no work of a store's own is counted beside it.
    assert not {what: ratio for what, ratio in ratios.items() if ratio > (1.6 if what[1] == "lines" else 1.5)}
