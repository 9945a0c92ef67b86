"""The messages between stores, which the members of PD exchange too, and those of administrators and backups."""

from unittest.mock import MagicMock

import msgspec

from flaredb.model.client_limits import ClientLimits
from flaredb.model.cluster import StoreMeta
from flaredb.model.damage import DamageReport
from flaredb.model.grants import Rights
from flaredb.model.orders import ChangePeers
from flaredb.model.region import Peer, Region, RegionEpoch
from flaredb.raft.types import Message, MessageType, Snapshot
from flaredb.store.replication.outbox import Outbox
from flaredb.wire import admin, backup_stream, entries, pd_states, states
from flaredb.wire.peers.envelopes import Flat, RaftEnvelope
from flaredb.wire.peers.frames import decode_envelopes
from flaredb.wire.peers.messages import DeadlockFound, ExtraMessage, ReplicaNotice
from flaredb.wire.peers.peer_stream import FRAME_HEAD_BYTES, Hello, Identity, encode_control_frames
from flaredb.wire.peers.snapshot_stream import SnapshotHead, SnapshotTotals
from flaredb.wire.peers.tagged import TAGS, decode_tagged
from flaredb.wire.records import dump_record, load_record

from .finding import messages
from .route import Routes, because
from .samples import changed, records_in


def _to_peer(message):
    frames = encode_control_frames([message])
    if type(message) in TAGS:
        return decode_tagged(frames[FRAME_HEAD_BYTES:])
    [arrived] = decode_envelopes(frames[FRAME_HEAD_BYTES:])
    return arrived.expanded() if type(arrived) is Flat else arrived


def _envelope(envelope):
    return _to_peer(changed(envelope, is_tombstone=False))


def _as_frame(message):
    return type(message).decode(message.encode()[FRAME_HEAD_BYTES:])


_EXTRA = [kind for kind in messages() if issubclass(kind, ExtraMessage) and kind not in (ExtraMessage, ReplicaNotice)]
_OF_NOTICES = because("only the encoded form of a notice has it", "RaftEnvelope.is_tombstone")

PEERS = Routes(
    {RaftEnvelope: _envelope, **dict.fromkeys(_EXTRA, _to_peer), Hello: _as_frame, Identity: _as_frame},
    stays=_OF_NOTICES
    | because("only PD is told", "StoreProcess.release has_expiring has_default_host boot_id host_name"),
    given={"Message.msg_type": [MessageType.MsgAppend, MessageType.MsgRequestVote]},
    fit={DeadlockFound: lambda it: changed(it, cycle=it.cycle * 2)},
)


def _heartbeat(message):
    """A store's outbox gives most heartbeats and their responses a compact form."""
    outbox, peer = Outbox(MagicMock()), MagicMock(region=Region(1, b"", b"", RegionEpoch(1, 1), ()))
    peer.meta, peer.contacts.store_of, peer.idle.wants_hibernate = Peer(message.from_, 1), {message.to: 2}, False
    outbox.add(peer, [message])
    [envelope] = outbox.by_store[2]
    return _to_peer(envelope).message


HEARTBEATS = Routes(
    {Message: _heartbeat},
    stays=because(
        "Raft does not set it in heartbeats or their responses",
        "Message.log_term entries snapshot reject reject_hint request_snapshot priority",
    ),
    fit={Message: lambda it: changed(it, msg_type=MessageType.MsgHeartbeatResponse)},
)


def _head(head):
    frame = changed(head, envelope=changed(head.envelope, is_tombstone=False)).encode()
    return SnapshotHead.decode(frame[FRAME_HEAD_BYTES:])


def _with_snapshot(head):
    message = head.envelope.message
    message = changed(message, msg_type=MessageType.MsgSnapshot, snapshot=message.snapshot or Snapshot())
    return changed(head, envelope=changed(head.envelope, message=message))


SNAPSHOTS = Routes(
    {
        SnapshotHead: _head,
        SnapshotTotals: lambda it: SnapshotTotals.decode(it.encode()),
        Region: lambda it: states.decode_region(states.encode_snapshot_region(it, 5)),
    },
    stays=_OF_NOTICES,
    given={"SnapshotHead.transfer_id": [bytes(range(16))]},
    fit={SnapshotHead: _with_snapshot},
)

LOG_ENTRIES = Routes(
    {
        entries.SplitEntry: lambda it: entries.decode_split(entries.decode_entry(entries.encode_split(it))),
        entries.MergeEntry: lambda it: entries.decode_merge(entries.decode_entry(entries.encode_merge(it))),
        ChangePeers: lambda it: entries.decode_change_peers(entries.encode_change_peers(RegionEpoch(1, 1), it))[1],
        StoreMeta: lambda it: pd_states.decode_store(pd_states.encode_store(it)),
    },
    stays=because("the kind of the change decides it", "Peer.role")
    | because(
        "a new leader of PD learns it from the next heartbeat",
        "StoreMeta.last_heartbeat_ns",
        "StoreProcess.has_expiring has_default_host boot_id host_name",
    ),
)

ADMIN = Routes(
    {
        **dict.fromkeys(records_in(admin.Command), lambda it: admin.decode_command(admin.encode(it))),
        **dict.fromkeys(records_in(admin.Check), lambda it: admin.decode_check(admin.encode(it))),
        **dict.fromkeys(
            records_in(backup_stream.Request), lambda it: backup_stream.decode_request(backup_stream.encode_request(it))
        ),
        **dict.fromkeys(
            records_in(backup_stream.Answer), lambda it: backup_stream.read_frame(backup_stream.answer_frame(it))
        ),
        backup_stream.RowsChunk: lambda it: backup_stream.read_frame(backup_stream.chunk_frame(it)),
    }
)

_STRUCTS = [
    kind
    for kind in messages()
    if issubclass(kind, msgspec.Struct)
    and kind.__module__.startswith("flaredb.wire.")
    and not issubclass(kind, ExtraMessage)
    and kind not in ADMIN.send
]

RECORDS = Routes(
    dict.fromkeys([*_STRUCTS, ClientLimits, DamageReport, Rights], lambda it: load_record(dump_record(it), type(it)))
)
"""These have no codec that is written by hand: msgspec encodes all their fields."""
