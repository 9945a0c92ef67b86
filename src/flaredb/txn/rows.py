"""Rows of transactions in the engine (docs/design/mvcc.md#storage): keys, locks and versions.

    txn-lock     enc(key)                       Lock
    txn-latest   enc(key)                       newest committed Version; of kind DELETE at 0 if there are only locks
    txn-history  enc(key) 00 ~commit_ts         older Version, or one of kind LOCK
                 enc(key) 01 ~start_ts          value of a lock or version of kind PUT_LONG
                 enc(key) 02 ~start_ts          rollback record: the transaction can never lock the key again
                 enc(key) 03 ~expiry_ts         mark: the version in txn-latest expires then (docs/design/mvcc.md)

``enc`` is the memcomparable encoding, ``~ts`` the complement in eight bytes, which sorts newer ones first.
A Version is its kind, commit_ts, start_ts, newest_ts (8 bytes each, big-endian), and the value of kind PUT.
The kinds that expire have the Unix time in milliseconds, in 8 bytes, before the value.
"""

import struct
from collections.abc import Collection, Iterable, Sequence
from operator import itemgetter
from typing import Any, NamedTuple

import msgspec

from flaredb.model.commands import TXN_HISTORY, TXN_LOCK
from flaredb.model.keys import encode_memcomparable
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import MAX_TS, Op

SHORT_VALUE_BYTES_MAX = 255
"""Values up to this size are kept in locks and versions. Committing one writes it again."""

encode_key = encode_memcomparable

_VERSION = b"\x00"
_VALUE = b"\x01"
_ROLLBACK = b"\x02"
_EXPIRY = b"\x03"
SUFFIX_BYTES = 9
"""What follows the encoded key in ``txn-history``."""

_GROUP_BYTES = 9
_FAST_KEYS_BYTES = 512
_ALIKE_KEYS_MIN = 12
_ONLY = itemgetter(0)

_pack_ts = struct.Struct(">Q").pack


