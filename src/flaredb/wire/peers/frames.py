"""Encoding of Raft envelopes between stores: one version byte, then MessagePack arrays.

Fields are in the order of their dataclass. Those that most messages leave at the default (snapshot, rejection, context
and the like) form an optional tail, which costs a single byte when absent. The fields for creating and removing
replicas (the sender's range, the tombstone mark) form another. Beats, which idle regions send, have a list of their
own that only compiled code reads and writes. A batch also carries the extra messages of untagged.py.
MessagePack instead of protobuf, because these bytes are encoded and decoded for every write (docs/design/leaders.md).
"""

from collections.abc import Sequence
from typing import Any

import msgspec

from flaredb.model.errors import FlareDBError
from flaredb.raft.types import ConfState, Message, MessageType, Snapshot, SnapshotMetadata
from flaredb.wire.peers.envelopes import Beat, Flat, RaftEnvelope, SnapshotTuple, TailTuple
from flaredb.wire.peers.messages import (
    PeerMessage,
)
from flaredb.wire.peers.untagged import NO_REGION, from_envelope, to_envelope

ENVELOPES_VERSION = 3
"""First byte of a batch of envelopes. A store refuses other versions."""

_VERSION_BYTE = bytes([ENVELOPES_VERSION])

_FLAT = frozenset({MessageType.MsgAppend, MessageType.MsgAppendResponse})

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(tuple[list[Flat], list[Beat]])


class FrameError(FlareDBError):
    """Bytes from another store that this version cannot read."""


def encode_envelopes(envelopes: Sequence[PeerMessage]) -> bytes:
    """Encode a batch. Senders use ``encode_envelopes_after``, which copies entries' data only once."""
    return bytes(encode_envelopes_after(b"", envelopes))


def encode_envelopes_after(head: bytes, envelopes: Sequence[PeerMessage]) -> bytearray:
    """Encode a batch behind ``head`` in one buffer, so that adding a frame's header needs no copy."""
    buffer = bytearray(head + _VERSION_BYTE)
    full: list[object] = []
    beats = []
    for each in envelopes:
        if type(each) is Flat:
            full.append(each)
        elif type(each) is Beat:
            beats.append(each)
        elif type(envelope := to_envelope(each)) is Beat:
            beats.append(envelope)
        else:
            full.append(_envelope_tuple(envelope))
    _encoder.encode_into((full, beats), buffer, len(buffer))
    return buffer


def decode_envelopes(data: bytes | bytearray | memoryview) -> list[PeerMessage]:
    """Decode a batch. The envelopes are in the order in which they were encoded, but beats come last.

    Errors: FrameError for an unknown version, and for truncated or foreign bytes.
    """
    if not len(data) or data[0] != ENVELOPES_VERSION:
        raise FrameError(_unknown_version_text(data))
    try:
        decoded = _decoder.decode(memoryview(data)[1:])
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise FrameError(f"a batch of Raft messages of {len(data)} bytes cannot be read: {error}") from error
    full, beats = decoded
    envelopes: list[PeerMessage] = [
        each if each.msg_type in _FLAT and each.tail is None and each.lifecycle is None else _envelope(each)
        for each in full
    ]
    if beats:
        envelopes += [each if each.region_id != NO_REGION else from_envelope(each) for each in beats]
    return envelopes


def _unknown_version_text(data: bytes | bytearray | memoryview) -> str:
    if not len(data):
        return "a batch of Raft messages is empty: not even a version byte"
    return (
        f"a batch of Raft messages has version {data[0]}, this store reads version {ENVELOPES_VERSION}; "
        "run the same FlareDB version on all stores"
    )


def _envelope_tuple(envelope: RaftEnvelope) -> tuple[Any, ...]:
    message = envelope.message
    entries = [(entry.entry_type, entry.term, entry.index, entry.data, entry.context) for entry in message.entries]
    return (
        envelope.region_id,
        envelope.from_peer,
        envelope.from_store,
        envelope.to_peer,
        envelope.to_store,
        envelope.conf_ver,
        envelope.version,
        message.msg_type,
        message.to,
        message.from_,
        message.term,
        message.log_term,
        message.index,
        entries,
        message.commit,
        _tail_tuple(message),
        _lifecycle_tuple(envelope),
    )


def _lifecycle_tuple(envelope: RaftEnvelope) -> tuple[Any, ...] | None:
    if envelope.sender_range is None and not envelope.is_tombstone:
        return None
    return (envelope.sender_range, envelope.is_tombstone)


def _tail_tuple(message: Message) -> tuple[Any, ...] | None:
    if not (
        message.context
        or message.reject
        or message.reject_hint
        or message.priority
        or message.request_snapshot
        or message.snapshot is not None
    ):
        return None
    snapshot = None if message.snapshot is None else _snapshot_tuple(message.snapshot)
    return (
        snapshot,
        message.reject,
        message.reject_hint,
        message.context,
        message.request_snapshot,
        message.priority,
    )


def _snapshot_tuple(snapshot: Snapshot) -> tuple[Any, ...]:
    metadata = snapshot.metadata
    conf = metadata.conf_state
    conf_tuple = (conf.voters, conf.learners, conf.voters_outgoing, conf.learners_next, conf.auto_leave)
    return (snapshot.data, conf_tuple, metadata.index, metadata.term)


def _envelope(flat: Flat) -> PeerMessage:
    envelope = flat.expanded()
    if flat.tail is not None:
        _add_tail(envelope.message, flat.tail)
    if flat.lifecycle is not None:
        envelope.sender_range, envelope.is_tombstone = flat.lifecycle
    return from_envelope(envelope)


def _add_tail(message: Message, tail: TailTuple) -> None:
    snapshot, message.reject, message.reject_hint, message.context, message.request_snapshot, message.priority = tail
    if snapshot is not None:
        message.snapshot = _snapshot(snapshot)


def _snapshot(fields: SnapshotTuple) -> Snapshot:
    data, conf_fields, index, term = fields
    return Snapshot(data, SnapshotMetadata(ConfState(*conf_fields), index, term))
