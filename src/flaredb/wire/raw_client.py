"""Raw calls on the client's side: encodes commands as requests and decodes responses (wire facts 2.4, 3.6).

Frequent requests and responses are encoded and decoded without protobuf's objects, which cost several times as much.
"""

from collections.abc import Callable
from functools import cache
from typing import Any

from flaredb.model.commands import (
    CLIENT_CFS,
    COMPARE_AND_SWAP,
    DELETE,
    DELETE_RANGE,
    MODIFY,
    PUT,
    PUT_EXPIRING,
    SWAP_EXPIRING,
    BatchGet,
    CasResult,
    Checksum,
    ChecksumResult,
    Command,
    Get,
    GetTtl,
    KeyTtl,
    Operation,
    Scan,
    Write,
)
from flaredb.model.outcomes import Rejected
from flaredb.model.region import Peer, Region
from flaredb.model.watch import Watch
from flaredb.wire.convert import epoch_to_pb, peer_to_pb
from flaredb.wire.modify_calls import decode_modified, encode_modify
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.pb import tikvpb_pb2
from flaredb.wire.refusals import refusal_from_pb
from flaredb.wire.replies import GET_NOT_FOUND, member_tag, varint
from flaredb.wire.services import TIKV_METHODS

_MEMBERS = tikvpb_pb2.BatchCommandsRequest.Request.DESCRIPTOR.fields_by_name
_CONTEXT_TAG = member_tag(1)
_KEY_TAG = member_tag(2)
_VALUE_TAG = member_tag(3)
_GET_CF = [b"", *(member_tag(3) + varint(len(name)) + name.encode() for name in CLIENT_CFS[1:])]
_PUT_CF = [b"", *(member_tag(4) + varint(len(name)) + name.encode() for name in CLIENT_CFS[1:])]
_CF_NAMES = ("", *CLIENT_CFS[1:])
_TTL_TAG = varint(5 << 3)
_PUT_FOR_CAS = varint(6 << 3) + b"\x01"
_VALUE_BYTE = 0x1A
_LENGTHS = [varint(size) for size in range(1024)]


class RawMethod:
    """One raw call on the client's side."""

    __slots__ = ("decode", "entry_head", "in_frames", "is_urgent", "name", "path", "waits")

    def __init__(self, name: str, decode: Callable[[bytes], Any], *, waits: bool = False) -> None:
        self.name = name
        self.path = TIKV_METHODS[name].path
        self.decode = decode
        """Decodes a response to a result, Refusal or Rejected. Errors: protobuf's DecodeError, ValueError."""

        self.waits = waits
        """The store answers when something happens. So the call is sent alone and does not count as a slow one."""

        member = _MEMBERS.get(name.removeprefix("Kv").removeprefix("KV"))
        self.in_frames = member is not None and not waits
        """Whether the call is sent in a frame of BatchCommands, if the store has that (wire facts 3.8)."""

        self.is_urgent = False
        """It is a unary call only in order to pass the frames, and can also be sent in one."""

        self.entry_head = member_tag(member.number) if member is not None else b""
        """The tag before the length of the request, or response, in an entry of a frame."""

    def decode_entry(self, entry: bytes) -> Any:
        """Decode an element of BatchCommandsResponse.responses, like ``decode``."""
        head_bytes = len(self.entry_head)
        if not entry.startswith(self.entry_head):
            if not entry:
                return Rejected(f"UNIMPLEMENTED: this store does not have {self.name}")
            return Rejected(f"the store answered {self.name} with another command's response")
        size_bytes, start = _read_varint(entry, head_bytes)
        return self.decode(entry[start : start + size_bytes])


def _read_varint(data: bytes, at: int) -> tuple[int, int]:
    """The number that begins at ``at``, and the offset behind it."""
    byte = data[at]
    if byte < 0x80:
        return byte, at + 1
    if data[at + 1] < 0x80:
        return byte - 0x80 + (data[at + 1] << 7), at + 2
    number, shift = byte & 0x7F, 7
    while byte >= 0x80:
        at += 1
        byte = data[at]
        number |= (byte & 0x7F) << shift
        shift += 7
    return number, at + 1


# ---------------------------------------------------------------- responses


def _failure_in(response: Any) -> Any:
    """The Refusal or Rejected that a response carries; None if it carries neither."""
    if response.HasField("region_error"):
        return refusal_from_pb(response.region_error)
    error = getattr(response, "error", "")
    return Rejected(error) if error else None


def _decode_done(response_type: Any) -> Callable[[bytes], Any]:
    def decode(data: bytes) -> Any:
        return _failure_in(response_type.FromString(data)) if data else None

    return decode


