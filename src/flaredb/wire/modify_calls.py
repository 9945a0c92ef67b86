"""The plugin ``flaredb.modify`` of RawCoprocessor: a change of one value (model/modify.py), for servers and clients.

request     ranges: one, which starts at the key; data: action:1 column family:1 ttl_ms:8 operand
response    data: 00 for no answer; 01 answer; 02 why the value does not allow it, as text
"""

import struct
from typing import TYPE_CHECKING, Any

from flaredb.model.commands import CLIENT_CFS, MODIFY, TTL_MS_MAX, Operation, Write
from flaredb.model.errors import TTL_FAMILY, InvalidRequest
from flaredb.model.modify import Action, Modified
from flaredb.model.outcomes import Rejected
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.refusals import refusal_from_pb

if TYPE_CHECKING:
    from flaredb.wire.requests import RequestRules  # clients start without it

MODIFY_PLUGIN = "flaredb.modify"
_HEAD = struct.Struct(">BBQ")
_NONE, _ANSWER, _ERROR = b"\x00", b"\x01", b"\x02"


def read_modify(request: Any, rules: RequestRules) -> Write:
    """The command of a RawCoprocessorRequest. Errors: InvalidRequest."""
    data: bytes = request.data
    if len(request.ranges) != 1 or len(data) < _HEAD.size:
        raise InvalidRequest(f"{MODIFY_PLUGIN}: a request has one range and at least {_HEAD.size} bytes of data")
    key, (action, cf, ttl_ms) = request.ranges[0].start_key, _HEAD.unpack_from(data)
    if action >= len(Action) or cf >= len(CLIENT_CFS) or ttl_ms > TTL_MS_MAX:
        raise InvalidRequest(f"{MODIFY_PLUGIN}: there is no action {action}, column family {cf} or ttl {ttl_ms}")
    if cf and (ttl_ms or action == Action.EXPIRE):
        raise InvalidRequest(TTL_FAMILY)
    rules.check_keys((key,))
    operand = data[_HEAD.size :]
    return Write([(MODIFY, cf, key, action, operand, ttl_ms)], len(key) + len(operand) + _HEAD.size)


def encode_modified(result: Modified) -> bytes:
    """RawCoprocessorResponse."""
    if result.error:
        data = _ERROR + result.error.encode()
    else:
        data = _NONE if result.answer is None else _ANSWER + result.answer
    return pb.RawCoprocessorResponse(data=data).SerializeToString()


def encode_modify(operation: Operation) -> pb.RawCoprocessorRequest:
    """The request for a MODIFY, without its context."""
    assert operation[0] == MODIFY
    _, cf, key, action, operand, ttl_ms = operation
    return pb.RawCoprocessorRequest(
        copr_name=MODIFY_PLUGIN,
        copr_version_req="*",
        ranges=[pb.KeyRange(start_key=key, end_key=key + b"\0")],
        data=_HEAD.pack(action, cf, ttl_ms) + operand,
    )


def decode_modified(data: bytes) -> Any:
    """The result in a RawCoprocessorResponse: Modified, Refusal or Rejected. Errors: DecodeError, ValueError."""
    response = pb.RawCoprocessorResponse.FromString(data)
    if response.HasField("region_error"):
        return refusal_from_pb(response.region_error)
    kind, rest = response.data[:1], response.data[1:]
    if response.error or kind not in (_NONE, _ANSWER, _ERROR) or not kind:
        return Rejected(response.error or "the store's answer is none of flaredb.modify")
    if kind == _ERROR:
        return Modified(None, None, rest.decode("utf-8", "replace"))
    return Modified(rest if kind == _ANSWER else None, None)
