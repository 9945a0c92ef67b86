"""The messages by which a store measures a link, its own or one between two others (store/health/slow_links.py).

They belong to region 0. A store before 0.7 reads each as an empty list of waits that have ended, and ignores it.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.limits import MIB
from flaredb.raft import Message, MessageType
from flaredb.wire.envelopes import RaftEnvelope

PROBE_BYTES_MAX = 4 * MIB


class Probe(msgspec.Struct, array_like=True, frozen=True):
    """Travels from ``origin`` to ``source``, with ``size_bytes`` of padding to ``target``, and back to ``origin``."""

    origin: StoreId
    source: StoreId
    target: StoreId
    size_bytes: Annotated[int, msgspec.Meta(ge=0, le=PROBE_BYTES_MAX)]
    sent_ms: int
    """By the clock of ``origin``."""


_decode = msgspec.msgpack.Decoder(tuple[int, tuple[()], None, Probe, msgspec.Raw]).decode


def probe_envelope(from_store: StoreId, probe: Probe) -> RaftEnvelope:
    """The message for the probe's next hop. With padding it is an append, so that it travels as entries do."""
    if from_store == probe.source:
        to_store, kind, padding = probe.target, MessageType.MsgAppend, bytes(probe.size_bytes)
    else:
        to_store, kind, padding = probe.origin if from_store == probe.target else probe.source, MessageType.MsgBeat, b""
    message = Message(kind, context=msgspec.msgpack.encode((1, (), None, probe, padding)))
    return RaftEnvelope(RegionId(0), PeerId(0), from_store, PeerId(0), to_store, 0, 0, message)


def is_padded_probe(envelope: RaftEnvelope) -> bool:
    """True for a message of region 0 that carries a probe from its source to its target."""
    return envelope.message.msg_type is MessageType.MsgAppend


def probe_in(envelope: RaftEnvelope) -> Probe | None:
    """The probe in a message of region 0; None if it has none."""
    try:
        return _decode(envelope.message.context)[3]
    except msgspec.MsgspecError:
        return None
