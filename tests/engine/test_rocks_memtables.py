"""Memtables grow with the data, up to their limit."""

import random
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_options import RocksOptions
from flaredb.model.limits import MIB


@pytest.mark.thorough
def test_flushes_come_later_as_the_data_grows(tmp_path: Path) -> None:
    options = replace(RocksOptions(), write_buffers_size_bytes=32 * MIB, first_write_buffers_size_bytes=4 * MIB)
    rng, flushed_at, filled = random.Random(1), [], 0
    with closing(open_rocks(tmp_path, options)) as engine:
        family = engine._sources["default"]
        for number in range(600):
            batch = engine.batch()
            batch.put("default", b"%06d" % number, rng.randbytes(MIB // 8))
            engine.write(batch)
            before, filled = filled, family.property_int_value("rocksdb.num-entries-active-mem-table")
            if filled < before:
                flushed_at.append(before // 8)
                family.flush(True)
                filled = 0
    assert flushed_at[0] <= 4
    assert flushed_at == sorted(flushed_at)
    assert 16 < flushed_at[-1] <= 24
