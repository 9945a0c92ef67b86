"""The directory that a killed process or a power cut would leave, taken from a running engine."""

import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from flaredb.engine.base import EngineFailed
from flaredb.engine.rocks import RocksEngine


def _copy_unless_gone(source: str, target: str) -> None:
    """Files that are obsolete already may still be deleted in the background."""
    with suppress(FileNotFoundError):
        shutil.copy2(source, target)


def copy_live(source: str | Path, copy: Path) -> None:
    """Copy the directory of an open engine that neither flushes nor compacts."""
    shutil.copytree(source, copy, copy_function=_copy_unless_gone, dirs_exist_ok=True)
    for manifest in copy.glob("MANIFEST-*"):
        if manifest.name != (copy / "CURRENT").read_text().strip():
            manifest.unlink()  # one of those; tests damage the only one


def kill(engine: RocksEngine, copy: Path) -> None:
    """Copy the engine's synced directory to `copy` as it stands, then close the engine.

    Background flushes and compactions are ended first: they remove files, and a copy made file by file
    beside them would be a state that never was on disk. The flush on closing is refused after that, which is
    what we want: the log alone must carry the data.
    """
    engine.sync()
    engine._database.cancel_all_background(True)
    copy_live(engine.path, copy)
    with pytest.raises(EngineFailed, match="Shutdown in progress"):
        engine.close()
