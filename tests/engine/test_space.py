"""The ballast and the reserve of the RocksDB engine, on a faked small disk."""

import os
from random import Random

import pytest

from flaredb.engine import ballast
from flaredb.engine.ballast import BALLAST_FILE, START_BYTES
from flaredb.engine.base import ALL_CFS, CF_DEFAULT
from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_options import RocksOptions
from flaredb.engine.rocks_space import SHARED_BYTES
from flaredb.local.waiting import wait_until
from flaredb.model.limits import GIB, KIB, MIB
from flaredb.store.health.space import StoreSpace
from tests.engine.small_disk import SmallDisk
from tests.patience import HANG_S


@pytest.fixture
def disk(tmp_path, monkeypatch):
    return SmallDisk(monkeypatch, tmp_path, 128 * MIB)


@pytest.fixture
def engine(disk):
    engine = open_rocks(disk.directory)
    yield engine
    engine.close()


def write(engine, size_bytes, key=b"k"):
    batch = engine.batch()
    batch.put(CF_DEFAULT, key, Random(key).randbytes(size_bytes))
    engine.write(batch)


def ballast_bytes(disk):
    return (disk.directory / BALLAST_FILE).stat().st_size


@pytest.mark.thorough
def test_the_ballast_follows_the_data(disk, engine):
    engine.space()
    assert START_BYTES < ballast_bytes(disk) < MIB
    for number in range(16):
        write(engine, MIB, b"%d" % number)
    engine.flush()
    engine.space()
    assert 2 * MIB < ballast_bytes(disk) < 4 * MIB
    batch = engine.batch()
    batch.delete_range(CF_DEFAULT, b"", None)
    engine.write(batch)
    engine.purge(CF_DEFAULT, b"", None)
    engine.space()
    engine.close()
    assert ballast_bytes(disk) < MIB


def test_a_few_rows_in_each_family_leave_the_ballast_small_and_room_to_work(disk, engine):
    for number in range(50):
        batch = engine.batch()
        for cf in ALL_CFS:
            batch.put(cf, b"%d" % number, bytes(50))
        engine.write(batch)
    engine.space()
    disk.fill()
    assert ballast_bytes(disk) < MIB
    assert engine.space().room_bytes > engine.space().last_bytes


def test_a_tool_that_only_opens_the_engine_makes_no_ballast(disk, engine):
    engine.close()
    assert not (disk.directory / BALLAST_FILE).exists()


def test_syncs_get_the_ballast_piece_by_piece_but_not_the_part_for_the_next_start(disk, engine):
    engine.space()
    whole_bytes, syncs = ballast_bytes(disk), 0
    disk.fill()
    assert engine.space().spare_bytes < 0 < engine.space().room_bytes
    while engine.make_room():
        assert disk.free_bytes < 64 * KIB or not syncs
        engine.sync()
        disk.fill()
        write(engine, 100, b"%d" % syncs)
        syncs += 1
    assert syncs >= 4
    assert START_BYTES <= ballast_bytes(disk) < whole_bytes


@pytest.mark.thorough
def test_starts_on_a_disk_without_a_free_byte_fit_and_leave_ballast_for_the_next(disk, engine):
    write(engine, 1_000)
    engine.space()
    engine.close()
    for _ in range(4):
        disk.fill()
        again = open_rocks(disk.directory)
        try:
            assert disk.free_bytes > 0
            assert again.get(CF_DEFAULT, b"k")
            assert again.space().room_bytes > 0
        finally:
            again.close()
        assert ballast_bytes(disk) >= START_BYTES


def test_a_copy_of_the_ballast_that_takes_no_space_is_made_anew(disk, engine):
    engine.close()
    with (disk.directory / BALLAST_FILE).open("wb") as file:
        file.truncate(64 * MIB)
    open_rocks(disk.directory).close()
    assert ballast_bytes(disk) == 0


@pytest.mark.thorough
def test_rocksdb_compacts_only_while_that_fits(disk, engine):
    for _ in range(3):
        write(engine, MIB)
        engine.flush()
    disk.fill(MIB)
    engine.space()
    for _ in range(3):
        write(engine, 10)
        engine.flush()
    assert len(engine.tables(CF_DEFAULT)) == 6
    disk.foreign_bytes = 0
    engine.space()
    assert not engine.room.is_paused


