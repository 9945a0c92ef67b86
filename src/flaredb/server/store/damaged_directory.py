"""What a data directory records of its damage, and how its files make way for a new store (docs/design/disks.md)."""

import fcntl
import logging
import os
import re
import shutil
import time
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from zlib import crc32

import msgspec

from flaredb.engine.ballast import Ballast, file_system
from flaredb.engine.base import EngineError
from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_options import RocksOptions
from flaredb.model.errors import ConfigError
from flaredb.model.ids import StoreId
from flaredb.model.region import Region
from flaredb.server.data_format import write_durably
from flaredb.server.observe.logs import log_event
from flaredb.store.replicas.bootstrap import load_regions, read_store_ident
from flaredb.support.durable import sync_directory
from flaredb.wire.records import StateCorrupted

HEALTH_FILE = "HEALTH"
MARK = "DAMAGED"
"""The files are given up."""

ASIDE = "damaged-"
FREE_SHARE_MIN = 0.3
"""The old files are kept if this share of the disk, or nearly all free space, is left beside twice as many new ones."""

UNVERIFIED_FILE = "UNVERIFIED"
UNVERIFIED = (
    "these files may hold the last copy of some rows, and are never deleted automatically: save missing rows with "
    "flaredb disk export, or move the folder to another disk to free its room (docs/recovery.md, Files are damaged)"
)

_OWN = re.compile(
    r"\d+\.(sst|log|dbtmp)|(MANIFEST|OPTIONS)-\d+(\.dbtmp)?|LOG(\.old\.\d+)?|rocksdict-config\.json"
    r"|CURRENT|IDENTITY|SYNCED|VERSION|snap|loading|cut-.+-at-\d+"
)
"""Anything else, such as lost+found, certificates or a log file, stays where it is."""

log = logging.getLogger(__name__)


class Health(msgspec.Struct):
    """The file HEALTH: JSON, and its CRC-32 on a second line. It can be read even if the engine does not open."""

    cluster_id: int = 0
    store_id: int = 0
    damage: list[str] = []
    stopped_by: str = ""
    """The damage that has ended the last process."""
    stalled_regions: list[int] = []
    """Regions whose log that process could not apply."""
    format: int = 1
    unreadable_since_s: int = 0
    """Unix time of the first read error among the damage; 0: none."""


def read_health(data_dir: str) -> Health:
    """The record; an empty one if the file is missing or damaged."""
    with suppress(OSError, ValueError, msgspec.MsgspecError):
        text, checksum = Path(data_dir, HEALTH_FILE).read_bytes().splitlines()
        if crc32(text) == int(checksum):
            return msgspec.json.decode(text, type=Health)
    return Health()


def write_health(data_dir: str, health: Health) -> None:
    """Save the record. If the disk refuses it, the next process meets the damage again."""
    text = msgspec.json.encode(health)
    with suppress(OSError):
        write_durably(Path(data_dir, HEALTH_FILE), f"{text.decode()}\n{crc32(text)}\n")


def stored_regions(data_dir: str, health: Health, options: RocksOptions) -> list[Region] | None:
    """The regions in the files; [] if their list cannot be read, and None if they are another store's."""
    options = replace(options, is_compaction_paused=True, accepts_bad_tables=True)
    with suppress(EngineError, StateCorrupted), closing(open_rocks(data_dir, options)) as engine:
        if read_store_ident(engine) not in (None, (health.cluster_id, health.store_id)):
            return None
        return load_regions(engine, StoreId(health.store_id))
    return []


def set_aside(data_dir: str, *, is_allowed: bool = False, may_delete: bool = False) -> None:
    """Move the store's files into a subdirectory. With ``may_delete``, delete them if the new store needs their room.

    Without ``is_allowed``, it only finishes what an earlier process has decided. That may be long ago, so it
    deletes nothing. Errors: ConfigError.
    """
    directory = Path(data_dir)
    if not is_allowed and not os.path.exists(directory / MARK):
        return
    try:
        with (directory / "LOCK").open("a") as lock:
            fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)  # as the engine does
            Ballast(directory).shrink(0)
            if is_allowed:
                write_durably(directory / MARK, "")
            _clear(directory, may_delete=is_allowed and may_delete)
    except OSError as error:
        raise ConfigError(f"storage.data-dir: the damaged files in {data_dir} cannot be set aside: {error}") from error


def _clear(directory: Path, may_delete: bool) -> None:
    """The mark goes last, so the next start finishes an interrupted run."""
    mark, disk = directory / MARK, file_system(directory)
    target = directory / f"{ASIDE}{time.strftime('%Y%m%dT%H%M%S', time.gmtime(mark.stat().st_mtime))}"
    target.mkdir(mode=0o700, exist_ok=True)
    for name in own_files(directory):
        os.replace(directory / name, target / name)
    size_bytes = sum(file.stat().st_size for file in target.iterdir())
    if not may_delete:
        with suppress(OSError):
            write_durably(target / UNVERIFIED_FILE, f"{UNVERIFIED}\n")
        log_event(log, logging.ERROR, "a damaged data directory was set aside", file=str(target), advice=UNVERIFIED)
    elif disk.free - 2 * size_bytes >= min(FREE_SHARE_MIN * disk.capacity, 0.95 * disk.free):
        log_event(log, logging.WARNING, "a damaged data directory was set aside", file=str(target))
    else:
        shutil.rmtree(target)
        log_event(log, logging.WARNING, "damaged files were deleted to make room", size_bytes=size_bytes)
    (directory / HEALTH_FILE).unlink(missing_ok=True)
    sync_directory(directory)
    mark.unlink()
    sync_directory(directory)


def own_files(directory: Path) -> list[str]:
    """The names of the files and folders that hold the store's data. Errors: OSError."""
    return [*filter(_OWN.fullmatch, os.listdir(directory))]
