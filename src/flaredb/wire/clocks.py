"""Encoding of clock reports.

Between a store and PD they are in the field ``clock`` of StoreHeartbeat. Between stores, and members of PD, they are a
MsgBeat of region 0. Versions before 0.3.0 read its context as an empty list of lock waits, and so ignore it.
"""

from __future__ import annotations

import msgspec

from flaredb.model.clocks import ClockReport
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.raft import Message, MessageType
from flaredb.wire.envelopes import RaftEnvelope

_decode_context = msgspec.msgpack.Decoder(tuple[int, list[int], ClockReport]).decode


def encode_clock(store_id: StoreId, report: ClockReport) -> bytes:
    """The field's bytes."""
    return msgspec.msgpack.encode((store_id, report))


def decode_clock(data: bytes) -> tuple[StoreId, ClockReport]:
    """The reverse. Errors: ValueError."""
    try:
        return msgspec.msgpack.decode(data, type=tuple[StoreId, ClockReport])
    except msgspec.MsgspecError as error:
        raise ValueError(f"the clock report cannot be read: {error}") from error


def clock_envelope(from_store: StoreId, to_store: StoreId, report: ClockReport) -> RaftEnvelope:
    """The message with a report for another store."""
    message = Message(MessageType.MsgBeat, context=msgspec.msgpack.encode((1, (), report)))
    return RaftEnvelope(RegionId(0), PeerId(0), from_store, PeerId(0), to_store, 0, 0, message)


def report_in(envelope: RaftEnvelope) -> ClockReport | None:
    """The report in a message of region 0; None if it has none."""
    try:
        return _decode_context(envelope.message.context)[2]
    except msgspec.MsgspecError:
        return None
