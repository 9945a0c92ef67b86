"""Results of commands -> encoded kvrpcpb responses.

A response has either a result, a region error, or the text of a refusal, because clients ignore the rest if a region
error is set (wire facts 3.6). Encoders return bytes, from which frames are assembled without another encoding.
"""

from collections.abc import Callable, Iterable
from typing import Any

from google.protobuf.message import Message

from flaredb.model.commands import CasResult, ChecksumResult, KeyTtl
from flaredb.model.errors import RegionError
from flaredb.wire.encoded_bounds import encode_error
from flaredb.wire.errors import region_error_to_pb
from flaredb.wire.pb import kvrpcpb_pb2 as pb

Rows = Iterable[tuple[bytes, bytes]]

# Tags of the one-field messages that are written by hand: field number << 3 | wire type.
_LENGTH_DELIMITED = 2
_REGION_ERROR_TAG = b"\x0a"
_GET_VALUE_TAG = b"\x1a"

_ROW_TAG = b"\x12"
_KEY_TAG = b"\x12"
_VALUE_TAG = b"\x1a"

EMPTY = b""
"""The response of a write that succeeded: no field set."""

GET_NOT_FOUND = pb.RawGetResponse(not_found=True).SerializeToString()


def varint(number: int) -> bytes:
    """Protobuf's encoding of an unsigned integer: seven bits a byte, lowest first."""
    if number < 0x80:
        return _ONE_BYTE[number]
    if number < 0x4000:
        return _CONTINUED[number & 0x7F] + _ONE_BYTE[number >> 7]
    out = bytearray()
    while number >= 0x80:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


_ONE_BYTE = [bytes([number]) for number in range(0x80)]
_CONTINUED = [bytes([number | 0x80]) for number in range(0x80)]


def member_tag(field_number: int) -> bytes:
    """The tag of an embedded message, which comes before its length."""
    return varint(field_number << 3 | _LENGTH_DELIMITED)


def encode_done(_result: None) -> bytes:
    """Response of a write that was applied."""
    return EMPTY


def encode_value(value: bytes | None) -> bytes:
    """RawGetResponse; None is an absent key, b"" a value."""
    if value is None:
        return GET_NOT_FOUND
    return value_head(len(value)) + value if value else EMPTY


def value_head(size_bytes: int) -> bytes:
    """The bytes before a value of this size in RawGetResponse."""
    return _GET_VALUE_TAG + varint(size_bytes)


def encode_pairs(rows: Rows) -> bytes:
    """RawBatchGetResponse."""
    response = pb.RawBatchGetResponse()
    add = response.pairs.add
    for key, value in rows:
        add(key=key, value=value)
    return response.SerializeToString()


def encode_rows(rows: Rows) -> bytes:
    """RawScanResponse and RawBatchScanResponse, which have the same fields."""
    response = pb.RawScanResponse()
    add = response.kvs.add
    for key, value in rows:
        add(key=key, value=value)
    return response.SerializeToString()


def encode_rows_in_pieces(rows: Rows) -> list[bytes]:
    """The same response as a list of pieces to send one after the other, so that values are not copied."""
    pieces = []
    for key, value in rows:
        head = _KEY_TAG + varint(len(key)) + key + _VALUE_TAG + varint(len(value))
        pieces.append(_ROW_TAG + varint(len(head) + len(value)) + head)
        pieces.append(value)
    return pieces


def encode_cas(result: CasResult) -> bytes:
    """RawCASResponse. It has the previous value whether or not the swap happened."""
    return pb.RawCASResponse(
        succeed=result.succeeded,
        previous_not_exist=result.previous is None,
        previous_value=result.previous or b"",
    ).SerializeToString()


def encode_ttl(result: KeyTtl) -> bytes:
    """RawGetKeyTTLResponse. Part of a second counts as a second, because 0 means that the key never expires."""
    return pb.RawGetKeyTTLResponse(ttl=-(-result.left_ms // 1000), not_found=not result.exists).SerializeToString()


def encode_checksum(result: ChecksumResult) -> bytes:
    """RawChecksumResponse."""
    return pb.RawChecksumResponse(
        checksum=result.checksum, total_kvs=result.total_kvs, total_bytes=result.total_bytes
    ).SerializeToString()


def encode_region_error(error: RegionError, for_txn: bool = False) -> bytes:
    """A response with only a region error, which is field 1 of all responses.

    ``for_txn``: for a transactional client, which fails if it cannot decode the bounds in it.
    """
    found = region_error_to_pb(error)
    if for_txn:
        encode_error(found)
    body = found.SerializeToString()
    return _REGION_ERROR_TAG + varint(len(body)) + body


def refusal(response: type[Message]) -> Callable[[str], bytes]:
    """A function that encodes a response of this type with the reason why the request is refused.

    The reason goes into a text field if the type has one, else into a KeyError's ``abort``, on its own or in a single
    pair (wire facts 3.6). A response without a field for errors stays empty.
    """
    fields = response.DESCRIPTOR.fields_by_name

    def encode(text: str) -> bytes:
        return response(**_refused(fields, text)).SerializeToString()

    return encode


def _refused(fields: Any, text: str) -> dict[str, Any]:
    if "other_error" in fields:
        return {"other_error": text}
    if "error" in fields:
        plain = fields["error"].message_type is None
        return {"error": text if plain else pb.KeyError(abort=text)}
    if "errors" in fields:
        return {"errors": [pb.KeyError(abort=text)]}
    for name in ("pairs", "kvs"):
        if name in fields:
            return {name: [pb.KvPair(error=pb.KeyError(abort=text))]}
    return {}
