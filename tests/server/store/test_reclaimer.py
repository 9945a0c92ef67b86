"""The space of deleted rows comes back, and files that are alive are left alone."""

import asyncio
from contextlib import asynccontextmanager, closing
from itertools import pairwise
from random import Random
from types import SimpleNamespace

import pytest

from flaredb.engine.base import CF_DEFAULT, TooManyDeleted
from flaredb.engine.rocks import RocksEngine, open_rocks
from flaredb.engine.rocks_options import RocksOptions
from flaredb.engine.rocks_space import FILES_BYTES
from flaredb.engine.rocks_tables import Table, room_to_compact
from flaredb.model.limits import MIB
from flaredb.server.store import reclaim_schedule
from flaredb.server.store.purger import Purger
from flaredb.server.store.reclaimer import Reclaimer
from flaredb.store.messages import PurgeRange, RangePurged
from tests.engine.small_disk import SmallDisk
from tests.server.pd_rig import until

KEYS = [b"%04d" % number for number in range(400)]
POLL_S = 0.007
OPTIONS = RocksOptions(sst_file_size_bytes=MIB)


@pytest.fixture
def engine(tmp_path):
    """8 MB in files of 1 MiB."""
    engine, rng = open_rocks(tmp_path, OPTIONS), Random(1)
    for half in (KEYS[::2], KEYS[1::2]):
        batch = engine.batch()
        for key in half:
            batch.put(CF_DEFAULT, key, rng.randbytes(20_000))
        engine.write(batch)
        engine.purge(CF_DEFAULT, b"", None)
    yield engine
    engine.close()


def delete(engine, keys=(), bounds=None):
    batch = engine.batch()
    for key in keys:
        batch.delete(CF_DEFAULT, key)
    if bounds:
        batch.delete_range(CF_DEFAULT, *bounds)
    engine.write(batch)
    engine.sync()


@asynccontextmanager
async def running(engine):
    failures = []
    reclaimer = Reclaimer(engine, failures.append, poll_seconds=POLL_S)
    reclaimer.start()
    try:
        async with asyncio.timeout(60):
            yield reclaimer
    finally:
        await reclaimer.stop()
    assert not failures


async def shrunk(engine, size_bytes):
    while engine.stats()["sst_bytes"] > size_bytes:
        await asyncio.sleep(0.01)


@pytest.mark.thorough
@pytest.mark.parametrize("restart", [False, True])
@pytest.mark.parametrize("by_range", [False, True])
async def test_space_comes_back(engine, tmp_path, by_range, restart):
    if by_range:
        delete(engine, bounds=(KEYS[20], KEYS[380]))
    else:
        delete(engine, KEYS[20:380])
    if restart:
        engine.close()
        engine = open_rocks(tmp_path, OPTIONS)
    try:
        async with running(engine):
            await shrunk(engine, 2 * MIB)
        assert [key for key, _ in engine.scan(CF_DEFAULT, b"", None)] == KEYS[:20] + KEYS[380:]
    finally:
        engine.close()


async def test_files_that_are_mostly_alive_are_rewritten_only_on_request(engine):
    tables = engine.tables(CF_DEFAULT)
    delete(engine, [*KEYS[::5], *(table.first_key for table in tables)])
    async with running(engine) as reclaimer:
        while len(reclaimer._alive) < len(tables) - 1:
            await asyncio.sleep(0.01)
        assert set(tables[:-1]) & set(engine.tables(CF_DEFAULT)) == set(tables[:-1])
        before = reclaimer.compact(begin=True)
        while (after := reclaimer.compact(begin=False)).is_running:
            await asyncio.sleep(0.01)
    assert after.size_bytes < 0.85 * before.size_bytes


@pytest.fixture
def polls(monkeypatch):
    """The number of polls so far, and after which of them the files were examined."""
    seen, sleep, reclaim = SimpleNamespace(count=0, examined=[]), asyncio.sleep, Reclaimer._reclaim

    async def counted(seconds):
        seen.count += seconds == POLL_S
        await sleep(seconds)

    async def noted(self, is_calm):
        outcome = await reclaim(self, is_calm)
        seen.examined.append(seen.count)
        return outcome

    monkeypatch.setattr(asyncio, "sleep", counted)
    monkeypatch.setattr(Reclaimer, "_reclaim", noted)
    return seen


