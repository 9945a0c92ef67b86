"""Decodes and checks request headers, with a cache.

Clients send the headers of a method as indexes into a table that both sides keep (RFC 7541). From the second call on
the header block of a method is therefore the same few bytes, as long as the table does not change. Decoding a block
takes 50 us to 100 us, a cache hit 0.1 us.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Any

from hpack import Decoder, HPACKError

from flaredb.model.errors import IS_PD
from flaredb.server.grpc.call import Route, Status
from flaredb.server.grpc.frames import (
    ACCEPTED_ENCODINGS,
    RESPONSE_BLOCK,
    ConnectionFault,
    ErrorCode,
    http_status,
    trailers,
)
from flaredb.server.grpc.inflating import inflating
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.services import FORWARDED_HOST

_KEPT = (b"flaredb-", FORWARDED_HOST.encode())
_CACHED_MAX = 256
_SIZE_UPDATE_MASK, _SIZE_UPDATE = 0xE0, 0x20
_TIMEOUT = re.compile(rb"([0-9]{1,8})([HMSmun])")
_UNIT_SECONDS = {b"H": 3600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
_HOP_BY_HOP = {b"connection", b"proxy-connection", b"keep-alive", b"transfer-encoding", b"upgrade"}
_PSEUDO = {b":method", b":scheme", b":path", b":authority"}
_UPPERCASE = re.compile(rb"[A-Z\x00-\x20\x7f-\xff]")
_BAD_VALUE = re.compile(rb"[\x00\r\n]")

_INSTEAD = {
    "import_sstpb": "FlareDB imports no SST files; use batch puts, `flaredb kv import` or `flaredb backup restore`",
    "backup": "tikv-br does not work with FlareDB; use `flaredb backup`",
    "logbackup": "FlareDB has no log backups; use `flaredb backup`",
    "cdcpb": "FlareDB has no change feeds for TiCDC or TiKV-CDC; use `flaredb kv watch`, or watch() of its client",
    "debugpb": "tikv-ctl does not work with FlareDB; use `flaredb ctl` and `flaredb disk`",
    "diagnosticspb": "use `flaredb doctor`, and the metrics on the status port",
    "deadlock": "FlareDB's stores detect deadlocks among themselves",
    "resource_manager": "FlareDB has no resource groups; clients work without them",
    "tsopb": "PD itself gives timestamps, by pdpb.PD/Tso",
    "etcdserverpb": "FlareDB's PD contains no etcd; run an etcd of your own for leases, watches and elections",
    "pdpb": "if this is the address of a store, give the client that of PD",
    "tikvpb": f"{IS_PD}, ask it for those of the stores",
}
"""By protobuf package."""

_OTHERWISE = "stores serve raw calls and transactions (tikvpb.Tikv), and PD serves pdpb.PD"
_PATH_BYTES_MAX = 200


@dataclass(frozen=True, slots=True)
class Head:
    """The decoded headers of a call. Calls with equal headers share one object."""

    route: Route | None = None
    user_agent: str = ""
    timeout_s: float | None = None
    metadata: tuple[tuple[str, str], ...] = ()
    """FlareDB's own headers, which begin with "flaredb-", and ``FORWARDED_HOST``."""

    refusal: bytes = b""
    """If the call cannot be served: the header block that is the whole response."""

    is_malformed: bool = False
    """The headers violate HTTP/2: the stream is reset."""

    is_gzip: bool = False
    """Messages may be compressed; ``route`` inflates them."""


MALFORMED = Head(is_malformed=True)


