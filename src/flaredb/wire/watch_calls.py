"""The payloads of watches in RawCoprocessor, for the server and for clients.

request     [after | nil, with_old, size_bytes_max, wait_ms], and the range in ``ranges``
response    [entries, next, lost]     as model/watch.py documents Changes
"""

from typing import Annotated, Any

import msgspec

from flaredb.model.errors import InvalidRequest
from flaredb.model.limits import MIB
from flaredb.model.outcomes import Rejected
from flaredb.model.watch import Changes, Entry, Position, Watch
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.refusals import refusal_from_pb

WATCH_PLUGIN = "flaredb.watch"
WAIT_MS_MAX = 60_000
"""Longest time that a store holds a watch; a client that asks for more is answered earlier."""

SIZE_BYTES_MAX = 16 * MIB

_Count = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
_encode = msgspec.msgpack.Encoder().encode
_decode_request = msgspec.msgpack.Decoder(tuple[tuple[_Count, _Count, _Count] | None, bool, _Count, _Count]).decode
_decode_changes = msgspec.msgpack.Decoder(tuple[list[Entry], Position, str]).decode


def read_watch(request: Any, _rules: object) -> Watch:
    """The watch in a RawCoprocessorRequest. Errors: InvalidRequest."""
    try:
        after, with_old, size_bytes_max, wait_ms = _decode_request(request.data)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise InvalidRequest(f"{WATCH_PLUGIN}: the request does not decode: {error}") from error
    start, end = range_of(request, WATCH_PLUGIN)
    return Watch(start, end, after, with_old, min(size_bytes_max, SIZE_BYTES_MAX), min(wait_ms, WAIT_MS_MAX))


def range_of(request: Any, plugin: str) -> tuple[bytes, bytes]:
    """The range that a RawCoprocessorRequest watches. Errors: InvalidRequest."""
    if len(request.ranges) != 1:
        raise InvalidRequest(f"{plugin}: a request has one range, not {len(request.ranges)}")
    start, end = request.ranges[0].start_key, request.ranges[0].end_key
    if end and start >= end:
        raise InvalidRequest(f"{plugin}: the range ends before it begins")
    return start, end


def encode_changes(changes: Changes) -> bytes:
    """RawCoprocessorResponse. Encoded once, however many clients get the same result."""
    if not changes.encoded:
        data = _encode((changes.entries, changes.next, changes.lost))
        changes.encoded = pb.RawCoprocessorResponse(data=data).SerializeToString()
    return changes.encoded


def encode_watch(watch: Watch) -> pb.RawCoprocessorRequest:
    """The request for a watch, without its context."""
    return pb.RawCoprocessorRequest(
        copr_name=WATCH_PLUGIN,
        copr_version_req="*",
        ranges=[pb.KeyRange(start_key=watch.start, end_key=watch.end)],
        data=_encode((watch.after, watch.with_old, watch.size_bytes_max, watch.wait_ms)),
    )


def decode_changes(data: bytes) -> Any:
    """The result in a RawCoprocessorResponse: Changes, Refusal or Rejected. Errors: DecodeError, ValueError."""
    response = pb.RawCoprocessorResponse.FromString(data)
    if response.HasField("region_error"):
        return refusal_from_pb(response.region_error)
    if response.error:
        return Rejected(response.error)
    return Changes(*_decode_changes(response.data))
