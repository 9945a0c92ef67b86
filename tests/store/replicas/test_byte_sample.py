"""The accuracy, the memory and the cost of a byte sample."""

from random import Random

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.model.features import Features
from flaredb.model.keys import decode_memcomparable, encode_memcomparable
from flaredb.store.ranges.split_check import SplitChecks
from flaredb.store.replicas.byte_sample import ENOUGH_ROWS, FINE_STEP, ByteSample, SampleLimits
from flaredb.store.settings import CoprocessorConfig
from tests.store.harness import CONFIG

LIMITS = SampleLimits(CoprocessorConfig())


def sampled(sizes, sample=None, limits=LIMITS):
    sample = sample or ByteSample()
    for key, size in sizes.items():
        sample.put(0, key, size, None)
        sample.trim(limits, None)
    return sample


@pytest.mark.thorough
@pytest.mark.parametrize(
    "key_of",
    [lambda at: b"%09d" % at, lambda at: (at << 12).to_bytes(8), lambda at: encode_memcomparable(b"t/%x/a" % at)],
)
def test_sizes_stay_within_a_quarter(key_of):
    rng = Random(1)
    sizes = {key_of(at): 100_000 if at % 500 == 0 else rng.randrange(20, 900) for at in range(40_000)}
    sample, keys = sampled(sizes), sorted(sizes)
    assert sample.size_bytes == pytest.approx(sum(sizes.values()), rel=0.25)
    assert sample.keys == pytest.approx(len(sizes), rel=0.25)
    shrunk = {key: 30 for key, size in sizes.items() if size > 700}
    sampled(shrunk, sample)
    sizes |= shrunk
    for at, piece in enumerate(sample.split(keys[10_000::10_000])):
        size_bytes = sum(map(sizes.get, keys[10_000 * at :][:10_000]))
        assert piece.is_accurate(LIMITS)
        assert piece.size_bytes == pytest.approx(size_bytes, rel=0.25, abs=1 << 20)
    sample.delete_range(0, b"", None, None)
    assert (sample.size_bytes, sample.keys) == (0, 0)


@pytest.mark.parametrize(("regions", "key_bytes", "rows_max"), [(1, 20, 8_192), (500, 20, 2_048), (1, 2_000, 768)])
def test_memory_is_bounded(regions, key_bytes, rows_max):
    limits = SampleLimits(CoprocessorConfig())
    limits.fit(regions)
    sample = sampled({(b"%d" % at).zfill(key_bytes): 50_000 for at in range(10_000)}, limits=limits)
    assert ENOUGH_ROWS <= len(sample.weighted()) <= rows_max
    assert sample.size_bytes == pytest.approx(10_000 * 50_000, rel=0.25)
    small, large = sample.split([b"50".zfill(key_bytes)])
    assert (small.is_accurate(limits), large.is_accurate(limits)) == (False, True)


def test_a_merge_takes_the_larger_step():
    few, many = ({b"%b%d" % (name, at): 100 for at in range(rows)} for name, rows in ((b"a", 200), (b"b", 3_000)))
    target, source = sampled(few), sampled(many)
    assert target.step < source.step
    target.merge(source, MemoryEngine().batch())
    assert target.weighted() == sampled(few | many, ByteSample(source.step)).weighted()


def test_a_busy_queue_soon_has_few_of_its_writes_sampled():
    sample, batch = ByteSample(), MemoryEngine().batch()
    for at in range(20_000):
        sample.put(0, b"%d" % at, 30, batch if at >= 19_000 else None)
        sample.delete(0, b"%d" % at, None)
        sample.trim(LIMITS, None)
    assert len(batch) < 100


@pytest.mark.parametrize("halve", [False, True])
def test_cuts_fall_between_tenants_even_if_some_are_not_sampled(halve):
    rng = Random(2)
    tenants = sorted({bytes(rng.choices(b"abc", k=rng.randrange(1, 9))) + b"/" for _ in range(90)})
    keys = [encode_memcomparable(b"%b%d" % (each, at)) for each in tenants for at in range(rng.choice((1, 400)))]
    sample = sampled(dict.fromkeys(keys, 500), ByteSample(FINE_STEP))
    config = CONFIG.changed(region_split_size_bytes=len(keys) * 500 // 3)
    bounds = list(map(decode_memcomparable, SplitChecks(config, Features()).cuts(sample, halve)))
    assert bounds
    assert not [bound for bound in bounds for each in tenants if bound.startswith(each) and bound != each]
