"""A store gives up its files only for confirmed damage, and deletes only what other replicas have vouched for."""

import asyncio
import os
import tempfile
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from flaredb.engine.ballast import FileSystem
from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_options import RocksOptions
from flaredb.model.damage import SOUND
from flaredb.server.admin.checking import CheckService
from flaredb.server.data_format import claim_format
from flaredb.server.settings.settings import load_store_settings
from flaredb.server.store import damaged_directory, replacement
from flaredb.server.store.damaged_directory import UNVERIFIED_FILE, Health, read_health, write_health
from flaredb.store.replacement import decision
from flaredb.store.replicas.bootstrap import write_region, write_store_ident
from tests.patience import HANG_S
from tests.store.replicas.test_other_replicas import HIGH, LOW


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("owner", "opens", "checked", "is_kept"),
    [
        (1, True, [LOW], False),
        (1, True, [], True),
        (1, True, [HIGH], True),
        (1, False, [LOW], True),
        (1, False, [LOW, HIGH], False),
        (2, True, [LOW, HIGH], True),
    ],
)
async def test_files_that_nobody_has_vouched_for_are_kept(tmp_path, monkeypatch, owner, opens, checked, is_kept):
    with closing(open_rocks(tmp_path)) as engine:
        write_region(LOW, batch := engine.batch())
        engine.write(batch)
        write_store_ident(engine, 7, owner)
    if not opens:
        (tmp_path / "CURRENT").write_text("damaged")
    write_health(tmp_path, Health(7, 1, stopped_by="a bad block"))
    monkeypatch.setattr(damaged_directory, "file_system", lambda _: FileSystem(100_000, 1, 0))
    monkeypatch.setattr(replacement, "PdClient", lambda *_, **__: AsyncMock())
    monkeypatch.setattr(replacement, "_call", AsyncMock(return_value=""))
    monkeypatch.setattr(decision, "check_dispensable", AsyncMock(return_value=checked))
    (file := tmp_path / "store.toml").write_text(f'[storage]\ndata-dir = "{tmp_path}"\n')
    await replacement.Replacement(load_store_settings(file, {}), None).prepare_directory(RocksOptions())
    assert not (tmp_path / "CURRENT").exists()
    assert any(tmp_path.rglob("*.sst")) is is_kept
    assert ["disk export" in note.read_text() for note in tmp_path.rglob(UNVERIFIED_FILE)] == [True] * is_kept


BLOCK, LOST = "000007.sst cannot be read", "the disk has lost writes that were synced"


@pytest.mark.parametrize(
    ("before", "meanwhile", "ends"), [([BLOCK], [], True), ([BLOCK, LOST], [], False), ([BLOCK], ["8.sst"], False)]
)
async def test_a_clean_check_ends_only_damage_that_it_would_have_found(tmp_path, monkeypatch, before, meanwhile, ends):
    monkeypatch.setattr(replacement, "_call", lambda _pd, report: report)
    (file := tmp_path / "store.toml").write_text(f'[storage]\ndata-dir = "{tmp_path}"\n')
    store = replacement.Replacement(load_store_settings(file, {}), None)
    for reason in before + meanwhile:
        store.note_damage(reason)
    assert bool(store.note_sound(None, before)) is ends
    assert read_health(tmp_path).damage == ([] if ends else before + meanwhile)


@pytest.fixture
def dispensable(tmp_path, monkeypatch):
    """The Replacement of a store that no region needs, and the store's table file."""
    with closing(open_rocks(tmp_path)) as engine:
        (batch := engine.batch()).put("default", b"key", bytes(range(256)))
        engine.write(batch)
    monkeypatch.setattr(replacement, "PdClient", lambda *_, **__: AsyncMock())
    monkeypatch.setattr(replacement, "_call", AsyncMock(return_value=""))
    monkeypatch.setattr(decision, "check_dispensable", AsyncMock(return_value=[LOW, HIGH]))
    (file := tmp_path / "store.toml").write_text(f'[storage]\ndata-dir = "{tmp_path}"\n')
    return replacement.Replacement(load_store_settings(file, {}), None), next(tmp_path.glob("*.sst"))


def spoil(file):
    file.write_bytes(b"spoilt" + file.read_bytes()[6:])


