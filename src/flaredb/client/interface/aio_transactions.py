"""The classes of transactions, for tables and views. A database imports those, so they cannot use the public names."""

from flaredb.client.txn.aio_transaction import Snapshot, Transaction, UncheckedReads
from flaredb.client.txn.call_order import AsyncCallOrder
from flaredb.client.txn.participation import Participation

__all__ = [
    "AsyncCallOrder",
    "Participation",
    "Snapshot",
    "Transaction",
    "UncheckedReads",
]
