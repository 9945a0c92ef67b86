"""Finds losses of synced data that RocksDB does not notice: old or shortened files, and holes in a log.

The library checks only the logs that are no longer written (rocks.py). If the newest log or the list of table files
(MANIFEST) was cut or damaged at its end, that looks like a write that a power cut interrupted, and the library opens
without the rest, synced or not. So a mark file holds the number of the last synced write and a checksum of the
MANIFEST, and opening compares them with what is there.

The library's reader of logs (9.8) skips a page of zeros in the middle of a log, together with the records in it, and
loops for ever over a record of an unknown kind. ``log_damage`` finds both before the library reads the log.
"""

from __future__ import annotations

import os
import struct
import time
import zlib
from contextlib import suppress
from mmap import mmap

from flaredb.engine.rocks_log import BLOCK_BYTES, checked_size

MARK_FILE = "SYNCED"
MARK_EVERY_S = 1.0
"""Maximum age of the mark. Losing only writes newer than the mark goes undetected."""

_MARK = struct.Struct(">QQQI")
_CRC = struct.Struct(">I")
_CURRENT, _MANIFEST = "CURRENT", "MANIFEST-"
_HEADER_BYTES = 7
_ZERO_KIND = 0
_KINDS = range(1, 5)
"""Whole records, and first, middle and last parts. Other kinds need options that are not set here."""


class DataLost(Exception):
    """The files of the database hold less than was synced; the text says what."""


class SyncMark:
    """The mark file: what was synced up to at most ``every_s`` ago.

    It is overwritten in place and never synced, because every version of it stays true.
    """

    __slots__ = ("_directory", "_every_s", "_file", "_manifest", "_manifest_bytes", "_manifest_crc", "_next_s")

    def __init__(self, directory: str, every_s: float = MARK_EVERY_S) -> None:
        """Errors: OSError."""
        self._directory = directory
        self._file = os.open(os.path.join(directory, MARK_FILE), os.O_RDWR | os.O_CREAT, 0o600)
        self._every_s = every_s
        self._next_s = 0.0
        self._manifest = 0
        """Number of the current MANIFEST. The next two are the length and CRC-32 of its durable part."""
        self._manifest_bytes = 0
        self._manifest_crc = 0

    def check_files(self) -> None:
        """Compare the MANIFEST with the mark. Pre: the database is not open yet, because opening replaces the MANIFEST.

        Errors: DataLost; OSError.
        """
        _, number, size_bytes, crc = self._read()
        current = manifest_number(self._directory)
        if not current and number:
            raise DataLost(f"{_CURRENT} is missing or cannot be read, and there was a database here")
        if current < number:
            raise DataLost(f"{_CURRENT} names MANIFEST {current}, and it was {number}: it comes from an older copy")
        if current != number or not number:
            return
        try:
            with open(self._manifest_path(number), "rb") as manifest:
                data = manifest.read(size_bytes)
        except FileNotFoundError:
            raise DataLost(f"{_MANIFEST}{number:06} is missing") from None
        if len(data) < size_bytes or zlib.crc32(data) != crc:
            raise DataLost(f"{_MANIFEST}{number:06} is not as it was synced, {size_bytes} bytes long")

    @property
    def sequence(self) -> int:
        """The number of the last write that is known to be synced. Errors: OSError."""
        return self._read()[0]

    def check_sequence(self, found: int) -> None:
        """Compare the number of the last write in the open database with the mark. Errors: DataLost; OSError."""
        synced = self.sequence
        if found < synced:
            raise DataLost(f"writes up to number {synced} were synced, and the files hold them up to {found} only")

    def note(self, sequence: int, *, at_once: bool = False) -> None:
        """Record that all writes up to ``sequence`` are durable, if the mark is old enough or ``at_once``.

        Errors: OSError.
        """
        now_s = time.monotonic()
        if now_s < self._next_s and not at_once:
            return
        self._next_s = now_s + self._every_s
        self._follow_manifest()
        facts = _MARK.pack(sequence, self._manifest, self._manifest_bytes, self._manifest_crc)
        os.pwrite(self._file, facts + _CRC.pack(zlib.crc32(facts)), 0)

    def close(self) -> None:
        """Close the file."""
        os.close(self._file)

    def _read(self) -> tuple[int, int, int, int]:
        """Number of the write, number of the MANIFEST, its length and CRC-32; zeros if there is no valid mark."""
        data = os.pread(self._file, _MARK.size + _CRC.size, 0)
        if len(data) < _MARK.size + _CRC.size or _CRC.pack(zlib.crc32(data[: _MARK.size])) != data[_MARK.size :]:
            return 0, 0, 0, 0
        sequence, number, size_bytes, crc = _MARK.unpack_from(data)
        return sequence, number, size_bytes, crc

    def _follow_manifest(self) -> None:
        """Sync the MANIFEST, and add what was appended to it to length and checksum."""
        number = manifest_number(self._directory)
        if number != self._manifest:
            _sync_directory(self._directory)  # otherwise a power cut could bring the previous MANIFEST back
            self._manifest, self._manifest_bytes, self._manifest_crc = number, 0, 0
        if not number:
            return
        with suppress(FileNotFoundError), open(self._manifest_path(number), "rb") as manifest:
            if os.fstat(manifest.fileno()).st_size == self._manifest_bytes:
                return
            manifest.seek(self._manifest_bytes)
            added = manifest.read()
            os.fsync(manifest.fileno())
            self._manifest_bytes += len(added)
            self._manifest_crc = zlib.crc32(added, self._manifest_crc)

    def _manifest_path(self, number: int) -> str:
        return os.path.join(self._directory, f"{_MANIFEST}{number:06}")


