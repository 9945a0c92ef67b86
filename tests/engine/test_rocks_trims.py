"""The work and memory that range deletions cost do not grow with their number."""

import random
from contextlib import closing
from dataclasses import replace

import pytest

from flaredb.engine.base import ALL_CFS
from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_errors import wal_files
from flaredb.engine.rocks_options import RocksOptions
from tests.engine.killed import copy_live

pytestmark = pytest.mark.thorough

FEW = replace(RocksOptions(), memtable_ranges_max=8, memtable_log_ranges_max=8)


def trim(engine, cf, number):
    batch = engine.batch()
    batch.put("meta", b"applied", b"%d" % number)
    batch.put(cf, b"log/%06d" % (number + 1), b"entry")
    batch.delete_range(cf, b"log/", b"log/%06d" % (number + 1))
    engine.write(batch)


@pytest.mark.parametrize("cf", ALL_CFS)
def test_a_memtable_holds_few_range_deletions(tmp_path, cf):
    with closing(open_rocks(tmp_path, FEW)) as engine:
        for number in range(40):
            trim(engine, cf, number)
            assert engine._sources[cf].property_int_value("rocksdb.num-entries-active-mem-table") <= 3 * 8
        assert list(engine.scan(cf, b"log/", b"log0")) == [(b"log/000040", b"entry")]


def test_a_log_with_many_range_deletions_is_replayed_in_parts(tmp_path):
    """FlareDB 0.3 leaves such a log: it had no limit."""
    with closing(open_rocks(tmp_path / "old", replace(FEW, memtable_ranges_max=10**9))) as engine:
        for number in range(1_000):
            trim(engine, "default", number)
        engine.sync()
        copy_live(tmp_path / "old", tmp_path / "crashed")
    with closing(
        open_rocks(tmp_path / "crashed", replace(RocksOptions(), level0_compaction_trigger_files=9))
    ) as engine:
        assert len(engine.tables("default")) == 4
        assert list(engine.scan("default", b"", None)) == [(b"log/001000", b"entry")]


def test_log_files_do_not_pile_up(tmp_path):
    with closing(open_rocks(tmp_path, FEW)) as engine:
        for number in range(100 * 8):
            trim(engine, "default", number)
        engine._sources["default"].flush(True)
        assert engine.tables("meta")
        assert min(int(log.name[:-4]) for log in wal_files(engine.path)) > 32


def test_the_ranges_of_a_batch_do_not_overlap_and_delete_the_same(tmp_path):
    rng, rows = random.Random(1), {}
    with closing(open_rocks(tmp_path)) as engine:
        batch = engine.batch()
        for _ in range(500):
            for _ in range(rng.randrange(30)):
                start, end = (bytes([rng.randrange(24)]) for _ in range(2))
                if rng.random() < 0.7:
                    rows[start] = end
                    batch.put("default", start, end)
                else:
                    rows = {key: value for key, value in rows.items() if not start <= key < end}
                    batch.delete_range("default", start, end)
            bounds = [bound for _, start, end in sorted(batch.ranges) for bound in (start, end)]
            assert bounds == sorted(bounds)
            engine.write(batch)
            assert dict(engine.scan("default", b"", None)) == rows