@pytest.mark.thorough
async def test_rows_that_a_snapshot_holds_are_tried_ever_more_rarely_and_go_after_it(engine, polls):
    async with running(engine):
        with engine.snapshot() as snapshot:
            delete(engine, bounds=(b"", None))
            await until(lambda: len(polls.examined) >= 4)
            assert [later - earlier for earlier, later in pairwise(polls.examined[:4])] == [2, 4, 8]
            assert snapshot.get(CF_DEFAULT, KEYS[0])
        await shrunk(engine, MIB)


@pytest.mark.thorough
@pytest.mark.parametrize("how", ["as a range", "one by one", "while files are examined"])
async def test_a_long_pause_ends_when_many_rows_are_deleted(engine, polls, monkeypatch, how):
    """A large store that has given replicas away reads for seconds, finds too little, and pauses for minutes."""
    monkeypatch.setattr(reclaim_schedule, "PAUSE_PER_READING", 1e9)
    reclaim = Reclaimer._reclaim

    async def overtaken(self, is_calm):
        outcome = await reclaim(self, is_calm)
        if len(polls.examined) == 1:
            delete(engine, KEYS[20:380])
        return outcome

    if how == "while files are examined":
        monkeypatch.setattr(Reclaimer, "_reclaim", overtaken)
    async with running(engine):
        await until(lambda: polls.examined)
        if how == "as a range":
            delete(engine, bounds=(KEYS[20], KEYS[380]))
        elif how == "one by one":
            delete(engine, KEYS[20:380])
        await shrunk(engine, 2 * MIB)


async def test_what_a_busy_store_has_put_off_is_compacted_once_it_is_calm(engine, polls, monkeypatch):
    monkeypatch.setattr(reclaim_schedule, "PAUSE_PER_READING", 1e9)
    async with running(engine):
        await until(lambda: polls.examined)
        batch = engine.batch()
        batch.put(CF_DEFAULT, b"large", bytes(2 * MIB))
        engine.write(batch)
        delete(engine, KEYS[20:380])
        await shrunk(engine, 2 * MIB)


@pytest.mark.thorough
async def test_a_long_pause_goes_on_through_a_few_deletes(engine, polls, monkeypatch):
    monkeypatch.setattr(reclaim_schedule, "PAUSE_PER_READING", 1e9)
    tables = engine.tables(CF_DEFAULT)
    delete(engine, [table.first_key for table in tables])
    async with running(engine):
        await until(lambda: polls.examined)
        delete(engine, [tables[0].last_key])
        await until(lambda: polls.count > 20)
    assert polls.examined == [1]


@pytest.fixture
def purges(engine, monkeypatch):
    asked, purge = [], RocksEngine.purge
    monkeypatch.setattr(RocksEngine, "purge", lambda self, *bounds: (asked.append(bounds), purge(self, *bounds)))
    return asked


@pytest.fixture
def disk(tmp_path, monkeypatch):
    return SmallDisk(monkeypatch, tmp_path, 256 * MIB)


def leave_room(disk, engine, room_bytes):
    """Fill the disk, so that a compaction may write so much."""
    engine.sync()
    disk.fill(8 * MIB)
    disk.foreign_bytes += engine.space().room_bytes - FILES_BYTES - room_bytes


async def look_once(engine):
    reclaimer = Reclaimer(engine, pytest.fail)
    try:
        await reclaimer._reclaim(is_calm=True)
    finally:
        await reclaimer.stop()


