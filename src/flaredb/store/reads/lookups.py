"""The rows that a command is going to look up by their keys, for those who want to read them ahead of it."""

from __future__ import annotations

from enum import Enum
from typing import Any

from flaredb.engine.base import Reader
from flaredb.model.commands import DATA_CFS, BatchGet, Command, Get, TxnRead, TxnWrite
from flaredb.txn.commands import KvBatchGet, KvGet, PessimisticLock, Prewrite
from flaredb.txn.rows import LONG_KINDS, decode_version, encode_key, value_key

KEYS_MAX = 2048
"""Of a command with more keys, only the first are named."""


class OfTransactions(Enum):
    """What is read of a transactional key."""

    VERSION = "its lock and its newest version"
    VALUE = "also that version's value, which may be stored apart"


Lookup = int | OfTransactions
"""A number is the column family of raw rows."""


def lookup_of(command: Command) -> tuple[Lookup, list[bytes]] | None:
    """What the command reads, and of which keys (at least one); None for scans and for commands on recent rows."""
    if type(command) is Get:
        return command.cf, [command.key]
    found: tuple[Lookup, list[bytes]] | None = None
    if isinstance(command, BatchGet):
        found = command.cf, command.keys[:KEYS_MAX]
    elif isinstance(command, TxnRead | TxnWrite):
        found = _of_transaction(command.command)
    return found if found is not None and found[1] else None


def _of_transaction(command: Any) -> tuple[Lookup, list[bytes]] | None:
    if isinstance(command, KvGet):
        return OfTransactions.VALUE, [command.key]
    if isinstance(command, KvBatchGet):
        return OfTransactions.VALUE, command.keys[:KEYS_MAX]
    if isinstance(command, Prewrite | PessimisticLock):
        with_values = isinstance(command, PessimisticLock) and command.return_values
        keys = [mutation.key for mutation in command.mutations[:KEYS_MAX]]
        return OfTransactions.VALUE if with_values else OfTransactions.VERSION, keys
    return None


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
