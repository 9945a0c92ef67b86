"""The format of RocksDB's write-ahead logs and MANIFEST (db/log_format.h), to check and salvage them.

A log consists of blocks, and a record has one fragment in each block that it touches. The library can skip damaged
records too, but it drops the rest of their block, and does not say that it has skipped anything.
"""

import errno
import re
import struct
from collections.abc import Iterable, Iterator
from enum import Enum, auto
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from anycrc import Model

BLOCK_BYTES = 32 * 1024
_HEADER = struct.Struct("<IHB")
"""Of a fragment: checksum, size and kind."""

_FULL, _FIRST, _MIDDLE, _LAST = range(1, 5)
_crc32c = Model("CRC32-ISCSI").calc
_BEGINNING = re.compile(b"[%c%c]" % (_FULL, _FIRST))
_SECTOR_BYTES = 512
_ZERO_END_BYTES = 32

UNREADABLE = (errno.EIO, errno.EBADMSG, getattr(errno, "EUCLEAN", errno.EIO))
"""How a read fails at a bad sector, or at a wrong checksum of the file system."""


class Ending(Enum):
    """What follows the sound records at the beginning of a log."""

    NOTHING = auto()
    SHORT = auto()
    """The file ends within a record."""
    TORN = auto()
    """A record has zeros in place of some sectors."""
    DAMAGED = auto()
    """Anything else. No interrupted write leaves it."""


class LogScan(NamedTuple):
    """A log up to its first flaw. Of records it has only the beginning, or b"" if there is no such record."""

    sound_bytes: int
    first: bytes
    last: bytes
    ending: Ending
    flaw: str
    later: bytes = b""
    """The first record behind a torn one."""


def read_records(log: bytes) -> tuple[list[bytes], bool]:
    """The sound records of a log, and whether it has nothing else."""
    records: list[bytes] = []
    begun: list[bytes] = []
    is_whole = True
    for kind, data in _fragments(log):
        if kind not in ((_MIDDLE, _LAST) if begun else (_FULL, _FIRST)):
            is_whole, begun = False, []
        if begun or kind in (_FULL, _FIRST):
            begun.append(data)
        if begun and kind in (_FULL, _LAST):
            records.append(b"".join(begun))
            begun = []
    return records, is_whole and not begun


def encode_records(records: Iterable[bytes]) -> bytearray:
    """The log that has these records."""
    log = bytearray()
    for record in records:
        at, kinds = 0, (_FIRST, _FULL)
        while at < len(record):
            if -len(log) % BLOCK_BYTES < _HEADER.size:
                log += bytes(-len(log) % BLOCK_BYTES)
            data = record[at : at + BLOCK_BYTES - len(log) % BLOCK_BYTES - _HEADER.size]
            at += len(data)
            kind, kinds = kinds[at == len(record)], (_MIDDLE, _LAST)
            log += _HEADER.pack(_checksum(bytes([kind]) + data), len(data), kind) + data
    return log


def scan_log(path: Path) -> LogScan:
    """Verify a log, which may be growing. Errors: OSError, but not for a block that is unreadable."""
    try:
        return _scan(_blocks(path))
    except OSError as error:
        if error.errno not in UNREADABLE:
            raise
        return LogScan(0, b"", b"", Ending.DAMAGED, f"cannot be read: {error.strerror}")


def _blocks(path: Path) -> Iterator[bytes]:
    """Not by mmap, with which an unreadable block would kill the process."""
    with path.open("rb") as file:
        while len(block := file.read(BLOCK_BYTES)) == BLOCK_BYTES:
            yield block
        yield block


