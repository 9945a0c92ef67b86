"""The estimate of a range is within a quarter of the truth for any keys and values, and reads little of a large one."""

from bisect import bisect_left
from random import Random

import pytest

from flaredb.model.commands import TXN_HISTORY, TXN_LATEST
from flaredb.store.replicas.byte_sample import ROW_WEIGHT, ByteSample
from flaredb.txn import estimates
from flaredb.txn.answers import Tally
from flaredb.txn.commands import EstimateSize
from flaredb.txn.reads import encoded_bounds, read_slices
from flaredb.txn.rows import DELETE, PUT, PUT_LONG, SHORT_VALUE_BYTES_MAX, encode_key, encode_version, value_key

KIB, MIB = 1024, 1024 * 1024
KEYS = (
    lambda rng, number: b"%08d" % number,
    lambda rng, number: number.to_bytes(3),
    lambda rng, number: rng.randbytes(16),
    lambda rng, number: b"user/%d/post/%d" % (rng.paretovariate(0.7), number),
    lambda rng, number: b"x" * rng.randrange(300) + b"%d" % number,
)
SIZES = (
    lambda rng: 0,
    lambda rng: 100,
    lambda rng: 500,
    lambda rng: 10 * KIB,
    lambda rng: rng.randrange(600),
    lambda rng: min(int(20 * rng.paretovariate(0.8)), 8 * MIB),
)


class Region:
    """Rows with their byte sample. It counts what is read, and keeps only the sizes of long values."""

    def __init__(self, sizes, step, old_sizes=None):
        """A key that is only in ``old_sizes`` is deleted."""
        self.sizes, self.sample = sizes, ByteSample(step)
        self.latest, self.long = {}, {}
        self.read_rows = self.read_bytes = 0
        for key, size in (old_sizes or {}).items():
            self._put(encode_key(key), size, 1)
            self.latest[encode_key(key)] = encode_version(DELETE, 4, 3, 4)
        for key, size in sizes.items():
            self._put(encode_key(key), size, 3)
        self.keys = sorted(self.latest)
        rows = {TXN_LATEST: {key: len(row) for key, row in self.latest.items()}, TXN_HISTORY: self.long}
        for cf, its in rows.items():
            taken = {key: len(key) + size for key, size in its.items() if self.sample.takes(key, len(key) + size)}
            self.sample.extend(cf, taken)

    def _put(self, encoded, size, ts):
        if size > SHORT_VALUE_BYTES_MAX:
            self.latest[encoded], self.long[value_key(encoded, ts)] = encode_version(PUT_LONG, ts + 1, ts, ts + 1), size
        else:
            self.latest[encoded] = encode_version(PUT, ts + 1, ts, ts + 1, bytes(size))

    def scan(self, _cf, start, end, *, limit):
        first = bisect_left(self.keys, start)
        keys = [key for key in self.keys[first : first + limit] if end is None or key < end]
        return zip(keys, self.multi_get("", keys), strict=True)

    def multi_get(self, _cf, keys):
        self.read_rows += len(keys)
        return [self.latest.get(key) for key in keys]

    def get(self, _cf, key):
        self.read_bytes += self.long[key]
        return bytes(self.long[key])

    def estimate(self, low=b"", high=b""):
        parts = [self.ask(low, high, may_stop=True)]
        while parts[-1].rest is not None:
            parts.append(self.ask(parts[-1].rest, high, may_stop=True))
        return Tally(sum(part.keys for part in parts), sum(part.size_bytes for part in parts))

    def ask(self, low=b"", high=b"", *, may_stop):
        sample = self.sample.of_database(*encoded_bounds(low, high, (b"", b"")))
        slices = read_slices(EstimateSize(low, high, 9, may_stop=may_stop), self, sample=sample)
        while True:
            try:
                next(slices)
            except StopIteration as done:
                return done.value.tally

    def truth(self, low=b"", high=b""):
        sizes = [len(key) + size for key, size in self.sizes.items() if low <= key and (not high or key < high)]
        return Tally(len(sizes), sum(sizes))

    def check(self, low=b"", high=b""):
        found, truth = self.estimate(low, high), self.truth(low, high)
        error = 0.25 if truth.keys > 1_000 else 0
        assert (found.keys, found.size_bytes) == pytest.approx((truth.keys, truth.size_bytes), rel=error, abs=0)


def drawn_region(rng):
    """Prefixes of different keys and values, each with a few outliers, and some overwritten or deleted keys."""
    sizes, old_sizes = {}, {}
    for prefix in b"abc":
        key_of, size_of, old_size_of = rng.choice(KEYS), rng.choice(SIZES), rng.choice(SIZES)
        keys = [b"%c/" % prefix + key_of(rng, number) for number in range(int(2 ** rng.uniform(8, 15)))]
        outliers = rng.sample(keys, rng.choice((0, 1, 3, 20, 200)))
        its = {key: size_of(rng) for key in keys} | dict.fromkeys(outliers, int(2 ** rng.uniform(10, 23)))
        old = rng.sample(keys, int(len(keys) * rng.choice((0, 0.3, 0.95))))
        old_sizes |= {key: old_size_of(rng) for key in old}
        deleted = set(old if rng.random() < 0.5 else ())
        sizes |= {key: size for key, size in its.items() if key not in deleted}
    return Region(sizes, ROW_WEIGHT << rng.randrange(11), old_sizes)


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(each, marks=pytest.mark.thorough) for each in range(2, 40))])
def test_the_estimate_is_within_a_quarter_of_the_truth(seed, monkeypatch):
    rng = Random(seed)
    monkeypatch.setattr(estimates, "STOP_BYTES", estimates.STOP_BYTES >> 7 * (seed % 2))
    region = drawn_region(rng)
    for bounds in ((b"", b""), (b"a", b"b"), (b"b", b"c"), (b"c", b""), sorted(rng.sample(sorted(region.sizes), 2))):
        region.check(*bounds)


def test_a_large_range_costs_one_round_of_lookups():
    region = Region({b"%06d" % number: 100 if number % 5_000 else 3 * MIB for number in range(30_000)}, ROW_WEIGHT << 4)
    region.check()
    assert (region.read_rows, region.read_bytes) == (1_024, 0)


def test_large_values_are_not_read():
    region = Region({b"%03d" % number: 8 * MIB if number % 2 else 300 for number in range(200)}, ROW_WEIGHT << 10)
    assert region.estimate() == region.truth()
    assert region.read_bytes <= 100 * 300


@pytest.mark.parametrize("large_bytes", [0, 8 * MIB], ids=["all is read", "only the keys are counted"])
def test_a_long_reading_stops_only_if_the_client_goes_on(large_bytes, monkeypatch):
    monkeypatch.setattr(estimates, "STOP_BYTES", 64 * KIB)
    region = Region({b"%05d" % n: 100 if n % 1_000 else large_bytes for n in range(9_000)}, ROW_WEIGHT << 9)
    assert region.ask(may_stop=True).rest is not None
    assert region.ask(may_stop=False).keys == region.estimate().keys == 9_000
    region.check()


def test_an_incomplete_sample_is_not_used():
    region = Region({b"%04d" % number: number % 400 for number in range(3_000)}, ROW_WEIGHT)
    region.sample = ByteSample(is_complete=False)
    assert region.estimate() == region.truth()
