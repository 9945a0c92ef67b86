"""The data directory of several stores, with store-1, store-2 and so on. No start overlooks a store's data."""

import fcntl
import logging
import os
from contextlib import closing, suppress
from pathlib import Path

from flaredb.engine.ballast import BALLAST_FILE, make_room_to_start
from flaredb.engine.base import EngineError
from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_options import RocksOptions
from flaredb.model.errors import ConfigError
from flaredb.server.data_format import check_format
from flaredb.server.store.damaged_directory import HEALTH_FILE, MARK, own_files
from flaredb.store.replicas.bootstrap import is_bootstrapped, read_store_ident
from flaredb.support.durable import sync_directory
from flaredb.wire.records import StateCorrupted

MOVING = "store-1/MOVING"
"""Exists while a single store's files are moved there."""

TO_HAVE_FEWER = (
    "to have fewer stores, remove the last ones from the cluster first (flaredb ctl store delete ID --wait), "
    "then delete their directories"
)

log = logging.getLogger(__name__)


def numbers_in(directory: Path) -> list[int]:
    """Numbers of the stores that have files in ``directory``, ascending. One that cannot be read may have some."""
    found = {path.parent for path in directory.glob("store-*/*")}
    found |= {path for path in directory.glob("store-*") if not os.access(path, os.R_OK)}
    names = (path.name.removeprefix("store-") for path in found)
    return sorted({int(name) for name in names if name.isdecimal()})


def check(directory: Path, count: int) -> None:
    """Errors: ConfigError unless ``count`` stores, or with 0 a single one, cover all data in the directory."""
    numbers = numbers_in(directory)
    if not numbers:
        return
    if not count:
        raise ConfigError(
            f"{directory} has the data of several stores ({_names(numbers)}): start them with "
            f"--processes {numbers[-1]}, or give a new store a --data-dir of its own"
        )
    if os.path.exists(directory / "CURRENT") and not os.path.exists(directory / MOVING):
        free = numbers[-1] + 1
        raise ConfigError(
            f"{directory} has the data of one more store beside {_names(numbers)}, as after a start without "
            "--processes: stop it, move its files (all but the directories store-N) to the new directory "
            f"{directory / f'store-{free}'}, and start with --processes {free}"
        )
    if others := [number for number in numbers if number > count]:
        raise ConfigError(
            f"{directory} also has the data of {_names(others)}: start with --processes {numbers[-1]}; {TO_HAVE_FEWER}"
        )


def move_single_store(directory: Path) -> None:
    """Make the store whose files are in ``directory`` itself the first of several, or finish an interrupted move.

    Errors: ConfigError, also if that store is running.
    """
    try:
        is_single = directory.is_dir() and not numbers_in(directory) and _has_database(directory)
        if is_single or os.path.exists(directory / MOVING):
            with suppress(StateCorrupted):
                check_format(directory)
            if is_single and _is_of_pd(directory):
                raise ConfigError(f"{directory} holds the data of PD; give the stores a --data-dir of their own")
            with (directory / "LOCK").open("a") as lock:
                fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)  # as the engine does
                _move(directory)
    except BlockingIOError as error:
        raise ConfigError(f"{directory} is in use by a running store: stop that one first") from error
    except OSError as error:
        raise ConfigError(f"the store in {directory} cannot be moved to store-1: {error}") from error


def _has_database(directory: Path) -> bool:
    """Also true for a damaged one. Names such as snap, VERSION or 1.log alone may be of anybody's files."""
    has_health = os.path.exists(directory / HEALTH_FILE)
    return has_health or any(
        name.startswith(("CURRENT", "MANIFEST-")) or name.endswith(".sst") for name in own_files(directory)
    )


def _is_of_pd(directory: Path) -> bool:
    """Its files have the same names as those of a store that has no file HEALTH yet."""
    if os.path.exists(directory / HEALTH_FILE):
        return False
    options = RocksOptions(is_compaction_paused=True)
    with suppress(EngineError, StateCorrupted), closing(open_rocks(directory, options)) as engine:
        return read_store_ident(engine) is None and is_bootstrapped(engine)
    return False


def _move(directory: Path) -> None:
    """CURRENT goes last, so that no release starts a store on a half-moved directory."""
    mark = directory / MOVING
    target = mark.parent
    make_room_to_start(directory)
    target.mkdir(mode=0o700, exist_ok=True)
    if target.stat().st_dev != directory.stat().st_dev:
        raise OSError("that is on another file system, so move its files yourself")
    mark.touch()
    for names in ((), {*own_files(directory), HEALTH_FILE, MARK, BALLAST_FILE} - {"CURRENT"}, ("CURRENT",)):
        for name in names:
            with suppress(FileNotFoundError):
                os.rename(directory / name, target / name)
        sync_directory(target)
        sync_directory(directory)
    mark.unlink()
    sync_directory(target)
    (directory / "LOCK").unlink()
    log.info("the files of the store in %s were moved to %s", directory, target)


def _names(numbers: list[int]) -> str:
    return ", ".join(f"store-{number}" for number in numbers)
