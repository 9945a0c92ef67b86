"""Plans that begin a query of an index, or of several prefixes, with a list (docs/design/tables.md#lookups)."""

from __future__ import annotations

from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.reads import lists
from flaredb.model.pages import size_of_rows
from flaredb.txn.listing import Listing


def in_snapshot(operations: TxnOperations, listing: Listing, definition: bytes) -> Plan[lists.FirstEntries]:
    """Read the list, and learn whether one response would hold its rows (reads/single_reads.py)."""
    operations.txn.check_open()
    view = yield from operations._view((deadline := operations._deadline()).ms)
    first = yield from lists.read(operations.core, view, listing, definition, deadline)
    if listing.ranges and listing.followed:
        size_bytes = size_of_rows(first.entries) + size_of_rows(first.values.items())
        operations.core.local.row_sizes.note(listing.bounds()[0], listing.followed, size_bytes)
    return first


def in_transaction(operations: TxnOperations, listing: Listing, definition: bytes) -> Plan[bytes | None]:
    """Fetch the list into the cache, which is no read of the transaction yet. Result: the value of ``definition``."""
    operations.txn.check_open()
    if (cache := operations.txn.cache) is not None:
        view = yield from operations._view((deadline := operations._deadline()).ms)
        yield from lists.prefetch(operations.core, view, cache, listing, definition, deadline)
    return (yield from operations.get(definition)) if definition else None
