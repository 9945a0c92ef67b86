"""What is needed to write a plan that runs inside one transaction, and a write that saves its reads by a guess."""

from flaredb.client.core.scan_spec import KEYS_ONLY
from flaredb.client.core.txn import first_entries
from flaredb.client.core.txn.commit.outside_writes import repeatable
from flaredb.client.core.txn.guesses import Guess
from flaredb.client.core.txn.merged_scans import Merge, first_reads, together
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.reads.index_lookups import FirstEntries
from flaredb.client.core.txn.state.read_view import Expiry
from flaredb.client.core.txn.state.write_buffer import PAIR_OVERHEAD_BYTES, WriteBuffer

__all__ = [  # noqa: RUF022
    # A plan is a generator that delegates to the plans of TxnOperations.
    "Expiry",
    "KEYS_ONLY",
    "TxnOperations",
    # Reads of several ranges, and of an index together with its rows.
    "FirstEntries",
    "Merge",
    "first_entries",
    "first_reads",
    "together",
    # Writes, and how much of a transaction's size limit they take.
    "Guess",
    "PAIR_OVERHEAD_BYTES",
    "WriteBuffer",
    "repeatable",
]
