"""A transaction's heartbeat counts from its arrival at the leader (docs/design/txn.md#heartbeats).

It may take long to reach the primary's lock: the prewrite of that lock may still be on its way, or the heartbeat may
wait behind large writes in the log. To take a transaction for alive is always safe, so this is only kept in memory.
"""

from flaredb.txn.commands import CheckTxnStatus, Cleanup, TxnHeartBeat
from flaredb.txn.requests import LOCK_TTL_MS_MAX

TXNS_MAX = 4_096
"""Transactions whose last heartbeat is remembered. For an older one, only the ttl in its lock counts."""

ABOUT_LIFETIME = frozenset((CheckTxnStatus, Cleanup, TxnHeartBeat))


class Heartbeats:
    """The longest ttl that each recent transaction has asked for, by its ``start_ts`` and the hash of its primary.

    The key itself can have any size. A collision only takes a transaction for alive.
    """

    __slots__ = ("_ttls",)

    def __init__(self) -> None:
        self._ttls: dict[tuple[int, int], int] = {}

    def note(self, command: TxnHeartBeat) -> None:
        """Take a heartbeat that has just arrived."""
        txn = command.start_ts, hash(command.primary_key)
        self._ttls[txn] = max(self._ttls.pop(txn, 0), min(command.advise_lock_ttl, LOCK_TTL_MS_MAX))
        if len(self._ttls) > TXNS_MAX:
            del self._ttls[next(iter(self._ttls))]

    def inform(self, command: CheckTxnStatus | Cleanup | TxnHeartBeat) -> None:
        """Give the ttl to a command that is being decided. Of several waiting heartbeats only the first one writes."""
        if isinstance(command, CheckTxnStatus):
            command.heartbeat_ttl = self._ttls.get((command.lock_ts, hash(command.primary_key)), 0)
        elif isinstance(command, Cleanup):
            command.heartbeat_ttl = self._ttls.get((command.start_ts, hash(command.key)), 0)
        else:
            ttl = self._ttls.get((command.start_ts, hash(command.primary_key)), 0)
            command.advise_lock_ttl = max(command.advise_lock_ttl, ttl)
