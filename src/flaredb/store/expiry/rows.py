"""Rows that expire: what is stored of them, and which of them a read may show.

The column family ``expiry`` has a row for each key of ``default`` that expires: the Unix time in milliseconds, as 8
bytes, at which it does. Values are stored unchanged, and a region without such rows pays nothing for them
(RegionStats.has_expiring).

A row exists while its expiry lies ahead. A write is judged by the time in its log entry, so all replicas decide alike;
a read by the clock of the store that serves it. The leader deletes expired rows through the log (expiry/sweeps.py).

Invariant: a key with a row in ``expiry`` has one in ``default``.
"""

from flaredb.engine.base import CF_EXPIRY, Reader
from flaredb.model.commands import DATA_CFS, EXPIRY_BYTES, KeyTtl
from flaredb.model.region import Region


def encode_expiry(wall_ms: int) -> bytes:
    """The value of a row in ``expiry``. Encoded times compare like the times."""
    return wall_ms.to_bytes(EXPIRY_BYTES, "big")


def decode_expiry(value: bytes) -> int:
    """The time that :func:`encode_expiry` was given."""
    return int.from_bytes(value, "big")


def has_expiring_rows(engine: Reader, region: Region) -> bool:
    """True if the family ``expiry`` has a row in the region."""
    return next(engine.scan(CF_EXPIRY, region.start_key, region.end_key or None, limit=1), None) is not None


def is_expired(reader: Reader, key: bytes, wall_ms: int) -> bool:
    """True if the key of ``default`` has expired."""
    expiry = reader.get(CF_EXPIRY, key)
    return expiry is not None and decode_expiry(expiry) <= wall_ms


def without_expired(reader: Reader, rows: list[tuple[bytes, bytes]], wall_ms: int) -> list[tuple[bytes, bytes]]:
    """The rows of ``default`` that have not expired."""
    now = encode_expiry(wall_ms)
    expiries = reader.multi_get(CF_EXPIRY, [key for key, _ in rows])
    return [row for row, expiry in zip(rows, expiries, strict=True) if expiry is None or expiry > now]


def read_ttl(reader: Reader, key: bytes, wall_ms: int) -> KeyTtl:
    """How long a key of ``default`` still has a value."""
    expiry = reader.get(CF_EXPIRY, key)
    if expiry is None:
        return KeyTtl(reader.get(DATA_CFS[0], key) is not None)
    left_ms = decode_expiry(expiry) - wall_ms
    return KeyTtl(True, left_ms) if left_ms > 0 else KeyTtl(False)
