"""Turns errors of the library into the engine's own, by their text: the library raises only plain `Exception`s."""

import errno
import os
import re
from contextlib import suppress
from typing import NoReturn

from flaredb.engine.base import (
    BadBlock,
    BadTable,
    EngineCorrupted,
    EngineError,
    EngineFailed,
    EngineLocked,
    ScanPlace,
    TooManyDeleted,
)
from flaredb.engine.rocks_log import UNREADABLE
from flaredb.engine.rocks_mark import DataLost

_READS = "While pread|While reading file|While open a file for random read|While opening a file for sequentially"
"""As in env/io_posix.cc and env/fs_posix.cc. The same error of a write or a sync is no damage."""

_DAMAGE = (
    (rf"(?:{_READS}).*/([^/]+): ({'|'.join(map(os.strerror, UNREADABLE))})", "{0} cannot be read: {1}"),
    (
        r"Missing WAL with log number: (\d+)",
        "write-ahead log {0:0>6}.log is missing, and writes in it were synced",
    ),
    (
        r"Sst file size mismatch: (\S+)\. Expected (\d+), actual size (\d+)",
        "table file {0} has {2} bytes instead of {1}",
    ),
    (r"No such file or directory: .*?(\S*/\d+\.sst|\S+MANIFEST-\d+)", "file {0} is missing"),
)
"""Patterns of the library's messages, and what they mean."""

_DISK_FAILURES = tuple(
    map(os.strerror, (errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EROFS, errno.EMFILE, errno.ENFILE))
)


def make_private(directory: str) -> None:
    """Create the directory if it is missing, and give access to its owner only.

    Errors: OSError if it cannot be made.
    """
    os.makedirs(directory, mode=0o700, exist_ok=True)
    if os.stat(directory).st_mode & 0o077:
        with suppress(PermissionError):  # it belongs to another user, such as a mounted volume
            os.chmod(directory, 0o700)


def wal_files(path: str) -> list[os.DirEntry[str]]:
    """Write-ahead logs in the directory, oldest first."""
    with os.scandir(path) as entries:
        return sorted((e for e in entries if e.name.endswith(".log")), key=lambda entry: entry.name)


def file_size_bytes(entry: os.DirEntry[str]) -> int:
    try:
        return entry.stat().st_size
    except FileNotFoundError:  # the library removed it meanwhile
        return 0


def damage_in(text: str) -> str:
    """What an error text of the library says about damaged or missing data, in plain words; else empty."""
    for pattern, words in _DAMAGE:
        match = re.search(pattern, text)
        if match is not None:
            return words.format(os.path.basename(match[1]), *match.groups()[1:])
    return text if "Corruption" in text else ""


def is_lack_of_resources(text: str) -> bool:
    """Whether an error says nothing about the state of a file."""
    return any(
        os.strerror(code) in text for code in (errno.EACCES, errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOSPC)
    )


def raise_read_error(path: str, error: Exception, place: ScanPlace | None = None) -> NoReturn:
    """Raise BadBlock, EngineError or TooManyDeleted for an error of a read."""
    if "Too many internal keys skipped" in str(error):
        raise TooManyDeleted(place) from None
    damage = damage_in(str(error))
    if damage:
        raise BadBlock(f"{path}: stored data is damaged: {damage}") from error
    raise EngineError(f"{path}: read failed: {error}") from error


def raise_open_error(path: str, error: Exception) -> NoReturn:
    """Raise EngineLocked, EngineCorrupted, EngineFailed or EngineError for an error of opening `path`."""
    text = str(error)
    if isinstance(error, EngineLocked) or "lock hold by current process" in text or "While lock file" in text:
        raise EngineLocked(
            f"{path}: in use by another process or another engine of this one; "
            "stop that one or choose another data directory"
        ) from error
    damage = text if isinstance(error, DataLost) else damage_in(text)
    if damage:
        if re.match(r"Corruption.*\.sst|\d+\.sst cannot be read", damage):  # the rest wrongly suspects the MANIFEST
            raise BadTable(f"{path}: stored data is damaged: {damage.partition('  The file ')[0]}") from error
        raise EngineCorrupted(f"{path}: stored data is damaged: {damage}{_likely_log(path, damage)}") from error
    kind = EngineFailed if any(failure in text for failure in _DISK_FAILURES) else EngineError
    raise kind(f"{path}: cannot open: {text}") from error


def check_files(path: str) -> None:
    """Look for damage that the library does not report. Errors: DataLost; OSError."""
    with os.scandir(path) as entries:
        files = {entry.name: entry for entry in entries}
    if "CURRENT" not in files:
        # The library would create an empty database here, and delete these files.
        data = [name for name, file in files.items() if name.endswith((".sst", ".log")) and file_size_bytes(file)]
        if data:
            raise DataLost(f"CURRENT is missing, and there is data in {', '.join(sorted(data)[:5])}")


def _likely_log(path: str, damage: str) -> str:
    """Name the logs if the text names no file: the library does not say which log it was reading."""
    if not damage.startswith("Corruption") or path in damage:
        return ""
    names = [entry.name for entry in wal_files(path) if file_size_bytes(entry) > 0]
    return f" (most likely in the write-ahead log {', '.join(names)})" if names else ""
