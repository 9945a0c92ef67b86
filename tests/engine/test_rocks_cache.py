"""What a get reads does not grow with a table file's filter and index, also if the cache cannot keep them whole."""

import random
from contextlib import closing
from pathlib import Path

import pytest

from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_options import RocksOptions
from flaredb.model.limits import MIB

pytestmark = pytest.mark.thorough

IO_COUNTERS = Path("/proc/thread-self/io")
OPTIONS = RocksOptions.with_memory(2 * MIB, 0)
GETS = 200

needs_counters = pytest.mark.skipif(not IO_COUNTERS.exists(), reason="needs Linux's counters of reads")


def bytes_read():
    return int(IO_COUNTERS.read_text().split()[1])


def bytes_per_get(engine, keys):
    before = bytes_read()
    for key in random.Random(1).sample(keys, GETS):
        assert engine.get("default", key) == b"v"
        assert engine.get("default", key + b"!") is None
    return (bytes_read() - before) / GETS


def write(engine, keys):
    batch = engine.batch()
    for key in keys:
        batch.put("default", key, b"v")
    engine.write(batch)
    engine.purge("default", b"", None)


def ingest(engine, keys):
    load = engine.bulk_load()
    load.add("default", [(key, b"v") for key in keys])
    load.finish()


@needs_counters
@pytest.mark.parametrize("fill", [write, ingest])
def test_a_get_reads_a_small_part_of_a_large_filter(tmp_path, fill):
    keys = [b"%07d" % number for number in range(500_000)]
    with closing(open_rocks(tmp_path, OPTIONS)) as engine:
        fill(engine, keys)
        assert bytes_per_get(engine, keys) < OPTIONS.block_size_bytes


@needs_counters
def test_a_get_reads_a_small_part_of_the_index_of_long_keys(tmp_path):
    prefix = random.Random(1).randbytes(8_000)
    keys = [prefix + b"%04d" % number for number in range(5_000)]
    with closing(open_rocks(tmp_path, OPTIONS)) as engine:
        write(engine, keys)
        assert bytes_per_get(engine, keys) < 2 * OPTIONS.block_size_bytes


def test_indexes_stay_within_the_cache_also_if_keys_share_little(tmp_path):
    prefixes = sorted(random.Random(number).randbytes(8_000) for number in range(500))
    keys = [prefix + b"%d" % number for prefix in prefixes for number in range(4)]
    with closing(open_rocks(tmp_path, OPTIONS)) as engine:
        write(engine, keys)
        assert engine.multi_get("default", keys[::50]) == [b"v"] * 40
        used_bytes = engine._sources["default"].property_int_value("rocksdb.block-cache-usage")
        assert used_bytes <= OPTIONS.block_cache_size_bytes
