"""``flaredb backup`` on a place with several backups, without a cluster."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from flaredb.backup.manifest import Chunk, Manifest, RegionBackup, write_manifest
from flaredb.backup.restore import Told
from flaredb.backup.storage import open_storage
from tests.cli.rig import Ran, run


@pytest.fixture
def place(tmp_path: Path) -> str:
    """Has a backup of everything, then one of a prefix, then an empty one."""
    region = RegionBackup(1, "", "", 1, 1, 5, 6, [Chunk("00", "default", 3, 9)])
    for backup_id, start, end, regions in (
        ("1", b"", b"", [region]),
        ("2", b"user/", b"user0", [region]),
        ("3", b"", b"", []),
    ):
        bounds = start.hex(), end.hex()
        write_manifest(
            open_storage(str(tmp_path)), Manifest(backup_id, 7, "", "0.1", *bounds, 0, 12, ["default"], regions)
        )
    return str(tmp_path)


@pytest.fixture
def restore(place: str, monkeypatch: pytest.MonkeyPatch) -> Callable[..., Ran]:
    """Runs ``flaredb backup restore PLACE`` up to where it would ask the cluster."""

    def run_with_pd(*_: Any, **_options) -> Told:
        return Told(3, 9)

    monkeypatch.setattr("flaredb.cli.backup.restore.run_with_pd", run_with_pd)
    for name in ("protection_for", "_note_succession", "_warn_of_damage"):
        monkeypatch.setattr(f"flaredb.cli.backup.restore.{name}", lambda *_: None)
    return lambda *arguments: run("backup", "restore", place, *arguments)


def test_the_list_shows_of_what_each_backup_is(place: str) -> None:
    lines = run("backup", "list", place, "-o", "tsv").out.splitlines()
    assert [line.split("\t")[3] for line in lines] == ["range", "everything", "[b'user/', b'user0')", "everything"]


@pytest.mark.parametrize(
    "bounds", [["--prefix", ""], ["--start", ""], ["--start", "a", "--end", ""], ["--start", "", "--end", "a"]]
)
def test_an_empty_variable_is_not_taken_for_everything(place: str, bounds: list[str]) -> None:
    for arguments in (["restore", place, "1", "--replace"], ["create", place]):
        ran = run("backup", *arguments, *bounds)
        assert (ran.code, "does not name a range" in ran.err) == (2, True), ran


def test_a_named_backup_must_have_the_range_that_is_asked_for(restore: Callable[..., Ran]) -> None:
    ran = restore("2", "--start", "user/")
    assert (ran.code, "backup 2 has only [user/, user0)" in ran.err) == (1, True)
    for chosen in (("1",), ("2",), ("2", "--prefix", "user/"), ("2", "--start", "user/1", "--end", "user/2")):
        ran = restore(*chosen)
        assert (ran.code, ran.err) == (0, "")
