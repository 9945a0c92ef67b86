"""Encoding of the records that stores and PD keep on disk: one version byte, then MessagePack."""

from typing import ClassVar, Final

import msgspec

from flaredb.model.exits import EXIT_STATE_CORRUPT

RECORD_VERSION: Final = b"\x01"
_encoder = msgspec.msgpack.Encoder()


class StateCorrupted(Exception):
    """A record on disk cannot be decoded. The process must not serve from this directory."""

    exit_status: ClassVar[int] = EXIT_STATE_CORRUPT


def dump_record(record: object) -> bytes:
    """The record's bytes."""
    return RECORD_VERSION + _encoder.encode(record)


def load_record[T](data: bytes, kind: type[T]) -> T:
    """The record in ``data``. Errors: StateCorrupted."""
    if data[:1] != RECORD_VERSION:
        raise StateCorrupted(f"{kind.__name__} record has version {data[:1]!r}, this build reads {RECORD_VERSION!r}")
    try:
        return msgspec.msgpack.decode(data[1:], type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise StateCorrupted(f"{kind.__name__} record does not decode: {error}") from error
