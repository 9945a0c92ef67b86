"""A damaged store on a full disk deletes its files only if other replicas have vouched for all that they hold."""

from contextlib import closing
from unittest.mock import AsyncMock

import pytest

from flaredb.engine.ballast import FileSystem
from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_options import RocksOptions
from flaredb.server.settings.settings import load_store_settings
from flaredb.server.store import damaged_directory, replacement
from flaredb.server.store.damaged_directory import UNVERIFIED_FILE, Health, read_health, write_health
from flaredb.store.replacement import decision
from flaredb.store.replicas.bootstrap import write_region, write_store_ident
from tests.store.replicas.test_other_replicas import HIGH, LOW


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
