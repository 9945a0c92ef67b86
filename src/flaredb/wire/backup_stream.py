"""Messages of a backup's stream with one store (server/admin/backup.py): /flaredb.Admin/Backup.

The tool sends one request after the other; each has one answer, ``Read`` chunks before it. The stream owns the view of
the rows: when it ends, the store forgets it and lets writes go on.
"""

import struct
from typing import Any, NamedTuple

import msgspec

from flaredb.wire.admin import SERVICE

BACKUP_PATH = f"/{SERVICE}/Backup"


class Pause(msgspec.Struct, tag="hold", frozen=True):
    """Pause the store's writes for at most so long. Answer: Paused once the store is quiet and has opened a view of the
    rows, or Failed."""

    duration_ms: int


class Release(msgspec.Struct, tag="release", frozen=True):
    """Let writes go on, then confirm that the store has led all the time what it said. Answer: Released if so, and if
    writes were paused until now, or else Failed."""


class Read(msgspec.Struct, tag="read", frozen=True):
    """Read [start, end), which is one region or a part of it, once. Answer: chunks, then Done; or Failed."""

    start: bytes
    end: bytes
    """Empty: no bound."""

    first_key: bytes = b""
    end_key: bytes = b""
    """Users' keys to which the rows are limited, whatever their family. Empty: no bound."""


Request = Pause | Release | Read


class Led(msgspec.Struct, frozen=True):
    """A region that the store leads."""

    region: bytes
    """wire/states.encode_region."""

    term: int
    index: int
    """Last entry applied to the rows."""


class Paused(msgspec.Struct, tag="held", frozen=True):
    """Writes are paused, everything in the logs is applied, and the view is open."""

    led: list[Led]
    process: int = 0
    """A random number of the store's process."""

    safe_point: int = 0
    """Versions that only older reads need may be missing from the view."""


class Released(msgspec.Struct, tag="released", frozen=True):
    """Writes go on, and the view is that of the moment."""

    held_ms: int
    """How long the store's writes were paused."""


class Done(msgspec.Struct, tag="done", frozen=True):
    """The request is carried out."""


class Failed(msgspec.Struct, tag="failed", frozen=True):
    """The request is not carried out; a new attempt from Pause on may succeed."""

    reason: str


Answer = Paused | Released | Done | Failed

_CHUNK = b"\x01"
_ANSWER = b"\x02"
_encode = msgspec.msgpack.Encoder().encode
_decode_request = msgspec.msgpack.Decoder(Request).decode
_decode_answer = msgspec.msgpack.Decoder(Answer).decode


def encode_request(request: Request) -> bytes:
    """The bytes of a request."""
    return _encode(request)


def decode_request(data: bytes) -> Request:
    """Errors: ValueError."""
    try:
        return _decode_request(data)
    except msgspec.MsgspecError as error:
        raise ValueError(f"this is not a valid backup request: {error}") from error


class RowsChunk(NamedTuple):
    """Rows of one column family in key order."""

    cf: int
    """Index in DATA_CFS."""

    rows: int
    size_bytes: int
    """Keys and values together."""

    data: bytes
    """Encoded by wire/snapshots.encode_chunk."""


_head = struct.Struct(">cBIQ")


def chunk_frame(chunk: RowsChunk) -> bytes:
    """A part of what was asked for."""
    return _head.pack(_CHUNK, *chunk[:3]) + chunk.data


def answer_frame(answer: Answer) -> bytes:
    """The end of a request."""
    return _ANSWER + _encode(answer)


def read_frame(data: bytes) -> Any:
    """An Answer or a RowsChunk. Errors: ValueError."""
    if data[:1] == _CHUNK and len(data) >= _head.size:
        _, cf, rows, size_bytes = _head.unpack_from(data)
        return RowsChunk(cf, rows, size_bytes, data[_head.size :])
    try:
        return _decode_answer(data[1:])
    except msgspec.MsgspecError as error:
        raise ValueError(f"the store's answer cannot be read: {error}") from error
