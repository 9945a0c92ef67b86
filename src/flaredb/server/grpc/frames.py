"""The frames and header blocks of responses, beside those that clients use too (wire/http2.py)."""

from struct import Struct

from flaredb.wire.http2 import *  # noqa: F403
from flaredb.wire.http2 import DATA as DATA
from flaredb.wire.http2 import END_HEADERS as END_HEADERS
from flaredb.wire.http2 import END_STREAM as END_STREAM
from flaredb.wire.http2 import HEADERS as HEADERS
from flaredb.wire.http2 import MESSAGE_HEAD_BYTES as MESSAGE_HEAD_BYTES
from flaredb.wire.http2 import frame as frame
from flaredb.wire.http2 import literal as literal


def _percent(text: str) -> bytes:
    """Percent-encode a grpc-message: only printable ASCII other than "%" stays as it is."""
    return b"".join(
        bytes((byte,)) if 0x20 <= byte <= 0x7E and byte != 0x25 else b"%%%02X" % byte for byte in text.encode()
    )


_STATUS_200 = b"\x88"
_MESSAGE_BYTES_MAX = 2_000
"""Encoded, they may be three times as many; grpc-java and grpcio accept 8 KiB of trailers."""

RESPONSE_BLOCK = _STATUS_200 + literal(b"content-type", b"application/grpc")
OK_TRAILERS = literal(b"grpc-status", b"0")


def trailers(status: int, text: str) -> bytes:
    """The header block that ends a call with a status and a message."""
    text = text.encode(errors="replace")[:_MESSAGE_BYTES_MAX].decode(errors="ignore")
    return literal(b"grpc-status", b"%d" % status) + literal(b"grpc-message", _percent(text))


def http_status(status: int) -> bytes:
    """The header block of a plain HTTP response."""
    return literal(b":status", b"%d" % status)


ACCEPTED_ENCODINGS = literal(b"grpc-accept-encoding", b"identity,gzip")

_PREFIX = Struct(f">5sI{len(RESPONSE_BLOCK)}sHBHIBI")
_SUFFIX = Struct(f">5sI{len(OK_TRAILERS)}s")
_PREFIX_HEAD = frame(HEADERS, END_HEADERS, 0, RESPONSE_BLOCK)[:5]
_SUFFIX_HEAD = frame(HEADERS, END_HEADERS | END_STREAM, 0, OK_TRAILERS)[:5]


def unary_prefix(stream_id: int, size: int) -> bytes:
    """The bytes of a unary response before its message of ``size`` bytes, which follows in the same DATA frame."""
    framed = size + MESSAGE_HEAD_BYTES
    return _PREFIX.pack(
        _PREFIX_HEAD, stream_id, RESPONSE_BLOCK, framed >> 8, framed & 0xFF, DATA << 8, stream_id, 0, size
    )


def unary_suffix(stream_id: int) -> bytes:
    """The bytes after the message: trailers with status OK."""
    return _SUFFIX.pack(_SUFFIX_HEAD, stream_id, OK_TRAILERS)
