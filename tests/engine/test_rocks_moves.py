"""What sending and receiving snapshots does to the RocksDB engine's other users."""

import re

import pytest

from flaredb.engine.base import CF_DEFAULT
from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_options import RocksOptions
from flaredb.engine.rocks_tables import Table, level0_depth
from tests.engine.contract import put_all


@pytest.fixture
def engine(tmp_path):
    """It compacts nothing, and a bulk load makes a file of each row."""
    engine = open_rocks(tmp_path, RocksOptions(sst_file_size_bytes=1, level0_compaction_trigger_files=900))
    yield engine
    engine.close()


def flush_ends(engine):
    put_all(engine, {b"a": b"", b"z": b""})
    engine.flush()


def test_the_files_of_a_snapshot_are_no_backlog_but_flushed_ones_are(engine):
    removal = engine.batch()
    removal.delete_range(CF_DEFAULT, b"m", b"n")
    engine.write(removal)
    flush_ends(engine)
    load = engine.bulk_load()
    for number in range(45):
        load.add(CF_DEFAULT, [(b"m%02d" % number, b"v")])
    load.finish()
    assert engine.stats()["level0_files_max"] == 46
    assert engine.pressure().level0_files == 2
    for _ in range(20):
        flush_ends(engine)
    assert engine.pressure().level0_files == 22


@pytest.mark.parametrize(
    ("spans", "depth"),
    [([], 0), (["ab", "cd"], 1), (["ab", "bc"], 2), (["az", "bc", "de", "ee"], 3)],
)
def test_depth_of_level_0(spans, depth):
    tables = [Table(CF_DEFAULT, "", 0, span[:1].encode(), span[1:].encode(), 1, 1) for span in spans]
    assert level0_depth([*tables, Table(CF_DEFAULT, "", 1, b"a", b"z", 1, 1)]) == depth


def test_very_many_files_on_level_0_are_a_backlog_even_side_by_side():
    tables = [
        Table(CF_DEFAULT, "", 0, b"%03d" % at, b"%03d" % at, 1, 1)
        for at in range(RocksOptions().level0_slowdown_files - 50)
    ]
    assert level0_depth(tables) > 100
    assert level0_depth(tables[: 3 * (3 << 30) // RocksOptions().sst_file_size_bytes]) == 1, "three large snapshots"


def test_files_that_a_reader_has_pinned_are_deleted_in_the_background(engine, tmp_path):
    """Otherwise the end of a snapshot deletes them, and holds the interpreter's lock meanwhile."""
    assert re.search(r"avoid_unnecessary_blocking_io=true", max(tmp_path.glob("OPTIONS-*")).read_text())
