"""Finds losses of synced data that RocksDB does not notice: old or shortened files.

The library checks only the logs that are no longer written (rocks.py). If the newest log or the list of table files
(MANIFEST) was cut or damaged at its end, that looks like a write that a power cut interrupted, and the library opens
without the rest, synced or not. So a mark file holds the number of the last synced write and a checksum of the
MANIFEST, and opening compares them with what is there.
"""

import os
import struct
import time
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from flaredb.engine.rocks_log import UNREADABLE
from flaredb.support.durable import sync_directory

MARK_FILE = "SYNCED"
MARK_EVERY_S = 1.0
"""How often the mark follows the MANIFEST, and is sent to the disk."""

_MARK = struct.Struct(">QQQI")
_CRC = struct.Struct(">I")
_CURRENT, _MANIFEST = "CURRENT", "MANIFEST-"


class DataLost(Exception):
    """The files of the database hold less than was synced; the text says what."""


@contextmanager
def reading(name: str) -> Iterator[None]:
    """Errors: DataLost if the disk cannot read this file."""
    try:
        yield
    except OSError as error:
        if error.errno in UNREADABLE:
            raise DataLost(f"{name} cannot be read: {error.strerror}") from error
        raise


class SyncMark:
    """The mark file: what was synced. After a power cut it can be ``every_s`` old, or older.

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
            with reading(f"{_MANIFEST}{number:06}"), open(self._manifest_path(number), "rb") as manifest:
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
        """Record that all writes up to ``sequence`` are durable. ``at_once``: as if ``every_s`` had passed.

        Errors: OSError.
        """
        now_s = time.monotonic()
        if is_due := at_once or now_s >= self._next_s:
            self._next_s = now_s + self._every_s
            self._follow_manifest()
        facts = _MARK.pack(sequence, self._manifest, self._manifest_bytes, self._manifest_crc)
        os.pwrite(self._file, facts + _CRC.pack(zlib.crc32(facts)), 0)
        if is_due and hasattr(os, "posix_fadvise"):  # Linux then begins the write, and keeps the partial page
            os.posix_fadvise(self._file, 0, 1, os.POSIX_FADV_DONTNEED)

    def close(self) -> None:
        """Close the file."""
        os.close(self._file)

    def _read(self) -> tuple[int, int, int, int]:
        """Number of the write, number of the MANIFEST, its length and CRC-32; zeros if there is no valid mark."""
        with reading(MARK_FILE):
            data = os.pread(self._file, _MARK.size + _CRC.size, 0)
        if len(data) < _MARK.size + _CRC.size or _CRC.pack(zlib.crc32(data[: _MARK.size])) != data[_MARK.size :]:
            return 0, 0, 0, 0
        sequence, number, size_bytes, crc = _MARK.unpack_from(data)
        return sequence, number, size_bytes, crc

    def _follow_manifest(self) -> None:
        """Sync the MANIFEST, and add what was appended to it to length and checksum."""
        number = manifest_number(self._directory)
        if number != self._manifest:
            sync_directory(self._directory)  # otherwise a power cut could bring the previous MANIFEST back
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


def manifest_number(directory: str) -> int:
    """Number of the MANIFEST that CURRENT names; 0 if there is none, or the name is invalid."""
    try:
        with reading(_CURRENT), open(os.path.join(directory, _CURRENT), "rb") as current:
            name = current.read(64).decode(errors="replace").strip()
    except FileNotFoundError:
        return 0
    number = name.removeprefix(_MANIFEST)
    return int(number) if name.startswith(_MANIFEST) and number.isdecimal() else 0
