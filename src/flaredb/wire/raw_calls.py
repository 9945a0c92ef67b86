"""Table of the raw calls: how to decode the request, encode the result, and encode a refusal.

Unary calls and BatchCommands frames are both served by this table.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any

from flaredb.model.commands import Command
from flaredb.model.errors import Denied, RegionError
from flaredb.wire import replies, requests
from flaredb.wire.coprocessor import encode_coprocessor, read_coprocessor
from flaredb.wire.lazy_context import lazy
from flaredb.wire.pb import tikvpb_pb2
from flaredb.wire.replies import member_tag, varint
from flaredb.wire.requests import Immediate, RequestRules, WriteParts
from flaredb.wire.services import TIKV_METHODS

_MEMBERS = tikvpb_pb2.BatchCommandsResponse.Response.DESCRIPTOR.fields_by_name
_ENTRY_TAG = replies.member_tag(tikvpb_pb2.BatchCommandsResponse.DESCRIPTOR.fields_by_name["responses"].number)

EMPTY_ENTRY = _ENTRY_TAG + b"\x00"
"""Entry of a frame with no member set: the answer to a command that this server does not know."""


_ERRORS_IGNORED = frozenset(
    {"RawBatchGet", "RawScan", "RawBatchScan", "RawChecksum", "KvBatchGet", "KvScan", "KvCheckSecondaryLocks"}
)
"""Some official client takes a refusal of these calls for an empty result. All report a region error."""


class RawCall:
    """One raw call: turns a request message into a command, and its result into an encoded response."""

    __slots__ = (
        "_encode",
        "_member_tag",
        "_none_entry",
        "member",
        "name",
        "read",
        "refuse",
        "request",
        "request_name",
    )

    def __init__(
        self,
        name: str,
        read: Callable[[Any, RequestRules], Command | Immediate | WriteParts],
        encode: Callable[[Any], bytes],
    ) -> None:
        method = TIKV_METHODS[name]
        self.name = name
        self.request = lazy(method.request)
        self.request_name: str = method.request.DESCRIPTOR.full_name
        self.read = read
        self.refuse = replies.refusal(method.response)
        self._encode = encode
        member = _MEMBERS.get(name) or _MEMBERS.get(name[len("Kv") :])
        self.member = member.name if member is not None else ""
        """Name of the call in BatchCommands frames; "" if they do not have it."""

        self._member_tag = replies.member_tag(member.number) if member is not None else b""
        self._none_entry = b""
        """The entry of the result None, which most answers in a busy frame are; b"" until there was one."""

    def answer(self, result: Any) -> bytes:
        """Encode the response for ``result``: a result as documented in model.commands, or a RegionError."""
        if isinstance(result, RegionError):
            return self.answer_error(result)
        return self._encode(result)

    def answer_error(self, error: RegionError, *, for_txn: bool = False) -> bytes:
        """Encode the response for a RegionError."""
        if type(error) is Denied and self.name not in _ERRORS_IGNORED:
            return self.refuse(str(error))
        return replies.encode_region_error(error, for_txn=for_txn)

    def answer_in_frame(self, result: Any) -> bytes:
        """Encode the response for ``result`` as an element of BatchCommandsResponse.responses."""
        if result is None:
            self._none_entry = self._none_entry or self.entry(self._encode(None))
            return self._none_entry
        if type(result) is bytes and result:
            return self.value_head(len(result)) + result
        return self.entry(self.answer(result))

    def entry(self, response: bytes) -> bytes:
        """An encoded response of this call as an element of BatchCommandsResponse.responses."""
        assert self._member_tag, f"{self.name} is no command of BatchCommands"
        return frame_entry(self._member_tag, response)

    def entry_head(self, size_bytes: int) -> bytes:
        """The bytes before an encoded response of this size in its entry."""
        return frame_entry_head(self._member_tag, size_bytes)

    def value_head(self, size_bytes: int) -> bytes:
        """The bytes before a value of this size in its entry. Only RawGet and KvGet have bytes as result."""
        return _value_head(self._member_tag, size_bytes)


def frame_entry(tag: bytes, response: bytes) -> bytes:
    """An encoded response, under the tag of its member, as an element of BatchCommandsResponse.responses."""
    return frame_entry_head(tag, len(response)) + response


@lru_cache(maxsize=4096)
def frame_entry_head(tag: bytes, size_bytes: int) -> bytes:
    """The bytes before a response of this size in such an element."""
    head = tag + replies.varint(size_bytes)
    return _ENTRY_TAG + replies.varint(len(head) + size_bytes) + head


@lru_cache(maxsize=4096)
def _value_head(tag: bytes, size_bytes: int) -> bytes:
    inner = replies.value_head(size_bytes)
    return frame_entry_head(tag, len(inner) + size_bytes) + inner


_IDS_TAG = member_tag(tikvpb_pb2.BatchCommandsResponse.DESCRIPTOR.fields_by_name["request_ids"].number)
_IDS_HEADS = [_IDS_TAG + varint(size) for size in range(11)]


def frame(entries: list[bytes], request_ids: list[int]) -> list[bytes]:
    """An encoded BatchCommandsResponse, in pieces. ``entries`` are in the order of the ids.

    The ids are encoded as a message of their own: protobuf merges encoded messages that are joined.
    """
    if len(request_ids) == 1:
        number = varint(request_ids[0])
        entries.append(_IDS_HEADS[len(number)] + number)
    else:
        entries.append(tikvpb_pb2.BatchCommandsResponse(request_ids=request_ids).SerializeToString())
    return entries


RAW_CALLS: dict[str, RawCall] = {
    call.name: call
    for call in (
        RawCall("RawGet", requests.read_get, replies.encode_value),
        RawCall("RawBatchGet", requests.read_batch_get, replies.encode_pairs),
        RawCall("RawPut", requests.read_put, replies.encode_done),
        RawCall("RawBatchPut", requests.read_batch_put, replies.encode_done),
        RawCall("RawDelete", requests.read_delete, replies.encode_done),
        RawCall("RawBatchDelete", requests.read_batch_delete, replies.encode_done),
        RawCall("RawScan", requests.read_scan, replies.encode_rows),
        RawCall("RawBatchScan", requests.read_batch_scan, replies.encode_rows),
        RawCall("RawDeleteRange", requests.read_delete_range, replies.encode_done),
        RawCall("RawCompareAndSwap", requests.read_compare_and_swap, replies.encode_cas),
        RawCall("RawGetKeyTTL", requests.read_get_key_ttl, replies.encode_ttl),
        RawCall("RawChecksum", requests.read_checksum, replies.encode_checksum),
        RawCall("RawCoprocessor", read_coprocessor, encode_coprocessor),
    )
}