def test_a_file_system_without_sizes_is_never_full(engine, monkeypatch):
    monkeypatch.setattr(os, "statvfs", lambda _path: os.statvfs_result([0] * 10))
    assert engine.space().spare_bytes > GIB
    assert engine.make_room(GIB)


@pytest.mark.parametrize(
    ("capacity_bytes", "table_bytes", "kept_bytes"),
    [(16 * MIB, 0, 4 * MIB), (500 * GIB, MIB, 32 * MIB), (5 * GIB, 4 * GIB, 256 * MIB), (500 * GIB, GIB, 512 * MIB)],
)
def test_the_reserve_follows_the_disk_and_the_data(capacity_bytes, table_bytes, kept_bytes):
    options = RocksOptions().for_disk(capacity_bytes)
    options.validate()
    assert options.kept_bytes(capacity_bytes, table_bytes) == kept_bytes


@pytest.mark.thorough
def test_a_roomy_disk_is_looked_at_seldom_and_the_ballast_still_covers_the_writes_in_between(disk, monkeypatch):
    disk.capacity_bytes = 8 * GIB
    engine = open_rocks(disk.directory)
    covered, poll = [], engine.room.poll

    def checked_poll():
        covered.append(ballast_bytes(disk) - START_BYTES - 2 * engine.room._unflushed_bytes())
        return poll()

    try:
        space = StoreSpace(engine, heeds=True)
        monkeypatch.setattr(engine.room, "poll", checked_poll)
        for number in range(1_000):
            assert space.is_roomy_for_write(8 * KIB, 0)
            write(engine, 8 * KIB, b"entry %d" % number)
            write(engine, 8 * KIB, b"row %d" % number)
        assert len(covered) < 100, "200 without the surplus"
        assert min(covered) > 0
        disk.fill(left_bytes=MIB)
        assert engine.space().surplus_bytes == 0
    finally:
        engine.close()


@pytest.mark.thorough
def test_work_on_a_full_disk_writes_neither_messages_nor_options(disk, engine):
    def own_files():
        return {path.name: path.stat().st_size for path in disk.directory.glob("[LO]*")}

    engine.space()
    disk.fill()
    engine.space()
    before = own_files()
    for _ in range(10):
        write(engine, 20 * KIB)
        assert engine.make_room_to_purge(CF_DEFAULT, b"", None)
        engine.purge(CF_DEFAULT, b"", None)
        engine.space()
    assert own_files() == before


def test_xfs_gets_a_margin_from_the_ballast(disk, engine, monkeypatch):
    monkeypatch.setattr(ballast, "file_system_type", lambda _path: "xfs")
    engine.space()
    disk.fill()
    assert engine.make_room()
    assert disk.free_bytes > MIB
    assert engine.space().room_bytes > engine.space().last_bytes


def test_the_ballast_is_cut_only_between_its_allocations(tmp_path, monkeypatch):
    starts, rng, file = {0}, Random(1), ballast.Ballast(tmp_path)

    def allocate(descriptor, offset, size_bytes):
        starts.difference_update([start for start in starts if start > offset])
        starts.add(offset + size_bytes)
        os.ftruncate(descriptor, offset + size_bytes)

    monkeypatch.setattr(ballast, "_allocate", allocate)
    for _ in range(50):
        file.grow(rng.randrange(40 * MIB))
        file.shrink(wanted_bytes := rng.randrange(file.size_bytes))
        assert file.size_bytes in starts
        assert 0 <= wanted_bytes - file.size_bytes <= max(wanted_bytes // 32, 16 * KIB)


def test_a_sync_waits_if_the_ballast_frees_nothing(disk, engine):
    engine.space()
    disk.fill(left_bytes=-MIB)
    assert not engine.make_room()


@pytest.mark.thorough
def test_a_large_ballast_keeps_room_for_a_pd_on_the_same_disk_while_it_can(disk, engine):
    write(engine, 16 * MIB)
    engine.flush()
    # RocksDB moves so large a table down a level, and a running compaction would get the whole ballast.
    assert wait_until(lambda: engine.tables(CF_DEFAULT)[0].level and not engine.stats()["running_compactions"], HANG_S)
    engine.space()
    free = []
    for _ in range(12):
        disk.fill()
        engine.space()
        free.append(disk.free_bytes)
    assert free[1] >= SHARED_BYTES > free[-1]
    assert engine.space().room_bytes > engine.space().last_bytes
