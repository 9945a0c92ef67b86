"""Messages between stores: a Raft message with its addresses, and the compact form of a heartbeat."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, ClassVar

import msgspec

from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.raft import Message, MessageType


@dataclass(slots=True)
class RaftEnvelope:
    """A Raft message with its sender and receiver. Envelopes may be lost, delayed, repeated or reordered."""

    region_id: RegionId
    from_peer: PeerId
    from_store: StoreId
    to_peer: PeerId
    to_store: StoreId
    conf_ver: int
    """Sender's epoch, by which the receiver recognises a stale sender."""

    version: int
    message: Message
    sender_range: tuple[bytes, bytes] | None = None
    """The sender's [start, end), on messages that may create the replica they are for."""

    is_tombstone: bool = False
    """A notice instead of a Raft message: the receiver is no member of the region at the sender's newer epoch."""


NUMBER_MAX = 2**63 - 1
"""Largest id, term, index or epoch in a message between stores."""

_COUNT = msgspec.Meta(ge=0, le=NUMBER_MAX)

_HEARTBEAT = MessageType.MsgHeartbeat
_HEARTBEAT_RESPONSE = MessageType.MsgHeartbeatResponse

if TYPE_CHECKING:
    _BeatBase = RaftEnvelope
else:

    class _BeatBase(msgspec.Struct, array_like=True, gc=False):
        """A struct, so that compiled code creates, encodes and decodes beats."""


class Beat(_BeatBase):
    """Compact form of a heartbeat or heartbeat response that carries no new information.

    Idle regions send little else. A Beat has every attribute of a RaftEnvelope, but ``message`` is only built when it
    is read, and most receivers do not need it.

    Region 0 marks a heartbeat of a store itself. It reuses the fields: ``term`` is a random number that the sender drew
    at its start, ``index``, ``commit`` and ``version`` are clock readings (store/hibernation/store_liveness.py).
    ``conf_ver`` and ``hibernate`` say how slow its disk is (store/health/speed.py).
    """

    region_id: Annotated[RegionId, _COUNT]
    from_peer: Annotated[PeerId, _COUNT]
    from_store: Annotated[StoreId, _COUNT]
    to_peer: Annotated[PeerId, _COUNT]
    to_store: Annotated[StoreId, _COUNT]
    conf_ver: Annotated[int, _COUNT]
    version: Annotated[int, _COUNT]
    is_answer: bool
    term: Annotated[int, _COUNT]
    index: Annotated[int, _COUNT]
    """As Message.index: the leader's tick count where leases are in use."""

    commit: Annotated[int, _COUNT]

    hibernate: bool = False
    """In a heartbeat: the leader wants the region to hibernate. In a response: the sender agrees to."""

    if TYPE_CHECKING:

        def __init__(
            self,
            region_id: RegionId,
            from_peer: PeerId,
            from_store: StoreId,
            to_peer: PeerId,
            to_store: StoreId,
            conf_ver: int,
            version: int,
            is_answer: bool,
            term: int,
            index: int,
            commit: int,
            hibernate: bool = False,
        ) -> None: ...

    else:
        sender_range: ClassVar[None] = None
        is_tombstone: ClassVar[bool] = False

        @property
        def message(self) -> Message:
            """The Raft message."""
            kind = _HEARTBEAT_RESPONSE if self.is_answer else _HEARTBEAT
            return Message(kind, self.to_peer, self.from_peer, self.term, 0, self.index, [], self.commit)
