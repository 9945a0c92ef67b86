"""Ranges of many table files: their size after a start, and purges of a part of them."""

import asyncio
from contextlib import closing
from random import Random

import pytest

from flaredb.engine import rocks
from flaredb.engine.base import CF_DEFAULT, TooManyDeleted
from flaredb.engine.rocks_options import RocksOptions
from flaredb.server.store.purger import Purger
from flaredb.store.messages import PurgeRange
from flaredb.store.replication.raft_storage import MEASURED_ENTRIES_MAX
from tests.patience import HANG_S

ROWS, FILE_ROWS = 3_000, 100
OPTIONS = RocksOptions(sst_file_size_bytes=FILE_ROWS * 1_000)


def key(number):
    return b"%05d" % number


@pytest.fixture
def engine(tmp_path):
    with closing(rocks.open_rocks(tmp_path, OPTIONS)) as first:
        load = first.bulk_load()
        for start in range(0, ROWS, FILE_ROWS):
            load.add(
                CF_DEFAULT,
                [(key(at), (b"%020d" % hash((at, 1)) * 10).ljust(995)) for at in range(start, start + FILE_ROWS)],
            )
        load.finish()
    with closing(rocks.open_rocks(tmp_path, OPTIONS)) as again:
        yield again


def test_compressed_rows_keep_their_size_over_a_start(engine):
    on_disk = sum(table.size_bytes for table in engine.tables(CF_DEFAULT))
    assert engine.approximate_size_bytes(CF_DEFAULT, b"", None) > min(ROWS * 900, 7 * on_disk)


@pytest.mark.parametrize("reverse", [False, True])
async def test_purges_rewrite_only_what_is_in_front_of_a_scan(engine, monkeypatch, reverse):
    before = engine.tables(CF_DEFAULT)
    monkeypatch.setattr(rocks, "_PURGED_BYTES", 2 * before[0].size_bytes)
    for start in range(1_000, 2_000, FILE_ROWS):
        batch = engine.batch()
        for number in range(start, start + FILE_ROWS):
            batch.delete(CF_DEFAULT, key(number))
        engine.write(batch)
    ended = asyncio.Queue()
    with closing(Purger(engine, ended.put_nowait)) as purger:
        for _ in range(20):
            try:
                rows = list(engine.scan(CF_DEFAULT, b"", key(ROWS), reverse=reverse, deleted_max=50))
                break
            except TooManyDeleted as error:
                for _ in range(3):
                    purger.purge(PurgeRange(1, CF_DEFAULT, b"", None, error.place))
            await asyncio.wait_for(ended.get(), HANG_S)
    await asyncio.sleep(0)
    assert ended.empty(), "equal orders are carried out once"
    assert len(rows) == 2_000
    untouched = {table.name for table in before if table.last_key < key(500) or table.first_key >= key(2_500)}
    assert untouched <= {table.name for table in engine.tables(CF_DEFAULT)}


@pytest.mark.thorough
@pytest.mark.parametrize("reverse", [False, True])
async def test_a_purge_reaches_deleted_rows_behind_many_files_of_one_chunk(tmp_path, monkeypatch, reverse):
    """A scan of keys takes 64 rows at once, however large their values are."""
    monkeypatch.setattr(rocks, "_PURGED_BYTES", 200_000)
    deleted = [key(20) + key(at) for at in range(100)]
    with closing(rocks.open_rocks(tmp_path, OPTIONS)) as engine:
        load = engine.bulk_load()
        for number in range(40):
            load.add(CF_DEFAULT, [(key(number), Random(number).randbytes(110_000))])
        load.finish()
        batch = engine.batch()
        for each in deleted:
            batch.delete(CF_DEFAULT, each)
        engine.write(batch)
        ended, rows = asyncio.Queue(), None
        with closing(Purger(engine, ended.put_nowait)) as purger:
            for _ in range(5):
                try:
                    rows = list(engine.scan(CF_DEFAULT, b"", key(40), reverse=reverse, keys_only=True, deleted_max=50))
                    break
                except TooManyDeleted as error:
                    purger.purge(PurgeRange(1, CF_DEFAULT, b"", None, error.place))
                await asyncio.wait_for(ended.get(), HANG_S)
    assert rows == sorted(((key(number), b"") for number in range(40)), reverse=reverse)


@pytest.mark.thorough
@pytest.mark.parametrize("action", ["size", "delete"])
def test_a_look_at_a_range_reads_few_long_values(tmp_path, monkeypatch, action):
    monkeypatch.setattr(rocks, "_FLUSHED_ROWS_MIN", 1)
    with closing(rocks.open_rocks(tmp_path)) as engine:
        batch = engine.batch()
        for at in range(100):
            batch.put(CF_DEFAULT, key(at), Random(at).randbytes(256 * 1024))
        engine.write(batch)
        read, scan = [], rocks.RocksEngine.scan
        monkeypatch.setattr(
            rocks.RocksEngine,
            "scan",
            lambda *args, **options: (read.append(row[0]) or row for row in scan(*args, **options)),
        )
        if action == "size":
            assert engine.approximate_size_bytes(CF_DEFAULT, b"", None) == pytest.approx(100 * 256 * 1024, rel=0.1)
        else:
            batch = engine.batch()
            batch.delete_range(CF_DEFAULT, key(0), key(100))
            engine.write(batch)
        assert 0 < len(read) < 40


@pytest.mark.thorough
def test_the_size_of_a_few_long_values_is_exact(tmp_path):
    with closing(rocks.open_rocks(tmp_path)) as engine:
        batch = engine.batch()
        for at in range(MEASURED_ENTRIES_MAX + 5):
            batch.put(CF_DEFAULT, key(at), bytes(1024 * 1024))
        engine.write(batch)
        size_bytes = engine.approximate_size_bytes(CF_DEFAULT, b"", key(MEASURED_ENTRIES_MAX))
        assert size_bytes == MEASURED_ENTRIES_MAX * (5 + 1024 * 1024)
