"""Data directories say which version used them, and a newer version's is refused with the reason."""

from pathlib import Path

import pytest

from flaredb import __version__
from flaredb.cli.main import main
from flaredb.engine.base import EngineError
from flaredb.engine.rocks import open_rocks
from flaredb.model.errors import ConfigError
from flaredb.server.data_format import FORMAT, VERSION_FILE, check_format, claim_format
from flaredb.server.pd.node import open_engine
from flaredb.wire.records import StateCorrupted


def test_a_directory_names_its_format_and_the_version_that_used_it(tmp_path: Path) -> None:
    claim_format(tmp_path / "new")
    assert (tmp_path / "new" / VERSION_FILE).read_text() == f"format {FORMAT}\nFlareDB {__version__}\n"
    claim_format(tmp_path / "new")


def test_older_directories_are_taken_over(tmp_path: Path) -> None:
    check_format(tmp_path)
    (tmp_path / VERSION_FILE).write_text("format 1\nFlareDB 0.0.9\n")
    claim_format(tmp_path)
    assert __version__ in (tmp_path / VERSION_FILE).read_text()


def test_a_directory_of_a_newer_version_is_refused_and_left_alone(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    open_rocks(tmp_path).close()
    newer = f"format {FORMAT + 1}\nFlareDB 99.0\n"
    (tmp_path / VERSION_FILE).write_text(newer)
    reason = f"used by FlareDB 99.0 and has format {FORMAT + 1}.* Start version 99.0 or newer on it"
    with pytest.raises(ConfigError, match=reason):
        open_engine(str(tmp_path))
    with pytest.raises(SystemExit, match="2"):
        main(["disk", "regions", str(tmp_path)])
    assert "99.0" in capsys.readouterr().err
    assert (tmp_path / VERSION_FILE).read_text() == newer


def test_a_damaged_file_is_no_old_directory(tmp_path: Path) -> None:
    for damage in ("", "format 2", "format x\nFlareDB 1\n"):
        (tmp_path / VERSION_FILE).write_text(damage)
        with pytest.raises(StateCorrupted, match=VERSION_FILE):
            claim_format(tmp_path)


def test_a_directory_that_cannot_be_written_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(EngineError, match=r"file/data: cannot open: .*Not a directory"):
        claim_format(tmp_path / "file" / "data")
