"""Long scans read their long values through an iterator, and short scans read little more than their rows."""

import os
import sys
from contextlib import closing
from pathlib import Path
from random import Random
from resource import RUSAGE_SELF, getrusage
from unittest.mock import patch

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.engine.rocks import open_rocks
from flaredb.sim.system.disk import BadBlocks
from flaredb.store.reads.engine_view import DELETED_MAX, EngineView
from flaredb.store.reads.skipping import SkippingView
from flaredb.store.reads.sparse_ranges import SparseRanges
from flaredb.txn.commands import KvScan
from flaredb.txn.reads import read
from flaredb.txn.rows import PUT_LONG, encode_key, encode_version, value_key


def fill(engine, count, size=300, old=0):
    rng, batch = Random(1), engine.batch()
    pairs = [(b"%06d" % number, rng.randbytes(size)) for number in range(count)]
    for key, value in pairs:
        batch.put("txn-latest", encode_key(key), encode_version(PUT_LONG, 101, 100, 101))
        for age in range(old + 1):
            batch.put("txn-history", value_key(encode_key(key), 100 - age), b"old" if age else value)
    engine.write(batch)
    return pairs


def scan(engine, limit, start=b"", reverse=False):
    view = SkippingView(engine, EngineView(engine, DELETED_MAX), SparseRanges(), 200, lambda: None)
    return read(KvScan(start, b"", limit, 200, reverse), view).pairs


@pytest.mark.parametrize(
    ("limit", "old", "reverse", "gets"),
    [(600, 0, False, 1), (600, 2, False, 1), (200, 20, False, 197), (64, 0, False, 64), (200, 0, True, 200)],
)
def test_only_a_long_scan_over_few_old_versions_iterates(limit, old, reverse, gets):
    pairs = fill(engine := MemoryEngine(), limit, old=old)
    with patch.object(EngineView, "get", autospec=True, side_effect=EngineView.get) as get:
        assert scan(engine, limit, reverse=reverse) == sorted(pairs, reverse=reverse)
    assert get.call_count == gets


def test_a_damaged_old_version_does_not_fail_a_scan():
    pairs = fill(engine := MemoryEngine(), 200, old=1)
    assert scan(BadBlocks(engine, "txn-history", {value_key(encode_key(pairs[9][0]), 99)}), 200) == pairs


def test_many_collected_versions_do_not_fail_a_scan(tmp_path):
    with closing(open_rocks(tmp_path)) as engine:
        pairs, batch = fill(engine, 200), engine.batch()
        for ts in range(100):
            batch.delete("txn-history", value_key(encode_key(pairs[99][0]), ts))
        engine.write(batch)
        assert scan(engine, 200) == pairs


@pytest.mark.thorough
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux counts a thread's reads")
@pytest.mark.parametrize("size", [2_000, 10_000])
def test_a_full_page_reads_its_values_from_the_file_at_once(tmp_path, size):
    def count(name):
        return int(Path("/proc/thread-self/io").read_text().split(f"{name}: ")[1].split()[0])

    with closing(open_rocks(tmp_path)) as engine:
        pairs, rows = fill(engine, 8 * (2**20 // size), size), 2**20 // size
        engine.flush()
        calls, size_bytes = count("syscr"), count("rchar")
        for at in range(0, len(pairs), rows):
            assert scan(engine, rows, pairs[at][0]) == pairs[at : at + rows]
        assert count("syscr") - calls <= 8 * 6  # also for its keys, its first value and the files' indexes
        assert count("rchar") - size_bytes <= 10 * 2**20


@pytest.mark.thorough
@pytest.mark.skipif(not hasattr(os, "posix_fadvise"), reason="it empties the page cache")
def test_a_short_cold_scan_reads_only_its_blocks(tmp_path):
    with closing(open_rocks(tmp_path)) as engine:
        pairs = fill(engine, 5000, 2000)
        engine.flush()
        for path in tmp_path.glob("*.sst"):
            with path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        starts, before = range(0, 4900, 199), getrusage(RUSAGE_SELF).ru_inblock
        for at in starts:
            assert scan(engine, 5, pairs[at][0]) == pairs[at : at + 5]
        if not (sectors := getrusage(RUSAGE_SELF).ru_inblock - before):
            pytest.skip("the folder is not on a disk")
        assert sectors * 512 / len(starts) < 70_000  # a scan takes 16 rows: three blocks of values, and one of keys
