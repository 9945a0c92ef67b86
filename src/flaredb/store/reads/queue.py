"""The reads of one region that wait for a ReadIndex round, or for an index to be applied."""

from collections import deque

from flaredb.model.commands import Request
from flaredb.model.ids import RegionId
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.peers.messages import ReadIndexRequest, ReadIndexResponse


@dataclass(slots=True)
class Round:
    """One ReadIndex round under way."""

    names: list[bytes]
    """One for each time that it was sent. An answer to any of them confirms it."""

    started_ms: int
    requests: list[Request]
    asked: ReadIndexRequest | None = None
    """What a follower has sent in place of Raft's message (follower_reads.py)."""
    repeats: int = 0


@dataclass(slots=True)
class ReadCounts:
    """How the reads of a store became consistent."""

    by_lease: int = 0
    by_round: int = 0


class RoundNames:
    """Makes names for the ReadIndex rounds of one store. No name is used twice, even after a restart."""

    __slots__ = ("_count", "_start_id")

    def __init__(self, start_id: int) -> None:
        """``start_id``: a random 64-bit number that tells the rounds of this process from those of an earlier one."""
        self._start_id = start_id.to_bytes(8, "big")
        self._count = 0

    def next(self) -> bytes:
        """Return a new name."""
        self._count += 1
        return self._start_id + self._count.to_bytes(8, "big")


class ReadIndexes:
    """The read indexes that followers here have not committed yet. A response can overtake its entries."""

    __slots__ = ("by_region",)

    def __init__(self) -> None:
        self.by_region: dict[RegionId, ReadIndexResponse] = {}

    def note(self, response: ReadIndexResponse) -> None:
        """Keep a response in place of the region's earlier one."""
        self.by_region[response.region_id] = response

    def take(self) -> list[ReadIndexResponse]:
        """Remove and return all."""
        taken, self.by_region = self.by_region, {}
        return list(taken.values())


class ReadQueue:
    """Invariant: a request is in exactly one of waiting, round and confirmed."""

    __slots__ = ("confirmed", "counts", "overdue_index", "round", "waiting")

    def __init__(self, counts: ReadCounts) -> None:
        self.counts = counts
        self.waiting: list[Request] = []
        self.round: Round | None = None
        self.confirmed: deque[tuple[int, list[Request]]] = deque()
        """(index, reads) that wait until the index is applied; indexes ascend."""
        self.overdue_index = 0
        """The last index that a follower has not applied in time for its reads."""

    def note_overdue(self, index: int) -> None:
        """Note that reads have waited in vain for an index."""
        self.overdue_index = index

    def add(self, request: Request) -> None:
        """Queue a read that is not confirmed yet."""
        self.waiting.append(request)

    def is_idle(self) -> bool:
        """True if no read waits."""
        return not (self.waiting or self.round or self.confirmed)

    def take_all(self) -> list[Request]:
        """Remove all reads and return them."""
        requests = list(self.waiting) + (self.round.requests if self.round else [])
        for _, confirmed in self.confirmed:
            requests += confirmed
        self.waiting, self.round = [], None
        self.confirmed.clear()
        return requests
