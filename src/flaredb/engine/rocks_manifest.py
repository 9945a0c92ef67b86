"""Reads and makes records of RocksDB's MANIFEST (db/version_edit.cc), for what the library has no call."""

from io import BytesIO
from pathlib import Path
from typing import NamedTuple

from flaredb.engine.rocks_log import read_records
from flaredb.engine.rocks_tables import Table

_LOG_NUMBER, _NEXT_FILE, _LAST_SEQUENCE, _DELETED_FILE, _NEW_FILE = 2, 3, 4, 6, 100
_FAMILY, _ADDED_FAMILY, _FAMILY_MAX = 200, 201, 203
_COMPARATOR, _PREVIOUS_LOG, _OLDEST_LOG, _DATABASE_ID, _SYNCED_LOG = 1, 9, 10, 8193, 8199
_NUMBERS = (_LOG_NUMBER, _PREVIOUS_LOG, _NEXT_FILE, _FAMILY_MAX, _OLDEST_LOG, _LAST_SEQUENCE)
_LEADING = frozenset((*_NUMBERS, _DATABASE_ID, _COMPARATOR, _SYNCED_LOG))
"""The fields with which a record begins. One that lists synced logs has no files."""

_KEY_SUFFIX = b"\x01" + bytes(7)
"""Of an internal key: a put with sequence number 0."""


class Durable(NamedTuple):
    """What a MANIFEST shows to be synced."""

    sequence: int
    """The number of the newest write in a table file."""
    log_number: int
    """A flush has synced all write-ahead logs before this one."""
    log_bytes: dict[int, int]
    """The synced sizes of logs that are no longer written."""


def read_durable(manifest: bytes) -> Durable:
    """Pre: its records are sound."""
    highest, log_bytes = dict.fromkeys(_NUMBERS, 0), {}
    for record in map(BytesIO, read_records(manifest)[0]):
        while (tag := _varint(record)) in _LEADING:
            if tag in highest:
                highest[tag] = max(highest[tag], _varint(record))
                continue
            field = BytesIO(record.read(_varint(record)))
            if tag == _SYNCED_LOG:
                number, _, size_bytes = (_varint(field) for _ in range(3))
                log_bytes[number] = size_bytes
    return Durable(highest[_LAST_SEQUENCE], highest[_LOG_NUMBER], log_bytes)


def _varint(data: BytesIO) -> int:
    """0 at the end."""
    byte = int.from_bytes(data.read(1))
    return byte if byte < 0x80 else byte & 0x7F | _varint(data) << 7


def deleted_table(family_id: int, table: Table) -> bytes:
    """Takes a file out of the database."""
    return _fields(_FAMILY, family_id, _DELETED_FILE, table.level, _number(table))


def added_family(family_id: int, cf: str, id_max: int) -> bytes:
    """Adds an empty column family."""
    return _fields(_LOG_NUMBER, 0, _FAMILY_MAX, id_max, _FAMILY, family_id, _ADDED_FAMILY, cf.encode())


def only_table(table: Table) -> bytes:
    """A whole database that has this file in its default column family."""
    number, sequence = _number(table), 1 << 55
    keys = table.first_key + _KEY_SUFFIX, table.last_key + b"\0" + _KEY_SUFFIX
    file = _fields(_NEW_FILE, 0, number, table.size_bytes, *keys, 0, sequence)
    return _fields(_LOG_NUMBER, 0, _NEXT_FILE, number + 1, _LAST_SEQUENCE, sequence) + file


def _number(table: Table) -> int:
    return int(Path(table.name).stem)


def _fields(*fields: int | bytes) -> bytes:
    """Numbers are varints, and bytes follow their length."""
    out = bytearray()
    for field in fields:
        number, data = (field, b"") if isinstance(field, int) else (len(field), field)
        while number > 0x7F:
            out.append(number & 0x7F | 0x80)
            number >>= 7
        out += bytes([number]) + data
    return bytes(out)
