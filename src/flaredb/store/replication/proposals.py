"""The log entries that a replica has proposed and not applied yet, with the requests that wait for them."""

from collections.abc import Iterable

from flaredb.model.commands import PUT, TXN_CFS, Operation, Request
from flaredb.store.txn.latches import Pending
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.txn.rows import encode_key, split_key

Growth = tuple[int, bytes, int, int]
"""A column family and a key, with the bytes that a raw operation puts there, and those that it appends."""


@dataclass(slots=True)
class Proposal:
    """A log entry that this peer proposed, and the requests in it. They are answered when its index is applied."""

    index: int
    term: int
    version: int
    """The region's epoch version when the entry was proposed. It is compared again when the entry is applied."""

    proposed_ms: int
    operations: list[Operation]
    requests: list[Request]
    """In the order of their operations in ``operations``."""

    size_bytes: int = 0
    """Size of the writes among the requests."""

    wall_ms: int = 0
    """Unix time in the entry, if its operations depend on the time."""

    txns: list[Pending] | None = None
    """The commands of transactions in the entry, which has nothing else then. They keep their latches until it is
    applied or replaced, whether or not their requests still wait."""

    growth: list[Growth] | None = None
    """The operations that can make a value long, once somebody has asked (writes/long_values.py)."""


class Proposals:
    """Invariant: all indexes are above the applied index."""

    __slots__ = ("by_index", "restored", "size_bytes")

    def __init__(self) -> None:
        self.by_index: dict[int, list[Proposal]] = {}
        """There may be several for one index, from different terms."""
        self.size_bytes = 0
        """Size of the writes, answered or not: their entries take memory until they are applied."""
        self.restored: dict[int, tuple[int, bytes, bytes]] = {}
        """Entries that write transactional rows without latches, by index: the term, and the first and last key."""

    def __len__(self) -> int:
        return len(self.by_index)

    def has_requests(self) -> bool:
        """True if a request waits for one of the entries."""
        return any(proposal.requests for proposals in self.by_index.values() for proposal in proposals)

    def add(self, proposal: Proposal) -> None:
        """Add a proposal that Raft has taken."""
        self.by_index.setdefault(proposal.index, []).append(proposal)
        self.size_bytes += proposal.size_bytes

    def note_restore(self, proposal: Proposal, txns: RegionTxns | None) -> None:
        """Note that an added proposal has the rows of a restore. Half-decided commands on them begin again."""
        keys = [split_key(each[1], each[2]) for each in proposal.operations if each[0] == PUT and each[1] in TXN_CFS]
        if keys:
            self.restored[proposal.index] = proposal.term, min(keys), max(keys)
        for pending in txns.ready if txns is not None else ():
            if pending.under_decision is not None and self.is_restoring(proposal.term, pending.keys):
                pending.under_decision = None

    def is_restoring(self, term: int, keys: Iterable[bytes]) -> bool:
        """True if an entry of this term may replace the rows of one of these users' keys."""
        ranges = [(first, last) for its_term, first, last in self.restored.values() if its_term == term]
        return any(first <= key <= last for key in map(encode_key, keys) for first, last in ranges)

    def pop(self, index: int, txns: RegionTxns | None) -> list[Proposal]:
        """Remove and return the proposals for an index that is being applied. ``txns`` gets its commands back."""
        popped = self.by_index.pop(index, [])
        if self.restored:
            self.restored.pop(index, None)
        for proposal in popped:
            self.size_bytes -= proposal.size_bytes
            if proposal.txns is not None:
                assert txns is not None
                txns.done += proposal.txns
        return popped

    def pop_before_term(self, term: int, txns: RegionTxns | None) -> list[Proposal]:
        """Remove and return the proposals that cannot follow an applied entry of this term, since terms never fall."""
        lost = [index for index, proposals in self.by_index.items() if proposals[-1].term < term]
        return [proposal for index in lost for proposal in self.pop(index, txns)]

    def take_late(self, proposed_ms: int) -> list[Request]:
        """Remove and return the requests that were proposed until then. Their entries may still be applied."""
        late: list[Request] = []
        for proposals in self.by_index.values():
            for proposal in proposals:
                if proposal.proposed_ms <= proposed_ms:
                    late += proposal.requests
                    proposal.requests = []
        return late