@pytest.mark.thorough
async def test_no_compaction_begins_that_could_fill_the_disk(engine, purges, disk):
    """That would stop the store."""
    delete(engine, KEYS[::2] + [table.first_key for table in engine.tables(CF_DEFAULT)])
    leave_room(disk, engine, MIB // 16)
    await look_once(engine)
    assert not purges
    disk.foreign_bytes = 0
    await look_once(engine)
    assert engine.stats()["sst_bytes"] < 5 * MIB


@pytest.mark.thorough
async def test_deleted_rows_need_no_room_unless_a_snapshot_shows_them(engine, purges, disk):
    with engine.snapshot():
        delete(engine, bounds=(b"", None))
        leave_room(disk, engine, MIB // 16)
        await look_once(engine)
        assert not [bounds for bounds in purges if bounds[1] < KEYS[-60]]
    await look_once(engine)
    assert engine.stats()["sst_bytes"] < MIB


async def test_scans_pass_over_deleted_rows_if_there_is_no_room_to_purge_them(engine, purges, disk):
    delete(engine, [b"0000/%d" % number for number in range(100)])
    with pytest.raises(TooManyDeleted):
        list(engine.scan(CF_DEFAULT, b"0000/", None, limit=1, deleted_max=10))
    leave_room(disk, engine, 0)
    outcomes = []
    with closing(Purger(engine, outcomes.append)) as purger:
        purger.purge(PurgeRange(1, CF_DEFAULT, b"", None))
    assert (outcomes, purges) == ([RangePurged(1, CF_DEFAULT)], [])
    assert next(engine.scan(CF_DEFAULT, b"0000/", None, limit=1, deleted_max=10))[0] == KEYS[1]


async def forced(engine):
    reclaimer = Reclaimer(engine, pytest.fail)
    try:
        reclaimer.compact(begin=True)
        while (state := reclaimer.compact(begin=False)).is_running:
            await asyncio.sleep(0.01)
        return state
    finally:
        await reclaimer.stop()


@pytest.mark.thorough
@pytest.mark.parametrize("room_bytes", [-MIB // 8, MIB // 2], ids=["not even for a flush", "not for a file"])
async def test_a_forced_compaction_does_not_fill_the_disk_and_says_so(engine, purges, disk, room_bytes):
    tables = engine.tables(CF_DEFAULT)
    leave_room(disk, engine, room_bytes)
    assert MIB // 16 < (await forced(engine)).lacking_bytes < 4 * MIB
    assert set(tables[:-1]) <= set(engine.tables(CF_DEFAULT))
    assert bool(purges) == (room_bytes > 0)


@pytest.mark.thorough
async def test_a_forced_compaction_goes_file_by_file_on_a_nearly_full_disk(engine, purges, disk):
    tables = engine.tables(CF_DEFAULT)
    leave_room(disk, engine, 4 * MIB)
    assert not (await forced(engine)).lacking_bytes
    assert set(tables).isdisjoint(engine.tables(CF_DEFAULT))
    assert sum(end != b"" for _, _, end in purges) == len(tables)


async def test_a_forced_compaction_without_room_ends_if_files_begin_with_the_same_key(tmp_path, monkeypatch):
    """Files on level 0 do, if a row is written again and again."""
    engine, polls = open_rocks(tmp_path, RocksOptions(level0_compaction_trigger_files=8)), iter(range(200))

    def room_bytes(_self):
        assert next(polls, None) is not None, "it goes on for ever, and the store does nothing else"
        return MIB // 8

    try:
        for _ in range(4):
            batch = engine.batch()
            batch.put(CF_DEFAULT, b"hot", Random(1).randbytes(MIB // 4))
            engine.write(batch)
            engine.flush()
        monkeypatch.setattr(Reclaimer, "_room_bytes", room_bytes)
        assert (await forced(engine)).lacking_bytes
        assert next(polls, None) is not None
    finally:
        engine.close()


def test_a_compaction_needs_room_for_two_levels_at_a_time():
    files = [(0, b"a", b"c", 1), (0, b"c", b"m", 2), (5, b"a", b"f", 10), (5, b"g", b"p", 20), (5, b"q", b"z", 40)]
    files += [(6, b"a", b"b", 100), (6, b"c", b"f", 200), (6, b"g", b"z", 400)]
    tables = [Table(CF_DEFAULT, "", *file, 1) for file in files]
    assert room_to_compact(tables, b"a", b"b") == 310
    assert room_to_compact(tables[:5], b"a", b"b") == 33
    assert room_to_compact(tables[5:], b"a", b"b") == 100
