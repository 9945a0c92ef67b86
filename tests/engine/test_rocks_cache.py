"""What a get reads does not grow with a table file's filter and index, also if the cache cannot keep them whole."""

import random
from contextlib import closing
from pathlib import Path

import pytest

from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_options import RocksOptions
from flaredb.model.limits import MIB

IO_COUNTERS = Path("/proc/thread-self/io")
OPTIONS = RocksOptions.with_memory(2 * MIB, 0)
GETS = 200


def bytes_read():
    return int(IO_COUNTERS.read_text().split()[1])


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


@pytest.mark.skipif(not IO_COUNTERS.exists(), reason="needs Linux's counters of reads")
@pytest.mark.parametrize("fill", [write, ingest])
def test_a_get_reads_a_small_part_of_a_large_filter(tmp_path, fill):
    keys = [b"%07d" % number for number in range(500_000)]
    with closing(open_rocks(tmp_path, OPTIONS)) as engine:
        fill(engine, keys)
        before = bytes_read()
        for key in random.Random(1).sample(keys, GETS):
            assert engine.get("default", key) == b"v"
            assert engine.get("default", key + b"!") is None
        assert bytes_read() - before < GETS * OPTIONS.block_size_bytes


def test_the_index_of_long_keys_pins_little_of_the_cache(tmp_path):
    keys = [b"k" * 8_000 + b"%04d" % number for number in range(2_000)]
    with closing(open_rocks(tmp_path, OPTIONS)) as engine:
        write(engine, keys)
        assert engine.multi_get("default", keys) == [b"v"] * len(keys)
        pinned_bytes = engine._sources["default"].property_int_value("rocksdb.block-cache-pinned-usage")
        assert pinned_bytes < OPTIONS.block_cache_size_bytes / 20
