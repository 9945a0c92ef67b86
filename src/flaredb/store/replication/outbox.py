"""Collects the Raft messages of a step by receiving store. Snapshots are kept apart: they have their own
connections."""

from collections import defaultdict

from flaredb.model.ids import PeerId, StoreId
from flaredb.raft import EntryType, Message, MessageType, SnapshotStatus
from flaredb.raft.steady import Append
from flaredb.store.messages import SendSnapshot
from flaredb.store.replicas.peer import Peer, Unsynced
from flaredb.store.snapshots.outgoing import OutgoingSnapshots
from flaredb.wire.peers.envelopes import Beat, Flat, RaftEnvelope
from flaredb.wire.peers.messages import (
    PeerMessage,
)

_NORMAL = EntryType.EntryNormal
_APPEND = MessageType.MsgAppend
_APPEND_RESPONSE = MessageType.MsgAppendResponse
_SNAPSHOT = MessageType.MsgSnapshot
_HEARTBEAT = MessageType.MsgHeartbeat
_HEARTBEAT_RESPONSE = MessageType.MsgHeartbeatResponse
_VOTES = (MessageType.MsgRequestVote, MessageType.MsgRequestPreVote)


class Outbox:
    """The Raft messages and snapshots that one step sends."""

    __slots__ = ("_outgoing_snapshots", "by_store", "snapshots")

    def __init__(self, outgoing_snapshots: OutgoingSnapshots) -> None:
        self._outgoing_snapshots = outgoing_snapshots
        self.by_store: defaultdict[StoreId, list[PeerMessage]] = defaultdict(list)
        self.snapshots: list[SendSnapshot] = []

    def put(self, message: PeerMessage) -> None:
        """Add a message that has its addresses."""
        self.by_store[message.to_store].append(message)

    def take_messages(self) -> dict[StoreId, list[PeerMessage]]:
        """Remove and return the messages, by receiving store."""
        taken, self.by_store = self.by_store, defaultdict(list)
        return taken

    def take_snapshots(self) -> list[SendSnapshot]:
        """Remove and return the snapshots."""
        taken, self.snapshots = self.snapshots, []
        return taken

    def add_appends(self, peer: Peer, append: Append, data: bytes) -> None:
        """Add the appends of an entry that ``propose_steady`` has taken."""
        receivers, term, index, commit = append
        region, me, here, store_of = peer.region, peer.meta.id, peer.meta.store_id, peer.contacts.store_of
        entries, epoch = [(_NORMAL, term, index, data, b"")], region.epoch
        for to in receivers:
            if (there := store_of.get(to)) is not None:
                self.by_store[there].append(
                    Flat(
                        region.id, me, here, to, there, epoch.conf_ver, epoch.version,
                        _APPEND, to, me, term, term, index - 1, entries, commit, None, None,
                    )
                )  # fmt: skip

    def release(self, peer: Peer, waiting: Unsynced) -> None:
        """Add the messages that have waited for a sync. Pre: it is done."""
        if waiting.messages:
            self.add(peer, waiting.messages)
        if waiting.ack is None:
            return
        to, term, index, commit = waiting.ack
        there = peer.contacts.store_of.get(to)
        if there is not None:
            region, meta = peer.region, peer.meta
            self.by_store[there].append(
                Flat(
                    region.id, meta.id, meta.store_id, to, there, region.epoch.conf_ver, region.epoch.version,
                    _APPEND_RESPONSE, to, meta.id, term, 0, index, [], commit, None, None,
                )
            )  # fmt: skip

    def add(self, peer: Peer, messages: list[Message]) -> None:
        """Add messages of a peer's Raft node. One to an unknown peer id is dropped, as a network may do."""
        if not messages:
            return
        region, meta = peer.region, peer.meta
        region_id, peer_id, own_store_id = region.id, meta.id, meta.store_id
        conf_ver, version = region.epoch.conf_ver, region.epoch.version
        by_store, store_of = self.by_store, peer.contacts.store_of
        for message in messages:
            to_peer: PeerId = message.to  # type: ignore[assignment]  # Raft's ids are peer ids
            store_id = store_of.get(to_peer)
            kind = message.msg_type
            if kind is _SNAPSHOT:
                self._add_snapshot(peer, store_id, message)
                continue
            if store_id is None:
                continue
            is_answer = kind is _HEARTBEAT_RESPONSE
            if (is_answer or (kind is _HEARTBEAT and message.commit)) and not message.context:
                envelope: RaftEnvelope = Beat(
                    region_id,
                    peer_id,
                    own_store_id,
                    to_peer,
                    store_id,
                    conf_ver,
                    version,
                    is_answer,
                    message.term,
                    message.index,
                    message.commit,
                    peer.idle.wants_hibernate and not is_answer,
                )
            else:
                envelope = RaftEnvelope(region_id, peer_id, own_store_id, to_peer, store_id, conf_ver, version, message)
                if kind in _VOTES or (kind is _HEARTBEAT and not self._outgoing_snapshots.brings(region, store_id)):
                    # The receiver may not exist yet; with the range this message can create it. An empty replica would
                    # need a snapshot of its own, so it is left to the split if its rows are on their way already.
                    envelope.sender_range = (region.start_key, region.end_key)
            by_store[store_id].append(envelope)

    def _add_snapshot(self, peer: Peer, store_id: StoreId | None, message: Message) -> None:
        region, meta = peer.region, peer.meta
        source = self._outgoing_snapshots.start_sending(region.id, message.to)
        if source is None or store_id is None or message.snapshot is None:
            if source is not None:
                source.close()
                self._outgoing_snapshots.finished(region.id, message.to, succeeded=False)
            peer.node.report_snapshot(message.to, SnapshotStatus.Failure)
            return
        envelope = RaftEnvelope(
            region.id,
            meta.id,
            meta.store_id,
            PeerId(message.to),
            store_id,
            region.epoch.conf_ver,
            region.epoch.version,
            message,
            (region.start_key, region.end_key),
        )
        self.snapshots.append(SendSnapshot(store_id, envelope, source))
