"""The open transactions, snapshots and watches of a client, and what locking/keepalive.py knows to keep them alive."""

from flaredb.client.core.txn.state.transaction import TxnState
from flaredb.support.lazy_dataclasses import dataclass


class KeptTransactions:
    """The transactions that need heartbeats or old versions. All event loops share them, so any can keep them."""

    def __init__(self) -> None:
        self._by_id: dict[str, TxnState] = {}
        self.last_beat = 0, 0
        """How long the last heartbeat of a lock took, and when it ended."""

    def __len__(self) -> int:
        return len(self._by_id)

    def __contains__(self, txn: TxnState) -> bool:
        return txn.id in self._by_id

    def values(self) -> list[TxnState]:
        """A copy, the oldest first."""
        return list(self._by_id.values())

    def add(self, txn: TxnState) -> None:
        """Begin to keep a transaction."""
        self._by_id[txn.id] = txn

    def discard(self, txn: TxnState) -> None:
        """Stop keeping it, if it is kept."""
        self._by_id.pop(txn.id, None)

    def clear(self) -> None:
        """Stop keeping any."""
        self._by_id.clear()

    def note_beat(self, began_ms: int, now_ms: int) -> None:
        """Note that a heartbeat has ended."""
        self.last_beat = now_ms - began_ms, now_ms


@dataclass(slots=True)
class Barrier:
    """The GC barrier that all transactions, snapshots and watches of a client share."""

    name: str = ""
    ts: int = 0
    """Where it was last set, or tried to; 0: it is not set."""

    renew_ms: int = 0
    """PD has confirmed ``ts``, and need not be asked again before this time; 0: it has not."""

    asking_until_ms: int = 0
    """The deadline of the request under way; 0: there is none."""

    refused_until_ms: int = 0
    """PD has refused it: when to try again."""

    kept_from: int = 0
    """PD's txn safe point at its last response."""


class Keeper:
    """The state of one event loop's background plan, which looks after the kept transactions."""

    def __init__(self) -> None:
        self.is_running = False
        self.barrier = Barrier()