def value_alone(data: bytes) -> bytes | None:
    """The value in the response to a get, plain or in a transaction. None if the response has something else, too."""
    if data and data[0] == _VALUE_BYTE:
        size_bytes, start = _read_varint(data, 1)
        if start + size_bytes == len(data):
            return data[start:]
    return None


def _decode_get(data: bytes) -> Any:
    if data == GET_NOT_FOUND:
        return None
    if not data:
        return b""
    value = value_alone(data)
    if value is not None:
        return value
    response = pb.RawGetResponse.FromString(data)
    failure = _failure_in(response)
    if failure is not None:
        return failure
    return None if response.not_found else response.value


def _decode_rows(response_type: Any, field: str) -> Callable[[bytes], Any]:
    def decode(data: bytes) -> Any:
        response = response_type.FromString(data)
        failure = _failure_in(response)
        if failure is not None:
            return failure
        pairs = getattr(response, field)
        if pairs and pairs[0].HasField("error"):
            return Rejected(pairs[0].error.abort or str(pairs[0].error))
        return [(pair.key, pair.value) for pair in pairs]

    return decode


def _decode_cas(data: bytes) -> Any:
    response = pb.RawCASResponse.FromString(data)
    failure = _failure_in(response)
    if failure is not None:
        return failure
    return CasResult(response.succeed, None if response.previous_not_exist else response.previous_value)


def _decode_ttl(data: bytes) -> Any:
    response = pb.RawGetKeyTTLResponse.FromString(data)
    return _failure_in(response) or KeyTtl(not response.not_found, response.ttl * 1000)


def _decode_checksum(data: bytes) -> Any:
    response = pb.RawChecksumResponse.FromString(data)
    failure = _failure_in(response)
    if failure is not None:
        return failure
    return ChecksumResult(response.checksum, response.total_kvs, response.total_bytes)


GET = RawMethod("RawGet", _decode_get)
PUT_ONE = RawMethod("RawPut", _decode_done(pb.RawPutResponse))
DELETE_ONE = RawMethod("RawDelete", _decode_done(pb.RawDeleteResponse))
PUT_MANY = RawMethod("RawBatchPut", _decode_done(pb.RawBatchPutResponse))
DELETE_MANY = RawMethod("RawBatchDelete", _decode_done(pb.RawBatchDeleteResponse))
GET_MANY = RawMethod("RawBatchGet", _decode_rows(pb.RawBatchGetResponse, "pairs"))
SCAN = RawMethod("RawScan", _decode_rows(pb.RawScanResponse, "kvs"))
DELETE_ROWS = RawMethod("RawDeleteRange", _decode_done(pb.RawDeleteRangeResponse))
SWAP = RawMethod("RawCompareAndSwap", _decode_cas)
GET_TTL = RawMethod("RawGetKeyTTL", _decode_ttl)
MODIFY_ONE = RawMethod("RawCoprocessor", decode_modified)
CHECKSUM = RawMethod("RawChecksum", _decode_checksum)


# ---------------------------------------------------------------- requests


def encode_context(region: Region, peer: Peer, cluster_id: int = 0, replica_read: bool = False) -> bytes:
    """Encode the context of all requests to a replica, as their first field."""
    context = pb.Context(region_id=region.id, region_epoch=epoch_to_pb(region.epoch), peer=peer_to_pb(peer))
    context.cluster_id = cluster_id  # a rebuilt cluster may have the same addresses and ids
    context.replica_read = replica_read
    data = context.SerializeToString()
    return _CONTEXT_TAG + varint(len(data)) + data


def context_of(route: Any, cluster_id: int = 0) -> bytes:
    """The encoded context of a client's Route. It is encoded once and kept there."""
    context: bytes | None = route.context
    if context is None:
        context = route.context = encode_context(route.region, route.peer, cluster_id, route.replica_read)
    return context


def extend_context(context: bytes, more: bytes) -> bytes:
    """Add encoded fields to a context that ``encode_context`` has made."""
    _, start = _read_varint(context, len(_CONTEXT_TAG))
    return b"".join((_CONTEXT_TAG, varint(len(context) - start + len(more)), context[start:], more))


