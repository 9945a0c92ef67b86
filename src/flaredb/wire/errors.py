"""Region errors -> errorpb, as one table (wire facts 2.2).

Clients act on the member that is set and show the message to people, so both are filled. StoreClosing has no member:
clients take an error with only a message as 'ask another replica' (wire facts 3.5).
"""

from collections.abc import Callable
from typing import Any

from flaredb.model import errors
from flaredb.wire.convert import peer_to_pb, region_to_pb
from flaredb.wire.pb import errorpb_pb2 as pb


def region_error_to_pb(error: errors.RegionError) -> pb.Error:
    """errorpb.Error with the message and, if the protocol has one, the member for this kind of error."""
    member, make = MEMBERS.get(type(error), _NONE)
    return pb.Error(message=str(error), **{member: make(error)} if member else {})


_NONE: tuple[str, Callable[[Any], Any]] = ("", lambda _error: None)

MEMBERS: dict[type[errors.RegionError], tuple[str, Callable[[Any], Any]]] = {
    errors.NotLeader: (
        "not_leader",
        lambda error: pb.NotLeader(region_id=error.region_id, leader=error.leader and peer_to_pb(error.leader)),
    ),
    errors.RegionNotFound: ("region_not_found", lambda error: pb.RegionNotFound(region_id=error.region_id)),
    errors.KeyNotInRegion: (
        "key_not_in_region",
        lambda error: pb.KeyNotInRegion(
            key=error.key, region_id=error.region_id, start_key=error.start_key, end_key=error.end_key
        ),
    ),
    errors.EpochNotMatch: (
        "epoch_not_match",
        lambda error: pb.EpochNotMatch(current_regions=map(region_to_pb, error.current_regions)),
    ),
    errors.StoreNotMatch: (
        "store_not_match",
        lambda error: pb.StoreNotMatch(request_store_id=error.request_store_id, actual_store_id=error.actual_store_id),
    ),
    errors.MismatchPeerId: (
        "mismatch_peer_id",
        lambda error: pb.MismatchPeerId(request_peer_id=error.request_peer_id, store_peer_id=error.store_peer_id),
    ),
    errors.StaleCommand: ("stale_command", lambda _error: pb.StaleCommand()),
    errors.ServerIsBusy: (
        "server_is_busy",
        lambda error: pb.ServerIsBusy(
            reason=error.reason, backoff_ms=error.backoff_ms, estimated_wait_ms=error.estimated_wait_ms
        ),
    ),
    errors.DiskFull: ("disk_full", lambda error: pb.DiskFull(store_id=error.store_ids, reason=str(error))),
    errors.RaftEntryTooLarge: (
        "raft_entry_too_large",
        lambda error: pb.RaftEntryTooLarge(region_id=error.region_id, entry_size=error.entry_size_bytes),
    ),
    # The protocol has no member for this error. Clients do not retry raft_entry_too_large, and show its message.
    errors.AnswerTooLarge: (
        "raft_entry_too_large",
        lambda error: pb.RaftEntryTooLarge(region_id=error.region_id, entry_size=error.size_bytes),
    ),
    errors.DataDamaged: ("raft_entry_too_large", lambda _error: pb.RaftEntryTooLarge()),
    errors.Denied: ("raft_entry_too_large", lambda _error: pb.RaftEntryTooLarge()),
    errors.ReadIndexNotReady: (
        "read_index_not_ready",
        lambda error: pb.ReadIndexNotReady(region_id=error.region_id, reason=error.reason),
    ),
    errors.UndeterminedResult: ("undetermined_result", lambda error: pb.UndeterminedResult(message=str(error))),
    errors.InvalidSplitKeys: _NONE,
    errors.ChangeRefused: _NONE,
    errors.StoreClosing: _NONE,
}
"""The member of errorpb.Error for each kind of error, "" if there is none, and what makes it."""
