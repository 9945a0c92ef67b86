"""BatchCommands frames on the client's side: encoding requests and decoding responses (wire facts 3.8)."""

from collections.abc import Iterable, Sequence
from typing import Any

from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto
from google.protobuf.message_factory import GetMessageClass

from flaredb.wire.pb import POOL, tikvpb_pb2
from flaredb.wire.replies import member_tag, varint

_ENTRY_TAG = member_tag(tikvpb_pb2.BatchCommandsRequest.DESCRIPTOR.fields_by_name["requests"].number)
_IDS_TAG = member_tag(tikvpb_pb2.BatchCommandsRequest.DESCRIPTOR.fields_by_name["request_ids"].number)
SHORT_IDS = 128
"""Ids below it take one byte."""

_BYTES = [bytes((number,)) for number in range(128)]
_ENTRY_HEADS = [_ENTRY_TAG + size for size in _BYTES]
_ONE_ID = [_IDS_TAG + b"\x01" + number for number in _BYTES]
_SHORT_ID_OF = {encoded: number for number, encoded in enumerate(_ONE_ID)}


def _build() -> Any:
    """Reduced form of tikvpb.BatchCommandsResponse: only the responses, which stay encoded, and their ids."""
    file = FileDescriptorProto(name="flaredb/client_frame.proto", package="flaredb.client", syntax="proto3")
    message = file.message_type.add(name="BatchCommandsResponse")
    original = tikvpb_pb2.BatchCommandsResponse.DESCRIPTOR.fields_by_name
    for name, kind in (
        ("responses", FieldDescriptorProto.TYPE_BYTES),
        ("request_ids", FieldDescriptorProto.TYPE_UINT64),
    ):
        message.field.add(name=name, number=original[name].number, label=FieldDescriptorProto.LABEL_REPEATED, type=kind)
    POOL.AddSerializedFile(file.SerializeToString())
    return GetMessageClass(POOL.FindMessageTypeByName("flaredb.client.BatchCommandsResponse"))


_Response: Any = _build()


def entry(head: bytes, request: bytes) -> bytes:
    """Encode the entry of a frame for an encoded request; ``head`` is RawMethod.entry_head, after any mark."""
    if len(head) + (size_bytes := len(request)) < 127:  # both lengths take one byte
        return b"".join((_ENTRY_HEADS[len(head) + 1 + size_bytes], head, _BYTES[size_bytes], request))
    size = varint(size_bytes)
    return b"".join((_ENTRY_TAG, varint(len(head) + len(size) + size_bytes), head, size, request))


def frame(entries: list[bytes], request_ids: Sequence[int]) -> bytes:
    """An encoded BatchCommandsRequest; entries and ids are parallel."""
    ids = b"".join(map(varint, request_ids))
    return b"".join((*entries, _IDS_TAG, varint(len(ids)), ids))


def frame_of_one(head: bytes, request: bytes, request_id: int) -> bytes:
    """The same as ``frame`` of one ``entry``, in half the time. Pre: the id is below SHORT_IDS."""
    size_bytes = len(request)
    if len(head) + size_bytes >= 127:
        return entry(head, request) + _ONE_ID[request_id]
    return b"".join((_ENTRY_HEADS[len(head) + 1 + size_bytes], head, _BYTES[size_bytes], request, _ONE_ID[request_id]))


def read_frame(data: bytes) -> Iterable[tuple[bytes, int]]:
    """The encoded responses of a frame, each with the id of its request.

    Errors: protobuf's DecodeError; ValueError if their numbers differ.
    """
    number, size_bytes = _SHORT_ID_OF.get(data[-3:]), len(data)
    if number is not None and size_bytes >= 5 and data[0] == _ENTRY_TAG[0]:  # responses have the same tags
        if data[1] == size_bytes - 5 < 128:
            return ((data[2:-3], number),)
        if data[1] >= 128 > data[2] and data[1] - 128 + (data[2] << 7) == size_bytes - 6:
            return ((data[3:-3], number),)
    message = _Response.FromString(data)
    responses, ids = message.responses, message.request_ids
    count = len(ids)
    if len(responses) != count:
        raise ValueError(f"the store sent {len(responses)} answers for {count} requests")
    return ((responses[0], ids[0]),) if count == 1 else zip(responses, ids, strict=True)
