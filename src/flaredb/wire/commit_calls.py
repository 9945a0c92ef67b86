"""The payloads of watches on transactional data in RawCoprocessor, for the server and for clients.

request     ["read", ts, after, with_old, size_bytes_max, pushed, with_ranges] or
            ["await", stamp, wait_ms, turn_ms]; the range in ``ranges``
response    [changes, reached, next_ts, stamp, is_held, locks, lost, deleted]     as txn/commits.py documents Commits
lock        [key, primary, start_ts, ttl, txn_size]
"""

from typing import Annotated, Any

import msgspec

from flaredb.model.commands import TxnRead
from flaredb.model.errors import InvalidRequest
from flaredb.model.outcomes import Rejected
from flaredb.txn.answers import Abort, LockInfo, ScanLockAnswer
from flaredb.txn.commands import MAX_TS, Op
from flaredb.txn.commits import AwaitCommits, Change, Commits, DeletedRange, Position, ReadCommits
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.raw_client import RawMethod
from flaredb.wire.refusals import refusal_from_pb
from flaredb.wire.watch_calls import SIZE_BYTES_MAX, WAIT_MS_MAX, range_of

COMMITS_PLUGIN = "flaredb.commits"

_Count = Annotated[int, msgspec.Meta(ge=0)]


class _Read(msgspec.Struct, array_like=True, tag="read"):
    ts: _Count
    after: tuple[_Count, _Count, bytes]
    with_old: bool
    size_bytes_max: _Count
    pushed: dict[_Count, _Count]
    with_ranges: bool


class _Await(msgspec.Struct, array_like=True, tag="await"):
    stamp: _Count
    wait_ms: _Count
    turn_ms: _Count = 0


class _Response(msgspec.Struct, array_like=True):
    changes: list[Change]
    reached: Position
    next_ts: int
    stamp: int
    is_held: bool
    locks: list[tuple[bytes, bytes, int, int, int]]
    lost: str
    deleted: list[DeletedRange] = []
    """A store of 0.11 leaves out an empty list."""


_encode = msgspec.msgpack.Encoder().encode
_decode_request = msgspec.msgpack.Decoder(_Read | _Await).decode
_decode_response = msgspec.msgpack.Decoder(_Response).decode


def read_commits(request: Any, _rules: object) -> TxnRead:
    """The command in a RawCoprocessorRequest. Errors: InvalidRequest."""
    try:
        asked = _decode_request(request.data)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise InvalidRequest(f"{COMMITS_PLUGIN}: the request does not decode: {error}") from error
    start, end = range_of(request, COMMITS_PLUGIN)
    if isinstance(asked, _Await):
        wait_ms, turn_ms = min(asked.wait_ms, WAIT_MS_MAX), min(asked.turn_ms, WAIT_MS_MAX)
        return TxnRead(AwaitCommits(0, start, end, stamp=asked.stamp, wait_ms=wait_ms, turn_ms=turn_ms))
    if MAX_TS in (asked.ts, asked.after[0]):
        raise InvalidRequest(f"{COMMITS_PLUGIN}: {MAX_TS} is not one of PD's timestamps")
    size_bytes = min(asked.size_bytes_max, SIZE_BYTES_MAX)
    command = ReadCommits(asked.ts, start, end, after=asked.after, with_old=asked.with_old, size_bytes_max=size_bytes)
    command.pushed, command.with_ranges = asked.pushed, asked.with_ranges
    return TxnRead(command, signed_ts=request.signed_ts)


def encode_commits(found: Commits) -> bytes:
    """RawCoprocessorResponse."""
    locks = [(lock.key, lock.primary, lock.start_ts, lock.ttl, lock.txn_size) for lock in found.locks]
    fields = found.changes, found.reached, found.next_ts, found.stamp, found.is_held, locks, found.lost
    data = _encode((*fields, found.deleted))
    return pb.RawCoprocessorResponse(data=data).SerializeToString()


def encode_refused_read(answer: ScanLockAnswer) -> bytes:
    """RawCoprocessorResponse for a read that is refused for good."""
    reason = answer.error.text if isinstance(answer.error, Abort) else answer.error
    return pb.RawCoprocessorResponse(error=f"{COMMITS_PLUGIN}: {reason}").SerializeToString()


def encode_request(command: ReadCommits | AwaitCommits) -> tuple[RawMethod, Any, None]:
    """The call, and the request without its context."""
    asked: _Read | _Await
    if isinstance(command, AwaitCommits):
        method, asked = _AWAIT, _Await(command.stamp, command.wait_ms, command.turn_ms)
    else:
        method = _READ
        asked = _Read(
            command.max_version,
            command.after,
            command.with_old,
            command.size_bytes_max,
            command.pushed,
            command.with_ranges,
        )
    ranges = [pb.KeyRange(start_key=command.start_key, end_key=command.end_key)]
    request = pb.RawCoprocessorRequest(
        copr_name=COMMITS_PLUGIN, copr_version_req="*", ranges=ranges, data=_encode(asked)
    )
    return method, request, None


def decode_commits(data: bytes) -> Any:
    """The result in a RawCoprocessorResponse: Commits, Refusal or Rejected. Errors: DecodeError, ValueError."""
    response = pb.RawCoprocessorResponse.FromString(data)
    if response.HasField("region_error"):
        return refusal_from_pb(response.region_error)
    if response.error:
        return Rejected(response.error)
    got = _decode_response(response.data)
    locks = [LockInfo(*lock, Op.PUT) for lock in got.locks]
    return Commits(got.changes, got.reached, got.next_ts, got.stamp, got.is_held, locks, got.lost, got.deleted)


_READ = RawMethod("RawCoprocessor", decode_commits)
_AWAIT = RawMethod("RawCoprocessor", decode_commits, waits=True)
