"""Reads the rows that a command is going to look up by their keys, only to bring them into the engine's cache.

Threads of server/store/prefetch.py do so ahead of the command, so that the core does not wait for the disk.
The rows are dropped, because they may change before the command runs. Only their size is of use, to size the next job.
See docs/design/load.md#prefetching.
"""

from flaredb.engine.base import Reader
from flaredb.model.commands import DATA_CFS
from flaredb.store.footprints import Lookup, OfTransactions
from flaredb.txn.rows import LONG_KINDS, decode_version, encode_key, value_key


def look_up(reader: Reader, lookup: Lookup, keys: list[bytes]) -> int:
    """Read the rows, and return the size of the largest. They need not be of one moment. Errors: EngineError."""
    if not isinstance(lookup, OfTransactions):
        rows = reader.multi_get(DATA_CFS[lookup], keys)
    else:
        encoded = [encode_key(key) for key in keys]
        reader.multi_get("txn-lock", encoded)
        rows = reader.multi_get("txn-latest", encoded)
        if lookup is OfTransactions.VALUE:
            apart = [(key, row) for key, row in zip(encoded, rows, strict=True) if row and row[0] in LONG_KINDS]
            places = [value_key(key, decode_version(row).start_ts) for key, row in apart]
            rows += reader.multi_get("txn-history", places)
    return max(map(len, filter(None, rows)), default=0)
