"""Raft's messages between stores: a message with its addresses, and compact forms of the frequent ones."""

from typing import TYPE_CHECKING, Annotated, Any, ClassVar

import msgspec

from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.raft import Entry, EntryType, Message, MessageType
from flaredb.support.lazy_dataclasses import dataclass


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
    """Set only in the encoded form of a notice (untagged.py)."""


NUMBER_MAX = 2**63 - 1
"""Largest id, term, index or epoch in a message between stores."""

_COUNT = msgspec.Meta(ge=0, le=NUMBER_MAX)

_HEARTBEAT = MessageType.MsgHeartbeat
_HEARTBEAT_RESPONSE = MessageType.MsgHeartbeatResponse

if TYPE_CHECKING:
    _Compact = RaftEnvelope
else:

    class _Compact(msgspec.Struct, array_like=True, gc=False):
        """A struct, so that compiled code creates, encodes and decodes it."""


class Beat(_Compact):
    """Compact form of a heartbeat or heartbeat response that carries no new information.

    Idle regions send little else. A Beat has every attribute of a RaftEnvelope, but ``message`` is only built when it
    is read, and most receivers do not need it.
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


_Count = Annotated[int, _COUNT]
EntryTuple = tuple[EntryType, _Count, _Count, bytes, bytes]
"""The fields of an Entry."""

_Ids = list[_Count]
SnapshotTuple = tuple[bytes, tuple[_Ids, _Ids, _Ids, _Ids, bool], _Count, _Count]
TailTuple = tuple[SnapshotTuple | None, bool, _Count, bytes, _Count, int]
"""The fields of a Message that most leave at their defaults."""


class Flat(_Compact, forbid_unknown_fields=True):  # type: ignore[call-arg]
    """An append or its acknowledgement, with the fields of envelope and message as they are on the wire (frames.py).

    Busy regions send little else. Like a Beat it has every attribute of a RaftEnvelope, and builds ``message`` each
    time it is read.
    """

    region_id: Annotated[RegionId, _COUNT]
    from_peer: Annotated[PeerId, _COUNT]
    from_store: Annotated[StoreId, _COUNT]
    to_peer: Annotated[PeerId, _COUNT]
    to_store: Annotated[StoreId, _COUNT]
    conf_ver: _Count
    version: _Count
    msg_type: MessageType
    to: _Count
    from_: _Count
    term: _Count
    log_term: _Count
    index: _Count
    entries: list[EntryTuple]
    commit: _Count
    tail: TailTuple | None
    lifecycle: tuple[tuple[bytes, bytes] | None, bool] | None
    """This and ``tail`` are None, except while frames.py decodes other messages."""

    if TYPE_CHECKING:

        def __init__(self, *fields: Any) -> None: ...

    else:
        sender_range: ClassVar[None] = None
        is_tombstone: ClassVar[bool] = False

        @property
        def message(self) -> Message:
            """The Raft message."""
            head = (self.msg_type, self.to, self.from_, self.term, self.log_term, self.index)
            return Message(*head, [Entry(*entry) for entry in self.entries], self.commit)

    def expanded(self) -> RaftEnvelope:
        """The same in the general form."""
        ends = (self.from_peer, self.from_store, self.to_peer, self.to_store)
        return RaftEnvelope(self.region_id, *ends, self.conf_ver, self.version, self.message)
