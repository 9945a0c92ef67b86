"""Encoding of the message that names suspected stores (store/hibernation/store_liveness.py).

It is a MsgUnreachable of region 0. Versions before 0.7 read its context as an empty list of lock waits, and ignore it.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.raft import Message, MessageType
from flaredb.wire.envelopes import RaftEnvelope

_decode_context = msgspec.msgpack.Decoder(
    tuple[int, list[int], dict[StoreId, Annotated[int, msgspec.Meta(ge=0)]]]
).decode


def suspects_envelope(from_store: StoreId, to_store: StoreId, suspects: dict[StoreId, int]) -> RaftEnvelope:
    """The message for another store. ``suspects``: for how many ticks each has been missed."""
    message = Message(MessageType.MsgUnreachable, context=msgspec.msgpack.encode((1, (), suspects)))
    return RaftEnvelope(RegionId(0), PeerId(0), from_store, PeerId(0), to_store, 0, 0, message)


def suspects_in(envelope: RaftEnvelope) -> dict[StoreId, int] | None:
    """The suspects in a message of region 0; None if it is of another kind."""
    if envelope.message.msg_type is not MessageType.MsgUnreachable:
        return None
    try:
        return _decode_context(envelope.message.context)[2]
    except msgspec.MsgspecError:
        return None
