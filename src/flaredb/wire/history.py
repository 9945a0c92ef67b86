"""Records on disk of what watches can read: the changes of one log entry, since when they are kept, and gaps."""

from typing import NamedTuple

import msgspec

from flaredb.model.watch import Item, Position
from flaredb.wire.records import StateCorrupted

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[Item]).decode


class HistoryState(msgspec.Struct, array_like=True, frozen=True):
    """Since when a replica records changes."""

    since: Position
    """Every change from this position on is recorded."""

    old_since: Position | None
    """Likewise with the old value. None: old values are not recorded."""

    spans: list[tuple[bytes, Position]] = []
    old_spans: list[tuple[bytes, Position]] = []
    """The two positions for the keys from each of these on. The two above are their largest, and all that 0.2 has."""


class Gap(NamedTuple):
    """Transactional rows of [start, end), in encoded keys, changed before ``ts`` without leaving versions."""

    start: bytes
    end: bytes
    ts: int


def encode_items(items: list[Item]) -> bytes:
    """The changes of one log entry."""
    return _encode(items)


def decode_items(data: bytes) -> list[Item]:
    """Errors: StateCorrupted."""
    try:
        return _decode(data)
    except msgspec.MsgspecError as error:
        raise StateCorrupted(f"recorded changes of {len(data)} bytes do not decode: {error}") from error
