"""Only a store's own files make way for the new store."""

import os

import pytest

from flaredb.engine.ballast import FileSystem
from flaredb.engine.rocks import open_rocks
from flaredb.model.errors import ConfigError
from flaredb.server.store import damaged_directory
from flaredb.server.store.damaged_directory import HEALTH_FILE, MARK, Health, read_health, set_aside, write_health

FOREIGN = {"lost+found", "store.log"}


@pytest.fixture
def directory(tmp_path):
    engine = open_rocks(tmp_path)
    batch = engine.batch()
    batch.put("default", b"key", b"value")
    engine.write(batch)
    engine.close()
    write_health(tmp_path, Health(7, 4))
    (tmp_path / "lost+found").mkdir()
    (tmp_path / "store.log").touch()
    return tmp_path


def value_in(directory):
    engine = open_rocks(directory)
    try:
        return engine.get("default", b"key")
    finally:
        engine.close()


@pytest.mark.parametrize(("used", "is_of_05", "is_kept"), [(0.1, False, True), (0.7, False, False), (0.7, True, True)])
def test_old_files_are_kept_unless_their_room_is_needed(directory, monkeypatch, used, is_of_05, is_kept):
    capacity = sum(file.stat().st_size for file in directory.iterdir()) / used
    monkeypatch.setattr(damaged_directory, "file_system", lambda _: FileSystem(capacity, capacity * (1 - used), 0))
    if is_of_05:
        (directory / MARK).write_text("a bad block\n")
    set_aside(directory, is_allowed=not is_of_05, may_delete=True)
    assert [value_in(aside) for aside in directory.glob("damaged-*")] == [b"value"] * is_kept
    assert {name for name in os.listdir(directory) if not name.startswith("damaged-")} - {"LOCK", "BALLAST"} == FOREIGN


def test_the_next_start_finishes_an_interrupted_move(directory, monkeypatch):
    """It may come days later, and has not checked the other replicas. So it deletes nothing, even on a full disk."""
    monkeypatch.setattr(damaged_directory, "file_system", lambda _: FileSystem(100_000, 1, 0))

    def fail_at_tables(source, target):
        if source.suffix == ".sst":
            raise OSError("interrupted")
        os.rename(source, target)

    with monkeypatch.context() as patch:
        patch.setattr(os, "replace", fail_at_tables)
        with pytest.raises(ConfigError, match="interrupted"):
            set_aside(directory, is_allowed=True, may_delete=True)
    set_aside(directory)
    assert [value_in(each) for each in (directory, *directory.glob("damaged-*"))] == [None, b"value"]


def test_a_damaged_record_names_no_other_store(directory):
    file = directory / HEALTH_FILE
    assert read_health(directory) == Health(7, 4)
    file.write_text(file.read_text().replace(":4", ":5"))
    assert read_health(directory) == Health()
