"""The estimate of a range is near the truth for keys of many shapes, and reads a bounded part of it."""

import random
from bisect import bisect_left

import pytest

from flaredb.txn.commands import EstimateSize
from flaredb.txn.reads import read
from flaredb.txn.rows import DELETE, PUT, PUT_LONG, encode_key, encode_version, value_key

MIB = 1024 * 1024
ROWS = 40_000
SHAPES = {
    "decimal": lambda rng: (b"row/%08d" % number for number in range(ROWS)),
    "binary": lambda rng: (number.to_bytes(8) for number in range(ROWS)),
    "random": lambda rng: (rng.randbytes(16) for _ in range(ROWS)),
    "hex": lambda rng: (b"id/" + rng.randbytes(8).hex().encode() for _ in range(ROWS)),
    "times": lambda rng: (b"log/%d" % (10**12 + rng.randrange(10**9)) for _ in range(ROWS)),
    "one large table": lambda rng: (
        b"%c/%d" % (65 + table, number) for table in range(50) for number in range(ROWS if table == 17 else 60)
    ),
    "users of unequal size": lambda rng: (
        b"user/%d/post/%06d" % (user, number) for user in range(1, 800) for number in range(ROWS // 8 // user)
    ),
}


class Rows:
    """txn-latest, which counts what is read."""

    def __init__(self, keys, is_deleted=lambda _number: False):
        put, delete = encode_version(PUT, 2, 1, 2, b"value"), encode_version(DELETE, 2, 1, 2)
        self.rows = [(encode_key(key), delete if is_deleted(at) else put) for at, key in enumerate(sorted(set(keys)))]
        self.scans = 0

    def scan(self, _cf, start, end, *, reverse=False, limit):
        self.scans += 1
        first, last = bisect_left(self.rows, (start,)), bisect_left(self.rows, (end,)) if end else len(self.rows)
        return (
            self.rows[max(first, last - limit) : last][::-1] if reverse else self.rows[first : min(last, first + limit)]
        )

    def estimate(self, low=b"", high=b"", scans=1_500):
        return read(EstimateSize(low, high, 9, scans=scans), self).tally


@pytest.mark.thorough
@pytest.mark.parametrize("shape", SHAPES)
def test_the_estimate_is_near_the_truth(shape):
    keys = sorted(set(SHAPES[shape](random.Random(1))))
    rows = Rows(keys)
    for first, last in ((0, len(keys) - 1), (len(keys) // 3, len(keys) // 2)):
        rows.scans = 0
        found = rows.estimate(keys[first], keys[last])
        factor = 2 if shape == "users of unequal size" else 1.3
        assert 1 / factor < found.keys / (last - first) < factor
        assert 1 / factor < found.size_bytes / sum(len(key) + 5 for key in keys[first:last]) < factor
        assert rows.scans < 1_500
    assert rows.estimate(keys[500], keys[1_500]).keys == 1_000


def test_deleted_keys_do_not_count():
    rows = Rows(SHAPES["decimal"](None), lambda number: number % 4)
    assert rows.estimate().keys == pytest.approx(ROWS / 4, rel=0.1)


@pytest.mark.thorough
def test_no_shape_and_no_limit_make_it_read_on():
    rows = Rows(b"x" * depth + b"%d" % number for depth in range(1_500) for number in range(40))
    assert rows.estimate(scans=2**31).keys > 1_000
    assert rows.scans < 5_000


class LongRows(Rows):
    """Values of these sizes, each in a row of its own."""

    def __init__(self, sizes):
        super().__init__([])
        keys = [encode_key(b"%03d" % number) for number in range(len(sizes))]
        self.rows = [(key, encode_version(PUT_LONG, 2, 1, 2)) for key in keys]
        self.sizes = {value_key(key, 1): size for key, size in zip(keys, sizes, strict=True)}
        self.read_bytes = 0

    def get(self, _cf, key):
        self.read_bytes += self.sizes[key]
        return bytes(self.sizes[key])


@pytest.mark.parametrize(("large", "small"), [(1, 1), (1, 3), (2, 10), (3, 40)])
def test_a_few_large_values_do_not_stand_for_the_small_ones(large, small):
    for at in range(small + 1):
        sizes = [300] * at + [8 * MIB] * large + [300] * (small - at)
        assert LongRows(sizes).estimate().size_bytes == sum(sizes) + 3 * len(sizes)


@pytest.mark.parametrize(("size", "read_max"), [(8 * MIB, 32 * MIB), (MIB, 7 * MIB), (1000, 64_000)])
def test_only_some_of_many_large_values_are_read(size, read_max):
    rows = LongRows([size] * 200)
    assert rows.estimate().size_bytes == 200 * (size + 3)
    assert rows.read_bytes <= read_max