class HeadReader:
    """Header decoder of one connection. Pass it every header block, in the order received."""

    def __init__(self, routes: Mapping[bytes, Route], header_bytes_max: int) -> None:
        self._routes = routes
        self._decoder = Decoder(max_header_list_size=header_bytes_max)
        self._cached: dict[bytes, Head] = {}

    def read(self, block: bytes) -> Head:
        """Decode the headers of a new call. Errors: ConnectionFault if the block cannot be decoded."""
        head = self._cached.get(block)
        if head is None:
            table = self._decoder.header_table.dynamic_entries
            before = (len(table), table[0] if table else None)
            head = read_head(self.decode(block), self._routes)
            after = (len(table), table[0] if table else None)
            if before[0] != after[0] or before[1] is not after[1]:
                self._cached.clear()
            elif not block or block[0] & _SIZE_UPDATE_MASK != _SIZE_UPDATE:
                if len(self._cached) >= _CACHED_MAX:
                    self._cached.clear()
                self._cached[block] = head
        return head

    def skip(self, block: bytes) -> list[Any]:
        """Decode headers that begin no call, because they may still change the table."""
        self._cached.clear()
        return self.decode(block)

    def decode(self, block: bytes) -> list[Any]:
        """Decode a block to pairs of name and value. Errors: ConnectionFault."""
        try:
            return list(self._decoder.decode(block, raw=True))
        except HPACKError as error:
            raise ConnectionFault(ErrorCode.COMPRESSION_ERROR, f"header block: {type(error).__name__}") from error
        except (IndexError, ValueError, OverflowError, MemoryError) as error:
            raise ConnectionFault(ErrorCode.COMPRESSION_ERROR, "header block") from error


def read_head(fields: Iterable[tuple[bytes, bytes]], routes: Mapping[bytes, Route]) -> Head:
    """Check the headers of a request (RFC 9113, 8.2 and 8.3; gRPC over HTTP/2)."""
    found: dict[bytes, bytes] = {}
    is_after_pseudo = False
    for name, value in fields:
        if name.startswith(b":"):
            if is_after_pseudo or name in found or name not in _PSEUDO:
                return MALFORMED
        else:
            is_after_pseudo = True
            if not name or _UPPERCASE.search(name) or name in _HOP_BY_HOP or (name == b"te" and value != b"trailers"):
                return MALFORMED
        if _BAD_VALUE.search(value):
            return MALFORMED
        found[name] = value
    path = found.get(b":path")
    if not path or b":method" not in found or b":scheme" not in found:
        return MALFORMED
    return _judge(found, routes.get(path))


def _judge(found: dict[bytes, bytes], route: Route | None) -> Head:
    if found[b":method"] != b"POST":
        return Head(refusal=http_status(405))
    content = found.get(b"content-type", b"")
    if not content.startswith(b"application/grpc") or content[16:17] not in (b"", b"+", b";"):
        return Head(refusal=http_status(415))
    if route is None:
        return _refused(Status.UNIMPLEMENTED, unknown_method_text(found[b":path"]))
    encoding = found.get(b"grpc-encoding", b"identity")
    if encoding not in (b"identity", b"gzip"):
        text = f"compression {encoding.decode(errors='replace')!r} is not supported; use gzip or none"
        head = _refused(Status.UNIMPLEMENTED, text)
        return Head(refusal=head.refusal + ACCEPTED_ENCODINGS)
    if route.serve is None:
        return _refused(route.status, route.refusal)
    timeout_s = None
    if (timeout := found.get(b"grpc-timeout")) is not None:
        match = _TIMEOUT.fullmatch(timeout)
        if match is None:
            return _refused(Status.INTERNAL, f"grpc-timeout {timeout!r} is not understood")
        timeout_s = int(match[1]) * _UNIT_SECONDS[match[2]]
    own = ((name, value) for name, value in found.items() if name.startswith(_KEPT))
    metadata = tuple((name.decode("ascii"), value.decode("ascii", "replace")) for name, value in own)
    user_agent, is_gzip = found.get(b"user-agent", b"").decode("ascii", "replace"), encoding == b"gzip"
    return Head(inflating(route) if is_gzip else route, user_agent, timeout_s, metadata, is_gzip=is_gzip)


def _refused(status: Status, text: str) -> Head:
    return Head(refusal=RESPONSE_BLOCK + trailers(status, text))


def unknown_method_text(path: bytes) -> str:
    """The text of the status UNIMPLEMENTED."""
    name = repr(path[:_PATH_BYTES_MAX])[2:-1]
    instead = _INSTEAD.get(name.lstrip("/").partition(".")[0], _OTHERWISE)
    return f"Method not found! {name} is not served here: {instead}. See docs/compatibility.md"
