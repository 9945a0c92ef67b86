"""Records for RocksDB's MANIFEST (db/version_edit.cc). The library has no other way to read only some of its files."""

from __future__ import annotations

from pathlib import Path

from flaredb.engine.rocks_tables import Table

_LOG_NUMBER, _NEXT_FILE, _LAST_SEQUENCE, _DELETED_FILE, _NEW_FILE = 2, 3, 4, 6, 100
_FAMILY, _ADDED_FAMILY, _FAMILY_MAX = 200, 201, 203

_KEY_SUFFIX = b"\x01" + bytes(7)
"""Of an internal key: a put with sequence number 0."""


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
