"""Estimates the bytes in a key range from RocksDB's lists of files. Pure functions.

The library has no query for the size of a range. It tells the size, first key and last key of each table file, and the
number of rows in memtables. A file inside the range counts whole. Files that are partly in the range, and memtables,
count by the share of their keys in the range, where keys are read as numbers. That share is wrong for unevenly
distributed keys; callers that need the exact size count the rows of a snapshot.
"""

import re

from flaredb.support.lazy_dataclasses import dataclass

_FILE_LINE = re.compile(r"^\s*(\d+):\d+\[", re.MULTILINE)
_POSITION_BYTES = 8
_COMPRESSION_MAX = 8


@dataclass(frozen=True, slots=True)
class Extent:
    """Data of ``size_bytes``, spread evenly over the keys first_key .. last_key, both inclusive."""

    first_key: bytes
    last_key: bytes
    size_bytes: int


def file_numbers(sstables_property: str) -> frozenset[int]:
    """File numbers in the text of the property `rocksdb.sstables`, whose lines read ` 11:15394324[1 .. 2]...`."""
    return frozenset(int(number) for number in _FILE_LINE.findall(sstables_property))


def uncompressed_bytes(file_bytes: int, sampled_bytes: int) -> int:
    """The size of a file's rows as a sample suggests, within what is plausible: the sample may be unlike the rest."""
    return min(max(sampled_bytes, file_bytes), _COMPRESSION_MAX * file_bytes)


def size_in_range(extents: list[Extent], start: bytes, end: bytes | None) -> int:
    """Estimated bytes of all extents within [start, end)."""
    return sum(round(extent.size_bytes * _share(extent, start, end)) for extent in extents)


def _share(extent: Extent, start: bytes, end: bytes | None) -> float:
    if extent.last_key < start or (end is not None and extent.first_key >= end):
        return 0.0
    low = 0.0 if start <= extent.first_key else _position(extent, start)
    high = 1.0 if end is None or end > extent.last_key else _position(extent, end)
    return max(0.0, high - low)


def _position(extent: Extent, key: bytes) -> float:
    """Relative position of `key` within the extent: 0 at its first key, 1 at its last."""
    skip = _common_prefix_length(extent.first_key, extent.last_key)
    tails = [each[skip : skip + _POSITION_BYTES] for each in (extent.first_key, extent.last_key, key)]
    alphabet = [byte for tail in tails for byte in tail] or [0]
    first, last, at = (_number(tail, min(alphabet), max(alphabet)) for tail in tails)
    return (at - first) / (last - first) if last > first else 0.0


def _common_prefix_length(first: bytes, second: bytes) -> int:
    length = 0
    for one, other in zip(first, second, strict=False):
        if one != other:
            break
        length += 1
    return length


def _number(tail: bytes, least: int, greatest: int) -> int:
    """The tail as a number whose digits are the bytes least .. greatest, so that decimal keys are spread evenly."""
    number = 0
    for place in range(_POSITION_BYTES):
        digit = tail[place] - least if place < len(tail) else 0
        number = number * (greatest - least + 1) + digit
    return number