class _GroupsBySize(dict[int, Any]):
    """Size of an encoded key -> the function that returns its groups without their markers."""

    def __missing__(self, size: int) -> Any:
        unpack = struct.Struct("8sx" * (size // _GROUP_BYTES)).unpack
        if size < _FAST_KEYS_BYTES:
            self[size] = unpack
        return unpack


_groups = _GroupsBySize()


def decode_key(encoded: bytes) -> bytes:
    """The user's key of ``enc(key)``, which comes from the engine and is not checked."""
    return b"".join(_groups[len(encoded)](encoded))[: encoded[-1] - 0xFF]


def encode_keys(keys: Sequence[bytes]) -> list[bytes]:
    """Like ``encode_key``, for many keys. Those of one length are encoded together."""
    if len(keys) < _ALIKE_KEYS_MIN or len(sizes := set(map(len, keys))) > 1:
        return list(map(encode_key, keys))
    groups, rest = divmod(sizes.pop() + 8, 8)
    padded, size = bytes(8 - rest).join([*keys, b""]), groups * _GROUP_BYTES
    joined = bytearray((b"\xff" * (size - 1) + bytes([0xF7 + rest])) * len(keys))
    for at in range(8):
        joined[at::_GROUP_BYTES] = padded[at::8]
    return list(map(_ONLY, struct.iter_unpack(f"{size}s", joined)))


def decode_keys(encoded_keys: Collection[bytes]) -> list[bytes]:
    """Like :func:`decode_key`, for many keys."""
    joined, count = bytearray().join(encoded_keys), len(encoded_keys)
    markers = joined[8::_GROUP_BYTES]
    del joined[8::_GROUP_BYTES]
    # Only the last marker of a key is below 0xFF. So if the markers repeat for each key, all keys have one length.
    if count >= _ALIKE_KEYS_MIN and markers == markers[: len(markers) // count] * count:
        padding = 0xFF - markers[-1]
        return list(map(_ONLY, struct.iter_unpack(f"{len(joined) // count - padding}s{padding}x", joined)))
    padded, end = bytes(joined), 0
    return [padded[end : (end := end + len(each) // _GROUP_BYTES * 8) + each[-1] - 0xFF] for each in encoded_keys]


def version_key(encoded: bytes, commit_ts: int) -> bytes:
    """Key in ``txn-history`` of the version committed at ``commit_ts``."""
    return encoded + _VERSION + _pack_ts(MAX_TS - commit_ts)


def versions_end(encoded: bytes) -> bytes:
    """End of the key's versions in ``txn-history``; they begin with ``version_key(encoded, MAX_TS)``."""
    return encoded + _VALUE


def value_key(encoded: bytes, start_ts: int) -> bytes:
    """Key in ``txn-history`` of a long value."""
    return encoded + _VALUE + _pack_ts(MAX_TS - start_ts)


def rollback_key(encoded: bytes, start_ts: int) -> bytes:
    """Key in ``txn-history`` of a rollback record."""
    return encoded + _ROLLBACK + _pack_ts(MAX_TS - start_ts)


def expiry_key(encoded: bytes, expires_ms: int) -> bytes:
    """Key in ``txn-history`` of the mark by which garbage collection finds a newest version that expires."""
    return encoded + _EXPIRY + _pack_ts(MAX_TS - (expires_ms << LOGICAL_BITS))


def is_expiry_key(key: bytes) -> bool:
    """Whether a key of ``txn-history`` was made by :func:`expiry_key`."""
    return key[-SUFFIX_BYTES] == _EXPIRY[0]


def is_version_key(key: bytes) -> bool:
    """Whether a key of ``txn-history`` was made by :func:`version_key`."""
    return key[-SUFFIX_BYTES:-8] == _VERSION


def is_value_key(key: bytes) -> bool:
    """Whether a key of ``txn-history`` was made by :func:`value_key`."""
    return key[-SUFFIX_BYTES:-8] == _VALUE


def is_rollback_key(key: bytes) -> bool:
    """Whether a key of ``txn-history`` was made by :func:`rollback_key`."""
    return key[-SUFFIX_BYTES:-8] == _ROLLBACK


def without_values(rows: Iterable[tuple[bytes, bytes]]) -> list[bytes]:
    """The keys of those rows of ``txn-history`` that are no long values."""
    kind = _VALUE[0]
    return [key for key, _ in rows if key[-SUFFIX_BYTES] != kind]


def records_of(rows: Iterable[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    """Those rows of ``txn-history`` that are no long values, whose bytes could look like any record."""
    return [row for row in rows if row[0][-SUFFIX_BYTES:-8] != _VALUE]


class HistoryKey(NamedTuple):
    """A key of ``txn-history``, taken apart."""

    encoded: bytes
    is_value: bool
    """The row is a long value or the mark of an expiry, so it is no record of a transaction."""
    ts: int
    """commit_ts of a version, first timestamp at which a marked version has expired, otherwise start_ts."""


def parse_history_key(key: bytes) -> HistoryKey:
    """Take a key of ``txn-history`` apart."""
    return HistoryKey(key[:-SUFFIX_BYTES], key[-SUFFIX_BYTES] in (1, 3), MAX_TS - int.from_bytes(key[-8:], "big"))


def split_key(cf: int, key: bytes) -> bytes:
    """The encoded key to which a row belongs. A region cut there keeps all rows of the key together."""
    return key[:-SUFFIX_BYTES] if cf == TXN_HISTORY else key


class Lock(msgspec.Struct, array_like=True):
    """The lock of one transaction on one key. New fields go to the end, with defaults."""

    op: int
    """Op.PUT, DELETE, LOCK or PESSIMISTIC_LOCK."""
    start_ts: int
    primary: bytes
    ttl: int
    """Milliseconds from the physical part of ``start_ts``."""
    txn_size: int = 0
    min_commit_ts: int = 0
    for_update_ts: int = 0
    value: bytes | None = None
    """New value of an Op.PUT; None: it is long, and has a row of its own."""
    use_async_commit: bool = False
    secondaries: list[bytes] = []
    locked_with_conflict: bool = False
    """The pessimistic lock was taken although a newer version existed."""
    expires_ms: int = 0
    """Unix time at which the new value of an Op.PUT expires; 0: never."""

    @property
    def is_pessimistic(self) -> bool:
        """It has no value yet: the transaction is still running."""
        return self.op == Op.PESSIMISTIC_LOCK

    def info(self, key: bytes) -> LockInfo:
        """The lock on ``key``, as clients see it."""
        return LockInfo(
            key,
            self.primary,
            self.start_ts,
            self.ttl,
            self.txn_size,
            Op(self.op),
            self.for_update_ts,
            self.use_async_commit,
            self.min_commit_ts,
            self.secondaries,
        )


encode_lock = msgspec.msgpack.Encoder().encode
decode_lock = msgspec.msgpack.Decoder(Lock).decode

PUT = 1
PUT_LONG = 2
DELETE = 3
LOCK = 4
PUT_EXPIRING = 5
PUT_LONG_EXPIRING = 6

LONG_KINDS = (PUT_LONG, PUT_LONG_EXPIRING)
"""Their value has a row of its own."""

EXPIRES_MS_MAX = MAX_TS >> LOGICAL_BITS

_HEAD = struct.Struct(">BQQQ")
HEAD_BYTES = _HEAD.size
EXPIRING_HEAD_BYTES = HEAD_BYTES + 8


class Version(NamedTuple):
    """A committed version of a key, without its value."""

    kind: int
    commit_ts: int
    start_ts: int
    newest_ts: int
    """In ``txn-latest``: commit_ts of the newest record of the key, including those of kind LOCK."""


def encode_version(kind: int, commit_ts: int, start_ts: int, newest_ts: int, value: bytes = b"") -> bytes:
    """The value of a row in ``txn-latest``, or of a version in ``txn-history``. ``value`` is all behind the head."""
    return _HEAD.pack(kind, commit_ts, start_ts, newest_ts) + value


def decode_version(row: bytes) -> Version:
    """The head of a row made by :func:`encode_version`; its value begins at HEAD_BYTES."""
    return Version._make(_HEAD.unpack_from(row))


def expiry_of(row: bytes | None) -> int:
    """Unix time in milliseconds at which the value of a version's row expires; 0: never, or it has none."""
    if row is None or row[0] < PUT_EXPIRING:
        return 0
    return int.from_bytes(row[HEAD_BYTES:EXPIRING_HEAD_BYTES], "big")


def is_expiring_row(cf: int, key: bytes, value: bytes) -> bool:
    """Whether a row of a transactional column family is a lock or version with a value that expires."""
    if cf == TXN_LOCK:
        try:
            return decode_lock(value).expires_ms > 0
        except msgspec.DecodeError:
            return False  # whoever reads the lock reports the damage
    return expiry_of(value or None) > 0 and (cf != TXN_HISTORY or key[-SUFFIX_BYTES:].startswith(_VERSION))


def has_value(row: bytes | None, ts: int) -> bool:
    """Whether the row of a version has a value that has not expired at timestamp ``ts``."""
    if row is None or row[0] in (DELETE, LOCK):
        return False
    return row[0] < PUT_EXPIRING or ts >> LOGICAL_BITS < expiry_of(row)


def gone_since(row: bytes | None, ts: int) -> int | None:
    """The timestamp from which on no read finds a value in a row of ``txn-latest``.

    None if it has one that has not expired at ``ts``.
    """
    if row is None:
        return 0
    return None if has_value(row, ts) else max(int.from_bytes(row[1:9], "big"), expiry_of(row) << LOGICAL_BITS)


ABSENT = Version(DELETE, 0, 0, 0)
"""Stands for a key that was never written."""
