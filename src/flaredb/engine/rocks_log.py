"""The format of RocksDB's write-ahead logs and MANIFEST (db/log_format.h), to check and salvage them.

A log consists of blocks, and a record has one fragment in each block that it touches. The library can skip damaged
records too, but it drops the rest of their block, and does not say that it has skipped anything.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from mmap import mmap

from anycrc import Model

BLOCK_BYTES = 32 * 1024
_HEADER = struct.Struct("<IHB")
"""Of a fragment: checksum, size and kind."""

_FULL, _FIRST, _MIDDLE, _LAST = range(1, 5)
_crc32c = Model("CRC32-ISCSI").calc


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


def has_bad_fragment(blocks: Iterable[bytes]) -> bool:
    """Whether a log is damaged. Its last fragment may be incomplete, because it is being written."""
    for block in blocks:
        at, is_last = 0, len(block) < BLOCK_BYTES
        while at + _HEADER.size <= len(block):
            stated, size = _HEADER.unpack_from(block, at)[1], checked_size(block, at)
            at += _HEADER.size + stated
            if size != stated:
                return not (is_last and at > len(block) and size is None)
        if is_last:
            break
    return False


def checked_size(log: bytes | mmap, at: int) -> int | None:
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