@pytest.mark.thorough
@pytest.mark.parametrize("lasts", [False, True])
@pytest.mark.parametrize("pattern", ["*.sst", "MANIFEST-*", "CURRENT", "VERSION", "received"])
async def test_a_start_gives_up_the_files_only_if_the_damage_lasts(tmp_path, dispensable, pattern, lasts):
    store, table = dispensable
    claim_format(tmp_path)
    (snapshot := tmp_path / "received").touch()
    file = next(tmp_path.glob(pattern))
    name = f"snapshot file {file} is damaged: it" if file == snapshot else file.name
    write_health(tmp_path, Health(7, 1, [], f"{name} cannot be read: Input/output error", [5], unreadable_since_s=1))
    if lasts:
        file.unlink() if file == snapshot else spoil(file)
    await store.prepare_directory(RocksOptions())
    assert table.exists() is not lasts
    assert read_health(tmp_path) == (Health() if lasts else Health(7, 1))
    assert replacement._call.call_args.args[1].obstacle == ("" if lasts else SOUND)


@pytest.mark.parametrize("fault", ["passing", "bad block", "lost writes"])
async def test_a_running_store_leaves_only_if_the_damage_lasts(tmp_path, dispensable, fault):
    (store, table), outcomes = dispensable, asyncio.Queue()

    async def on_sound(known):
        await store.note_sound(None, known)
        await outcomes.put("stays")

    with closing(open_rocks(tmp_path)) as engine:
        if fault == "bad block":
            spoil(table)
        check = CheckService(engine, store.note_damage, None, lambda: [*store.health.damage], on_sound)
        store.start(None, check.confirm_damage, lambda _reason: outcomes.put("leaves"))
        try:
            for expected in ["stays"] * 2 if fault == "passing" else ["leaves"]:
                store.note_damage(LOST if fault == "lost writes" else f"{table.name} cannot be read: I/O error")
                assert await asyncio.wait_for(outcomes.get(), HANG_S) == expected
        finally:
            await store.stop()
    assert bool(read_health(tmp_path).damage) is (fault != "passing")


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=1_000)
    monkeypatch.setattr(replacement, "time", SimpleNamespace(time=lambda: clock.now_s))
    return clock


@pytest.mark.parametrize("lasts", [False, True])
async def test_starts_during_an_outage_of_reads_keep_the_files(tmp_path, dispensable, clock, lasts):
    store, table = dispensable
    sound = table.read_bytes()
    write_health(tmp_path, Health(7, 1, [], f"{table.name} cannot be read: Input/output error"))
    spoil(table)
    for _ in range(2):
        await store.prepare_directory(RocksOptions())
        assert table.exists()
        clock.now_s += 35
    if not lasts:
        table.write_bytes(sound)
    await store.prepare_directory(RocksOptions())
    assert table.exists() is not lasts
    assert read_health(tmp_path) == (Health() if lasts else Health(7, 1))


async def test_a_running_store_outlasts_each_short_outage_of_reads(dispensable, clock, monkeypatch):
    (store, table), outcomes = dispensable, asyncio.Queue()
    monkeypatch.setattr(replacement, "PAUSE_MS_MAX", 1)

    async def confirm():
        clock.now_s += 5
        if clock.now_s <= until_s:
            return True
        await store.note_sound(None, [*store.health.damage])
        await outcomes.put("stays")
        return False

    store.start(None, confirm, lambda _reason: outcomes.put("leaves"))
    try:
        for outage_s, expected in ((40, "stays"), (40, "stays"), (90, "leaves")):
            until_s = clock.now_s + outage_s
            store.note_damage(f"{table.name} cannot be read: Input/output error")
            assert await asyncio.wait_for(outcomes.get(), HANG_S) == expected
    finally:
        await store.stop()


@pytest.mark.skipif(not os.path.isdir("/dev/shm"), reason="there is no /dev/shm")
async def test_a_check_needs_no_room_for_temporary_files(tmp_path, dispensable, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "takes no files"))
    with closing(open_rocks(tmp_path)) as engine:
        check = CheckService(engine, lambda _: None, known_damage=lambda: [dispensable[1].name])
        assert not await check.confirm_damage()
        spoil(dispensable[1])
        assert await check.confirm_damage()