def encode_request(command: Command, context: bytes, for_cas: bool = False) -> tuple[RawMethod, bytes]:
    """The call for a command, and the encoded request. ``context`` is made by encode_context.

    Pre: the operations of a Write are all of one kind; a compare-and-swap or a range is the only operation.
    """
    kind = type(command)
    if kind is Get:
        key = command.key  # type: ignore[union-attr]
        return GET, b"".join((context, _KEY_TAG, _length(key), key, _GET_CF[command.cf]))  # type: ignore[union-attr]
    if kind is Write:
        operations: list[Operation] = command.operations  # type: ignore[union-attr]
        operation = operations[0]
        if len(operations) == 1 and (operation[0] == PUT or operation[0] == PUT_EXPIRING):
            cf, key, value = operation[1], operation[2], operation[3]
            parts = [context, _KEY_TAG, _length(key), key, _VALUE_TAG, _length(value), value, _PUT_CF[cf]]
            if operation[0] == PUT_EXPIRING:
                parts += (_TTL_TAG, varint(_seconds(operation[4])))
            if for_cas:
                parts.append(_PUT_FOR_CAS)
            return PUT_ONE, b"".join(parts)
        return _encode_write(operations, context, for_cas)
    method, request = _encode_read(command)
    return method, context + request.SerializeToString()


def _length(data: bytes) -> bytes:
    size_bytes = len(data)
    return _LENGTHS[size_bytes] if size_bytes < 1024 else varint(size_bytes)


def _seconds(ttl_ms: int) -> int:
    return -(-ttl_ms // 1000)


def _encode_write(operations: list[Any], context: bytes, for_cas: bool) -> tuple[RawMethod, bytes]:
    kind, cf = operations[0][0], operations[0][1]
    name = _CF_NAMES[cf]
    request: Any
    if kind in (PUT, PUT_EXPIRING):
        method, request = PUT_MANY, pb.RawBatchPutRequest(cf=name, for_cas=for_cas)
        add = request.pairs.add
        for operation in operations:
            add(key=operation[2], value=operation[3])
            if kind == PUT_EXPIRING:
                request.ttls.append(_seconds(operation[4]))
    elif kind == DELETE and len(operations) == 1:
        method, request = DELETE_ONE, pb.RawDeleteRequest(cf=name, key=operations[0][2], for_cas=for_cas)
    elif kind == DELETE:
        keys = [operation[2] for operation in operations]
        method, request = DELETE_MANY, pb.RawBatchDeleteRequest(cf=name, keys=keys, for_cas=for_cas)
    elif kind == MODIFY:
        method, request = MODIFY_ONE, encode_modify(operations[0])
    elif kind == DELETE_RANGE:
        ((_, _, start, end),) = operations
        method, request = DELETE_ROWS, pb.RawDeleteRangeRequest(cf=name, start_key=start, end_key=end)
    else:
        assert kind in (COMPARE_AND_SWAP, SWAP_EXPIRING)
        ((_, _, key, expected, value, *ttl),) = operations
        method, request = (
            SWAP,
            pb.RawCASRequest(
                cf=name,
                key=key,
                value=value or b"",
                previous_not_exist=expected is None,
                previous_value=expected or b"",
                delete=value is None,
                ttl=_seconds(ttl[0]) if ttl else 0,
            ),
        )
    return method, context + request.SerializeToString()


@cache
def _watch_method() -> RawMethod:
    from flaredb.wire.watch_calls import decode_changes  # here, because most clients never watch

    return RawMethod("RawCoprocessor", decode_changes, waits=True)


def _encode_watch(watch: Watch) -> tuple[RawMethod, Any]:
    from flaredb.wire.watch_calls import encode_watch

    return _watch_method(), encode_watch(watch)


def _encode_read(command: Command) -> tuple[RawMethod, Any]:
    if isinstance(command, BatchGet):
        return GET_MANY, pb.RawBatchGetRequest(
            cf=_CF_NAMES[command.cf], keys=command.keys, page_bytes=command.page_bytes
        )
    if isinstance(command, GetTtl):
        return GET_TTL, pb.RawGetKeyTTLRequest(key=command.key)
    if isinstance(command, Scan):
        # On the wire the start of a reverse scan is its upper bound.
        first, last = (command.end, command.start) if command.reverse else (command.start, command.end)
        return SCAN, pb.RawScanRequest(
            start_key=first,
            end_key=last,
            limit=command.limit,
            key_only=command.keys_only,
            cf=_CF_NAMES[command.cf],
            reverse=command.reverse,
            page_bytes=command.page_bytes,
        )
    if isinstance(command, Watch):
        return _encode_watch(command)
    assert isinstance(command, Checksum), f"clients do not send {type(command).__name__}"
    ranges = [pb.KeyRange(start_key=start, end_key=end) for start, end in command.ranges]
    return CHECKSUM, pb.RawChecksumRequest(ranges=ranges)