def _sync_directory(path: str) -> None:
    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def _only_zeros_from(data: bytes | mmap, start: int) -> bool:
    return not any(data[at : at + BLOCK_BYTES].strip(b"\0") for at in range(start, len(data), BLOCK_BYTES))


def manifest_number(directory: str) -> int:
    """Number of the MANIFEST that CURRENT names; 0 if there is none, or the name is invalid."""
    try:
        with open(os.path.join(directory, _CURRENT), "rb") as current:
            name = current.read(64).decode(errors="replace").strip()
    except FileNotFoundError:
        return 0
    number = name.removeprefix(_MANIFEST)
    return int(number) if name.startswith(_MANIFEST) and number.isdecimal() else 0


def first_sequence(log: bytes | mmap) -> int:
    """The number of the first write in a write-ahead log; 0 if it has no sound first record."""
    is_sound = len(log) >= _HEADER_BYTES + 8 and checked_size(log, 0)
    return int.from_bytes(log[_HEADER_BYTES : _HEADER_BYTES + 8], "little") if is_sound else 0


def log_damage(data: bytes | mmap, is_synced: bool = False) -> str | None:
    """Damage in a log that the library would skip silently, or at which it would hang; None if there is none.

    Write-ahead logs and the MANIFEST have the same format. The library itself checks checksums and everything else.
    ``is_synced``: the whole log was, so zeros at its end are not the result of a power cut.
    """
    at = 0
    while at + _HEADER_BYTES <= len(data):
        left_bytes = BLOCK_BYTES - at % BLOCK_BYTES
        if left_bytes < _HEADER_BYTES:
            at += left_bytes
            continue
        kind, size_bytes = data[at + 6], data[at + 4] | data[at + 5] << 8
        if kind == _ZERO_KIND and size_bytes == 0:
            return (
                f"has zeros at {at}, and records behind them" if is_synced or not _only_zeros_from(data, at) else None
            )
        if kind not in _KINDS:
            return f"has a record of the unknown kind {kind} at {at}"
        if at + _HEADER_BYTES + size_bytes > len(data) and checked_size(data, at) is not None:
            return f"has a record with a wrong size at {at}"  # the library takes it for an interrupted write
        at += _HEADER_BYTES + size_bytes
    return None
