"""Generated from client/interface/aio_transactions.py by scripts/gen_sync_calls.py: change that file instead."""

from flaredb._sync.txn.transaction import Snapshot, Transaction, UncheckedReads
from flaredb.client.txn.call_order import SyncCallOrder
from flaredb.client.txn.participation import Participation

__all__ = [
    "Participation",
    "Snapshot",
    "SyncCallOrder",
    "Transaction",
    "UncheckedReads",
]
