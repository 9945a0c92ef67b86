"""The accuracy, the memory and the cost of a byte sample."""

from binascii import crc_hqx
from itertools import count, islice
from random import Random
from zlib import adler32, crc32

import pytest
from anycrc import Model
from xxhash import xxh3_64_digest, xxh3_64_intdigest

from flaredb.engine.memory import MemoryEngine
from flaredb.model.keys import decode_memcomparable, encode_memcomparable
from flaredb.store.ranges.split_check import SplitChecks
from flaredb.store.replicas.byte_sample import ENOUGH_ROWS, FINE_STEP, ByteSample, SampleLimits
from flaredb.store.settings import CoprocessorConfig
from tests.releases.sampled import with_crc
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


def ids():
    return (b"%012d" % at for at in count())


CRC32C = Model("CRC32-ISCSI").calc
PATTERNS = {
    "own CRC-32": lambda: map(with_crc, ids()),
    "own CRC-32 within": lambda: (b"log/%b/body" % with_crc(each) for each in ids()),
    "own CRC-32C": lambda: (each + CRC32C(each).to_bytes(4, "little") for each in ids()),
    "own CRC-16": lambda: (each + crc_hqx(each, 0).to_bytes(2) for each in ids()),
    "own Adler-32": lambda: (each + adler32(each).to_bytes(4) for each in ids()),
    "own XXH3": lambda: (each + xxh3_64_digest(each) for each in ids()),
    "shard by CRC-32": lambda: (each for each in ids() if crc32(each) % 16 == 15),
    "shard by XXH3": lambda: (each for each in ids() if xxh3_64_intdigest(each) % 128 == 127),
    "multiples of the step": lambda: ((at * FINE_STEP).to_bytes(8) for at in count()),
    "equal halves": lambda: (2 * each for each in ids()),
    "long and alike": lambda: (bytes(150) + each + bytes(150) for each in ids()),
}


@pytest.mark.parametrize("pattern", PATTERNS)
def test_no_pattern_of_keys_hides_a_size(pattern):
    sizes = dict.fromkeys(islice(PATTERNS[pattern](), 2_000), 30)
    sample = sampled(sizes, ByteSample(8 * 67))
    assert sample.keys == pytest.approx(2_000, rel=0.25)
    assert sampled(sizes, ByteSample(128 * 67)).keys > 0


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
    target.trim(LIMITS, None)
    assert target.weighted() == sampled(few | many, ByteSample(source.step)).weighted()


def test_a_busy_queue_soon_has_few_of_its_writes_sampled():
    sample, batch = ByteSample(), MemoryEngine().batch()
    for at in range(20_000):
        sample.put(0, b"%d" % at, 30, batch if at >= 19_000 else None)
        sample.delete(0, b"%d" % at, None)
        sample.trim(LIMITS, None)
    assert len(batch) < 130, "the step takes 9% of them by then, with a standard error of 1%"


@pytest.mark.parametrize("halve", [False, True])
def test_cuts_fall_between_tenants_even_if_some_are_not_sampled(halve):
    rng = Random(2)
    tenants = sorted({bytes(rng.choices(b"abc", k=rng.randrange(1, 9))) + b"/" for _ in range(90)})
    keys = [encode_memcomparable(b"%b%d" % (each, at)) for each in tenants for at in range(rng.choice((1, 400)))]
    sample = sampled(dict.fromkeys(keys, 500), ByteSample(FINE_STEP))
    config = CONFIG.changed(region_split_size_bytes=len(keys) * 500 // 3)
    bounds = list(map(decode_memcomparable, SplitChecks(config).cuts(sample, halve)))
    assert bounds
    assert not [bound for bound in bounds for each in tenants if bound.startswith(each) and bound != each]