def _scan(blocks: Iterator[bytes]) -> LogScan:
    first = last = begun = b""
    offset = sound_bytes = 0
    is_within = is_short = False
    for block in blocks:
        at, header_max = 0, len(block) - _HEADER.size
        while at <= header_max:
            checksum, size, kind = _HEADER.unpack_from(block, at)
            start = at + _HEADER.size
            if _checksum(block[start - 1 : start + size]) != checksum or start + size > len(block):
                ending, flaw = _classify(block, at)
                later = _next_record(chain([block[start:]], blocks)) if ending is Ending.TORN else b""
                return LogScan(sound_bytes, first, last, ending, f"has {flaw} at {offset + at}", later)
            if kind not in ((_MIDDLE, _LAST) if is_within else (_FULL, _FIRST)):
                return LogScan(sound_bytes, first, last, Ending.DAMAGED, f"has a misplaced record at {offset + at}")
            at = start + size
            begun = (begun + block[start:at])[:_SECTOR_BYTES] if is_within else block[start:at]
            if not (is_within := kind in (_FIRST, _MIDDLE)):
                sound_bytes, first, last = offset + at, first or begun, begun
        offset += len(block)
        is_short = is_within or (at < len(block) and at + _HEADER.size <= BLOCK_BYTES)
    if is_short:
        return LogScan(sound_bytes, first, last, Ending.SHORT, f"has an incomplete record at {sound_bytes}")
    return LogScan(sound_bytes, first, last, Ending.NOTHING, "")


def _classify(block: bytes, at: int) -> tuple[Ending, str]:
    """Why a fragment lacks its checksum. A sector that was not written again has zeros behind its earlier content."""
    _, size, kind = _HEADER.unpack_from(block, at)
    end, is_known = at + _HEADER.size + size, _FULL <= kind <= _LAST
    if checked_size(block, at) is not None:
        return Ending.DAMAGED, "a record with a wrong size"
    if is_known and len(block) < end <= BLOCK_BYTES:
        return Ending.SHORT, "an incomplete record"
    sectors = range(at - at % _SECTOR_BYTES, min(end, len(block)), _SECTOR_BYTES)
    parts = [block[max(at, each) : each + _SECTOR_BYTES] for each in sectors]
    if not all(map(any, parts)) or not any(block[max(at, min(end, len(block)) - _ZERO_END_BYTES) :]):
        return Ending.TORN, "zeros"
    return Ending.DAMAGED, "a damaged record" if is_known else f"a record of the unknown kind {kind}"


def _next_record(blocks: Iterable[bytes]) -> bytes:
    """The first sound beginning of a record at any offset."""
    for block in blocks:
        after = _HEADER.size + len(_sound_data(block, 0)) if block[6:7] in (b"%c" % _MIDDLE, b"%c" % _LAST) else 0
        for kind in _BEGINNING.finditer(block, after + _HEADER.size - 1):
            if len(data := _sound_data(block, kind.end() - _HEADER.size)) >= 8:  # else it lacks its number
                return data
    return b""


def _sound_data(block: bytes, at: int) -> bytes:
    checksum, size, _ = _HEADER.unpack_from(block, at)
    checked = block[at + _HEADER.size - 1 : at + _HEADER.size + size]
    return checked[1:] if _checksum(checked) == checksum else b""


def checked_size(log: bytes, at: int) -> int | None:
    """The size with which the fragment at this offset has its checksum, even if a byte of its stated size is wrong."""
    checksum, stated, _ = _HEADER.unpack_from(log, at)
    start, end = at + _HEADER.size, min(len(log), at - at % BLOCK_BYTES + BLOCK_BYTES)
    sizes = (stated ^ flipped << shift for flipped in range(256) for shift in (0, 8))
    fitting = (size for size in sizes if start + size <= end)
    return next((size for size in fitting if _checksum(log[start - 1 : start + size]) == checksum), None)


def _fragments(log: bytes) -> Iterator[tuple[int, bytes]]:
    """Kind and data of each fragment; kind 0 for damage. Two damaged ones in a row cost the rest of their block."""
    for at in range(0, len(log), BLOCK_BYTES):
        end, was_sound = min(at + BLOCK_BYTES, len(log)), True
        while at + _HEADER.size <= end:
            (_, stated, kind), size = _HEADER.unpack_from(log, at), checked_size(log, at)
            at += _HEADER.size
            yield (0, b"") if size is None else (kind, log[at : at + size])
            if size is None and not was_sound:
                break
            at, was_sound = at + (stated if size is None else size), size is not None


def _checksum(data: bytes) -> int:
    crc: int = _crc32c(data)
    return ((crc >> 15 | crc << 17) + 0xA282EAD8) & 0xFFFFFFFF
