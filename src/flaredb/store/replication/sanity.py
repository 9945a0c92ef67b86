"""Checks messages of other stores before they are given to Raft.

Raft trusts its members, so a store that sends plausible but false messages can break consensus. But messages that no
working store sends (invalid ids, entries with gaps, unknown payloads, absurd terms), and messages that contradict what
is durable here, are dropped and counted. They never stop the process, unless the fault is inside a very long write.
"""

from flaredb.model.region import Peer, PeerRole, Region
from flaredb.raft import (
    CodecError,
    EntryType,
    Message,
    MessageType,
    RawNode,
    decode_conf_change_v2,
)
from flaredb.store.replication.roles import conf_state_of
from flaredb.wire.entries import EntryCorrupted, decode_change_peers
from flaredb.wire.long_writes import check_received
from flaredb.wire.peers.envelopes import RaftEnvelope

TERM_JUMP_MAX = 1 << 40
"""Largest plausible difference between two terms: 30 years of one election per millisecond."""

_APPEND = MessageType.MsgAppend
_HEARTBEAT = MessageType.MsgHeartbeat
_APPEND_RESPONSE = MessageType.MsgAppendResponse
_READ_INDEX = MessageType.MsgReadIndex
_READ_INDEX_RESPONSE = MessageType.MsgReadIndexResp
_NORMAL = EntryType.EntryNormal
_NEVER_SENT = frozenset({MessageType.MsgPropose, MessageType.MsgSnapshot})
"""Proposals are not forwarded, and snapshots arrive on connections of their own, with their rows."""

_FORWARDED = frozenset({MessageType.MsgReadIndex, MessageType.MsgTransferLeader})
"""Forwarded messages keep their original sender. MsgReadIndex has no term."""


def malformed(envelope: RaftEnvelope) -> str | None:
    """Why no replica of this version can have sent the message, or None if one can."""
    message = envelope.message
    kind = message.msg_type
    if envelope.region_id < 1 or envelope.from_peer < 1 or envelope.to_peer < 1:
        return "an id is 0"
    if kind in _NEVER_SENT or (kind is _READ_INDEX_RESPONSE and not message.entries):
        return f"{kind.name} is not sent like this"
    return _malformed_head(envelope, message) or (_malformed_append(message) if kind is _APPEND else None)


def malformed_snapshot(envelope: RaftEnvelope, region: Region) -> str | None:
    """The same check for a MsgSnapshot and the region in its data."""
    snapshot = envelope.message.snapshot
    if snapshot is None:
        return "the message holds no snapshot"
    if region.end_key and region.start_key >= region.end_key:
        return f"region {region.id} would end before it begins"
    if len({peer.id for peer in region.peers}) < len(region.peers) or not any(map(_votes, region.peers)):
        return f"region {region.id} has no voter, or two peers of one id"
    if not snapshot.metadata.conf_state.equivalent(conf_state_of(region)):
        return f"the members of region {region.id} and its Raft configuration differ"
    if not 1 <= snapshot.metadata.term <= envelope.message.term or not snapshot.metadata.index:
        return f"region {region.id} cannot be at index {snapshot.metadata.index}, term {snapshot.metadata.term}"
    return _malformed_head(envelope, envelope.message)


def _votes(peer: Peer) -> bool:
    return peer.role in (PeerRole.VOTER, PeerRole.INCOMING_VOTER)


def lost_entries(node: RawNode, message: Message) -> int:
    """How many entries a leader relies on that are missing here. After a restart that means a loss of synced writes."""
    relies = message.msg_type is _HEARTBEAT and message.term >= node.term
    return max(message.commit - node.last_index, 0) if relies else 0


def contradiction(node: RawNode, message: Message) -> str | None:
    """Why the message contradicts the state of this replica, or None if it does not.

    For example, a leader may rely on entries that this replica has lost or never had.
    """
    if message.term > node.term + TERM_JUMP_MAX:
        return f"term {message.term} is out of reach of term {node.term}"
    kind = message.msg_type
    tail_index = node.last_index
    if kind is _HEARTBEAT:
        if message.commit > tail_index and message.term >= node.term:
            return f"the leader takes entry {message.commit} for stored here, the log ends at {tail_index}"
    elif kind is _APPEND_RESPONSE and message.term == node.term and node.is_leader:
        # Only a leader: one that crashed may have lost entries of its term that others have, and hear of them late.
        if message.request_snapshot > tail_index or (not message.reject and message.index > tail_index):
            return f"a replica acknowledges what does not exist, the log ends at {tail_index}"
    return None


def _malformed_head(envelope: RaftEnvelope, message: Message) -> str | None:
    kind = message.msg_type
    if message.from_ != envelope.from_peer and kind not in _FORWARDED:
        return f"peer {envelope.from_peer} speaks for peer {message.from_}"
    if message.to != envelope.to_peer:
        return f"a message to peer {message.to} is addressed to peer {envelope.to_peer}"
    if not message.term and kind is not _READ_INDEX:
        return f"{kind.name} without a term"
    return None


def _malformed_append(message: Message) -> str | None:
    term = message.log_term
    if message.index < 1 or not 1 <= term <= message.term:
        return f"entries after index {message.index}, term {term}, at term {message.term}"
    for index, entry in enumerate(message.entries, message.index + 1):
        if entry.index != index or not term <= entry.term <= message.term or entry.context:
            return f"entry {entry.index} of term {entry.term} where entry {index} of term {term} or later must stand"
        term = entry.term
        try:
            if entry.entry_type is _NORMAL:
                if entry.data:
                    check_received(entry.data)
            else:
                _check_change(entry.entry_type, entry.data)
        except (EntryCorrupted, CodecError) as error:
            return f"entry {index}: {error}"
    return None


def _check_change(kind: EntryType, data: bytes) -> None:
    """Errors: EntryCorrupted, CodecError."""
    if kind is not EntryType.EntryConfChangeV2:
        raise EntryCorrupted("changes of members are written in the second form only")
    decode_change_peers(decode_conf_change_v2(data).context)
