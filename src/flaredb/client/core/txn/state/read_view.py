"""What the reads of a transaction see."""

from dataclasses import field
from typing import NamedTuple

from flaredb.client.core.txn.state.own_rows import ReplacedRanges
from flaredb.support.lazy_dataclasses import dataclass

Changes = dict[bytes, bytes | None]
"""Values that a transaction sees instead of the snapshot's; None: the key has no value."""


class Expiry(NamedTuple):
    """When a value that a transaction writes expires."""

    ms: int
    is_from_commit: bool
    """``ms`` count from the commit. Otherwise they are a Unix time."""


@dataclass(slots=True)
class SeenTxns:
    """Transactions whose locks do not concern reads at one timestamp. Servers get them with every read."""

    resolved: set[int] = field(default_factory=set)
    """start_ts of those that were rolled back, or commit above the reads' timestamp."""

    committed: set[int] = field(default_factory=set)
    """start_ts of those that have committed below it: their locks count as their values."""

    holder_ts: int = 0
    """start_ts of the reader's own transaction if it holds locks, for which others may be waiting."""

    def forget_some(self, keep_max: int = 256) -> None:
        """Bound the requests' size. A forgotten transaction is asked about again."""
        for seen in (self.resolved, self.committed):
            while len(seen) > keep_max:
                seen.pop()
        if self.holder_ts:
            self.resolved.add(self.holder_ts)


@dataclass(slots=True)
class ReadView:
    """One timestamp to read at, and the transactions that these reads need not wait for."""

    ts: int
    seen: SeenTxns = field(default_factory=SeenTxns)
    expiries: dict[bytes, int] = field(default_factory=dict)
    """Key -> Unix time in milliseconds, of the values that gets have found and that expire."""
    replaced: ReplacedRanges | None = None
    """None until a scan has met rows that the transaction's own replace."""
    optional_key: bytes | None = None
    """A batch of gets leaves this key out if it is locked, or would need a request of its own."""
