"""What short runs leave in an engine is compacted, and files that are alive are left alone."""

from random import Random

import pytest

from flaredb.engine.base import CF_DEFAULT
from flaredb.engine.rocks import open_rocks
from flaredb.model.limits import MIB
from flaredb.server.store import table_cleanup
from flaredb.server.store.table_cleanup import TableCleanup


async def run(path, puts=(), deletes=(), size_bytes=10):
    """Open, write, clean up and close. Returns the table files."""
    engine, failures = open_rocks(path), []
    cleanup = TableCleanup(engine, failures.append)
    try:
        batch = engine.batch()
        for key in puts:
            batch.put(CF_DEFAULT, key, Random(key).randbytes(size_bytes))
        for key in deletes:
            batch.delete(CF_DEFAULT, key)
        engine.write(batch)
        await cleanup.clean_up([CF_DEFAULT])
        assert not failures
        assert all(engine.get(CF_DEFAULT, key) for key in puts)
        return engine.tables(CF_DEFAULT)
    finally:
        await cleanup.stop()
        engine.close()


@pytest.mark.thorough
async def test_small_files_that_overlap_nothing_are_merged(tmp_path):
    counts = [len(await run(tmp_path, [b"%03d" % number])) for number in range(16)]
    assert max(counts) < 2 * table_cleanup.SMALL_FILES_MIN


async def test_a_dead_file_goes_although_live_rows_fill_its_range(tmp_path):
    await run(tmp_path, [b"a1", b"z1"], size_bytes=MIB)
    await run(tmp_path, [b"b"], size_bytes=2 * MIB)
    tables = await run(tmp_path, deletes=[b"a1", b"z1"])
    assert sum(table.size_bytes for table in tables) < 3 * MIB


@pytest.mark.thorough
@pytest.mark.parametrize("whole_bytes_max", [0, table_cleanup.WHOLE_BYTES_MAX])
async def test_a_file_is_rewritten_only_once_it_is_mostly_dead(tmp_path, monkeypatch, whole_bytes_max):
    monkeypatch.setattr(table_cleanup, "WHOLE_BYTES_MAX", whole_bytes_max)
    keys = [b"%03d" % number for number in range(100)]
    await run(tmp_path, keys, size_bytes=20_000)
    assert max(table.size_bytes for table in await run(tmp_path, deletes=keys[:10])) > 2_000_000
    (table,) = await run(tmp_path, deletes=keys[10:60])
    assert table.size_bytes < MIB
