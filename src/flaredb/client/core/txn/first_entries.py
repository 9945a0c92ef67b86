"""Plans that begin a query of an index, or of several prefixes, with a lookup (docs/design/tables.md#lookups)."""

from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.reads import index_lookups
from flaredb.model.pages import size_of_rows
from flaredb.txn.index_lookup import IndexLookup


def in_snapshot(operations: TxnOperations, lookup: IndexLookup, definition: bytes) -> Plan[index_lookups.FirstEntries]:
    """Read the lookup, and learn whether one response would hold its rows (reads/single_reads.py)."""
    operations.txn.check_open()
    view = yield from operations._view((deadline := operations._deadline()).ms)
    first = yield from index_lookups.read(operations.core, view, lookup, definition, deadline)
    if lookup.ranges and lookup.followed:
        size_bytes = size_of_rows(first.entries) + size_of_rows(first.values.items())
        operations.core.local.row_sizes.note(lookup.bounds()[0], lookup.followed, size_bytes)
    return first


def in_transaction(operations: TxnOperations, lookup: IndexLookup, definition: bytes) -> Plan[bytes | None]:
    """Fetch the lookup into the cache, which is no read of the transaction yet. Result: the value of ``definition``."""
    operations.txn.check_open()
    if (cache := operations.txn.cache) is not None:
        view = yield from operations._view((deadline := operations._deadline()).ms)
        yield from index_lookups.prefetch(operations.core, view, cache, lookup, definition, deadline)
    return (yield from operations.get(definition)) if definition else None
