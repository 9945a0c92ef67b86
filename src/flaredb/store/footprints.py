"""The table of commands: which keys each one touches, how, and how much of them (docs/design/cores.md#requests).

Rights do not use it. They must refuse a command that they do not know, and may narrow one before it is described.
"""

from collections.abc import Callable, Sequence
from enum import Enum
from typing import Any

from msgspec import Struct

from flaredb.model import commands as raw
from flaredb.txn import commands as txn
from flaredb.txn.decide import keys_of, range_of
from flaredb.txn.estimates import ROUND_ROWS


class Access(Enum):
    """What a command does with its keys."""

    GET = "reads them"
    SCAN = "returns rows from each of them on"
    TALLY = "reads any number of rows, and returns none"
    WRITE = "may write them"
    OTHER = "is not clients' ordinary work"


class OfTransactions(Enum):
    """What is read of a transactional key."""

    VERSION = "its lock and its newest version"
    VALUE = "also that version's value, which may be stored apart"


Lookup = int | OfTransactions
"""A number is the column family of raw rows."""

GET, SCAN, TALLY, WRITE, OTHER = Access


class Footprint(Struct, frozen=True):
    """What is known of a command before it runs. Keys of transactions are not encoded."""

    access: Access
    keys: Sequence[bytes] = ()
    """Of a long write, only the lowest and the highest."""

    rows: int = 0
    """The number of its keys; of a scan, the limit."""

    is_txn: bool = False
    lookup: Lookup | None = None
    """What it looks up at its keys, unless those rows are recent and so in the cache."""

    size_bytes: int = 0
    """Of a write."""

    latched_range: tuple[bytes, bytes] | None = None
    range: tuple[bytes, bytes] | None = None
    """What must lie in its region besides the keys: the latched range, or what conditions read."""


def footprint_of(request: raw.Request) -> Footprint:
    """Describe the request's command, once. Pre: its keys no longer change."""
    footprint: Footprint | None = request.footprint
    if footprint is None:
        footprint = request.footprint = describe(request.command)
    return footprint


def describe(command: raw.Command) -> Footprint:
    """Look a command up in the table."""
    asked = command.command if type(command) is raw.TxnRead else command
    row = _TABLE.get(type(asked))
    return _NOTHING if row is None else row(asked)


def _of_scans(scans: list[raw.Scan]) -> Footprint:
    starts = [scan.end if scan.reverse else scan.start for scan in scans]
    return Footprint(SCAN, starts, sum([scan.limit for scan in scans]))


def _of_lookup(command: txn.KvLookup) -> Footprint:
    lookup, bounds = command.lookup, (command.start_key, command.end_key)
    return Footprint(SCAN, bounds[:1], lookup.limit + len(lookup.ranges) + lookup.followed, True, range=bounds)


def _of_txn_write(write: raw.TxnWrite) -> Footprint:
    command, lookup = write.command, None
    keys = keys_of(command)
    bounds = latched = range_of(command)
    if isinstance(command, txn.Prewrite):
        lookup = _VERSION
        if type(command) is txn.ConditionalWrite and command.clauses.has_conditions:
            bounds = command.bounds()
    elif isinstance(command, txn.PessimisticLock):
        lookup = _VALUE if command.return_values else _VERSION
    return Footprint(WRITE, keys, len(keys), True, lookup, write.size_bytes, latched, bounds)


_VERSION, _VALUE = OfTransactions
_NOTHING = Footprint(OTHER)
_TABLE: dict[type, Callable[[Any], Footprint]] = {
    raw.Get: lambda c: Footprint(GET, (c.key,), 1, False, c.cf),
    raw.GetTtl: lambda c: Footprint(GET, (c.key,), 1),
    raw.BatchGet: lambda c: Footprint(GET, c.keys, len(c.keys), False, c.cf),
    raw.Scan: lambda c: _of_scans([c]),
    raw.BatchScan: lambda c: _of_scans(c.scans),
    raw.Checksum: lambda _: Footprint(TALLY),
    raw.Write: lambda c: Footprint(WRITE, [o[2] for o in c.operations], len(c.operations), size_bytes=c.size_bytes),
    raw.LongWrite: lambda c: Footprint(WRITE, (c.lowest_key, c.highest_key), c.count, size_bytes=c.size_bytes),
    raw.TxnWrite: _of_txn_write,
    txn.KvGet: lambda c: Footprint(GET, (c.key,), 1, True, _VALUE),
    txn.KvBatchGet: lambda c: Footprint(GET, c.keys, len(c.keys) + len(c.other_keys), True, _VALUE),
    txn.KvLookup: _of_lookup,
    txn.KvScan: lambda c: Footprint(SCAN, (c.end_key if c.reverse else c.start_key,), c.limit, True),
    txn.CountKeys: lambda c: Footprint(TALLY, (c.start_key,), 1, True),
    txn.EstimateSize: lambda c: Footprint(TALLY, (c.start_key,), ROUND_ROWS, True),
}
