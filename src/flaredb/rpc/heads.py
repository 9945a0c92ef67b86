"""The headers of gRPC calls on the client's side: those of requests encoded, those of responses decoded."""

from functools import lru_cache
from math import ceil
from typing import NamedTuple
from urllib.parse import unquote_to_bytes

from hpack import Decoder, HPACKError

from flaredb.wire.http2 import ConnectionFault, ErrorCode, Status, literal

Metadata = tuple[tuple[str, str], ...]

USER_AGENT = b"grpc-python-flaredb"
"""Stores send region errors of scans only to clients that they know by this beginning (server/kv/user_agents.py)."""

_agent = [USER_AGENT]

HEADER_BYTES_MAX = 256 * 1024
_CACHED_MAX = 64
_STATUSES = {b"%d" % status: status for status in Status}
_OF_HTTP = {
    b"400": Status.INTERNAL,
    b"401": Status.UNAUTHENTICATED,
    b"403": Status.PERMISSION_DENIED,
    b"404": Status.UNIMPLEMENTED,
    **dict.fromkeys((b"429", b"502", b"503", b"504"), Status.UNAVAILABLE),
}


def name_program(name: str) -> None:
    """End the user agent of this process's requests with a name. Call it before the first request."""
    _agent[1:] = [name.encode()]


def request_head(authority: str, is_tls: bool, path: str, metadata: Metadata, timeout_s: float | None) -> bytes:
    """The header block of a request. Equal calls have equal blocks, which servers need not decode again."""
    fixed, own = _request_fields(authority, is_tls, path, metadata)
    if timeout_s is None:
        return fixed + own
    timeout_ms = max(1, ceil(timeout_s * 1000))
    unit = 10 ** max(0, len(str(timeout_ms)) - 3)
    timeout_ms += -timeout_ms % unit
    text = b"%dm" % timeout_ms if timeout_ms < 10**8 else b"%dS" % min(timeout_ms // 1000, 10**8 - 1)
    return fixed + literal(b"grpc-timeout", text) + own


@lru_cache(maxsize=256)
def _request_fields(authority: str, is_tls: bool, path: str, metadata: Metadata) -> tuple[bytes, bytes]:
    fixed = (
        b"\x83\x87" if is_tls else b"\x83\x86",  # :method POST and :scheme, from HPACK's static table
        literal(b":path", path.encode()),
        literal(b":authority", authority.encode()),
        literal(b"te", b"trailers"),
    )
    own = (
        literal(b"content-type", b"application/grpc"),
        literal(b"grpc-accept-encoding", b"identity"),
        literal(b"user-agent", b" ".join(_agent)),
        *(literal(name.encode(), value.encode()) for name, value in metadata),
    )
    return b"".join(fixed), b"".join(own)


class ResponseHead(NamedTuple):
    """What the headers or trailers of a response say."""

    status: Status | None
    """None: the call goes on."""

    details: str = ""
    is_grpc: bool = False
    """The status is that of a grpc-status field, not one derived from the HTTP status."""


class ResponseHeads:
    """Header decoder of one connection. Pass it every header block, in the order received."""

    def __init__(self) -> None:
        self._decoder = Decoder(max_header_list_size=HEADER_BYTES_MAX)
        self._cached: dict[bytes, ResponseHead] = {}
        """Valid while the decoder's table stays as it is."""

    def read(self, block: bytes) -> ResponseHead:
        """Errors: ConnectionFault if the block cannot be decoded."""
        head = self._cached.get(block)
        if head is None:
            table = self._decoder.header_table.dynamic_entries
            count, newest = len(table), table[0] if table else None
            try:
                head = _head_of({bytes(name): bytes(value) for name, value in self._decoder.decode(block, raw=True)})
            except (HPACKError, IndexError, ValueError, OverflowError) as error:
                raise ConnectionFault(ErrorCode.COMPRESSION_ERROR, "its headers cannot be decoded") from error
            is_resized = bool(block) and block[0] & 0xE0 == 0x20
            if is_resized or count != len(table) or (table and table[0] is not newest):
                self._cached.clear()
            elif len(self._cached) < _CACHED_MAX and not head.details:
                self._cached[block] = head
        return head


def _head_of(fields: dict[bytes, bytes]) -> ResponseHead:
    if (status := fields.get(b"grpc-status")) is not None:
        details = unquote_to_bytes(fields.get(b"grpc-message", b"")).decode(errors="replace")
        return ResponseHead(_STATUSES.get(status, Status.UNKNOWN), details, is_grpc=True)
    http = fields.get(b":status")
    if http is None or http.startswith(b"1"):
        return ResponseHead(None)
    if http != b"200":
        return ResponseHead(_OF_HTTP.get(http, Status.UNKNOWN), f"HTTP status {http.decode(errors='replace')}")
    if not fields.get(b"content-type", b"").startswith(b"application/grpc"):
        return ResponseHead(Status.UNKNOWN, "the response is not gRPC")
    return ResponseHead(None)
