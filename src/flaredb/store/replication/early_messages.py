"""Keeps Raft messages for regions that are not on this store yet, because a split may be about to create them.

If a store is slow to apply a split, it gets vote requests and appends for new regions that do not exist there yet. An
empty replica created from such a message would overlap the parent, which still owns the range. So the newest message of
each kind is kept and delivered when the split creates the replica. Messages beyond the limits are dropped, as a network
may do; Raft repeats them (docs/design/regions.md#replicas).
"""

from collections import OrderedDict

from flaredb.model.ids import PeerId, RegionId
from flaredb.raft import MessageType
from flaredb.raft.types import entry_size_bytes
from flaredb.wire.peers.envelopes import RaftEnvelope

MESSAGES_MAX = 4096
SIZE_BYTES_MAX = 8 * 1024 * 1024

_KEPT = frozenset(
    {
        MessageType.MsgRequestPreVote,
        MessageType.MsgRequestVote,
        MessageType.MsgAppend,
        MessageType.MsgHeartbeat,
    }
)
_Slot = tuple[RegionId, PeerId, MessageType]


class EarlyMessages:
    """Invariants: at most MESSAGES_MAX messages whose entries sum up to at most SIZE_BYTES_MAX; one per region, sender
    and kind, the newest; the oldest make room; every slot of ``_slots_of`` is in ``_kept`` and the other way round.
    """

    __slots__ = ("_kept", "_size_bytes", "_slots_of", "released")

    def __init__(self) -> None:
        self._kept: OrderedDict[_Slot, RaftEnvelope] = OrderedDict()
        self._slots_of: dict[RegionId, dict[_Slot, None]] = {}
        self._size_bytes = 0
        self.released: list[RaftEnvelope] = []
        """Messages whose replica exists now; they are delivered in this step."""

    def __len__(self) -> int:
        return len(self._kept)

    def keep(self, envelope: RaftEnvelope) -> None:
        """Keep a message, if its kind is in _KEPT. It replaces the last one of the same kind from the same sender."""
        kind = envelope.message.msg_type
        size_bytes = _size_bytes(envelope)
        if kind not in _KEPT or size_bytes > SIZE_BYTES_MAX:
            return
        slot = (envelope.region_id, envelope.from_peer, kind)
        if slot in self._kept:
            self._forget(slot)
        self._kept[slot] = envelope
        self._slots_of.setdefault(envelope.region_id, {})[slot] = None
        self._size_bytes += size_bytes
        while len(self._kept) > MESSAGES_MAX or self._size_bytes > SIZE_BYTES_MAX:
            self._forget(next(iter(self._kept)))

    def take(self, region_id: RegionId) -> list[RaftEnvelope]:
        """Remove and return the messages for a region, oldest first."""
        return [self._forget(slot) for slot in list(self._slots_of.get(region_id, ()))]

    def release(self, region_id: RegionId) -> None:
        """Have the messages for a new replica delivered."""
        self.released += self.take(region_id)

    def take_released(self) -> list[RaftEnvelope]:
        """Remove and return the messages to deliver."""
        released, self.released = self.released, []
        return released

    def _forget(self, slot: _Slot) -> RaftEnvelope:
        envelope = self._kept.pop(slot)
        slots = self._slots_of[slot[0]]
        del slots[slot]
        if not slots:
            del self._slots_of[slot[0]]
        self._size_bytes -= _size_bytes(envelope)
        return envelope


def _size_bytes(envelope: RaftEnvelope) -> int:
    return sum(entry_size_bytes(entry) for entry in envelope.message.entries)
