"""What the deletion of a range leaves behind, so that it changes no transaction's status outside it.

An *evidence key* is one whose lock or record may be asked about a transaction. It loses its values, but still shows
that it was locked, committed or rolled back, in rows that no read sees and that garbage collection removes.
See docs/design/txn.md#outcomes.
"""

from collections.abc import Iterable
from dataclasses import field

from msgspec.structs import replace

from flaredb.model.commands import PUT, TXN_HISTORY, TXN_LATEST, TXN_LOCK, Operation
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import Op
from flaredb.txn.effects import put_lock, roll_back
from flaredb.txn.rows import (
    DELETE,
    LOCK,
    Lock,
    decode_key,
    decode_lock,
    decode_version,
    encode_version,
    parse_history_key,
    split_key,
    version_key,
)
from flaredb.txn.status_rule import Evidence, State, TxnStatus, ended, evidence_on
from flaredb.txn.view import View

SMALL_ROWS_MAX = 1_000
SMALL_BYTES_MAX = 64 * 1024
"""Rows of a column family, and the size of their keys, up to which every key of a range is kept as evidence."""

SMALL_VALUES_BYTES_MAX = 8 * 1024 * 1024
"""Likewise for the size of their values, which the engine reads even for the keys alone."""

EvidenceKey = tuple[bytes, int]
"""An encoded key, and the start_ts of a transaction."""


@dataclass(slots=True, eq=False)
class EvidenceSearch:
    """Collects a large range's evidence keys: those that the cluster's locks name, and those written meanwhile."""

    start: bytes
    end: bytes
    found: set[EvidenceKey] = field(default_factory=set)
    until_ms: int = 0
    """When the store stops waiting for the search."""

    def add(self, keys: Iterable[EvidenceKey]) -> None:
        """Keep those that are in the range."""
        self.found.update(each for each in keys if self.start <= each[0] and (not self.end or each[0] < self.end))

    def note(self, operations: list[Operation]) -> None:
        """Keep the keys that a command writes."""
        traces = (_trace(*operation[1:]) for operation in operations if operation[0] == PUT)
        self.add(trace[0] for trace in traces if trace is not None)

    def evidence(self, view: View) -> dict[EvidenceKey, Evidence]:
        """What the keys show."""
        return {(key, ts): evidence_on(decode_key(key), ts, lambda _key: view) for key, ts in sorted(self.found)}


def locks_in(view: View, start: bytes, end: bytes) -> list[LockInfo]:
    """The first prewritten locks of a range."""
    locks = ((key, decode_lock(row)) for key, row in view.scan("txn-lock", start, end or None, limit=SMALL_ROWS_MAX))
    return [lock.info(decode_key(key)) for key, lock in locks if not lock.is_pessimistic]


def all_evidence(view: View, start: bytes, end: bytes) -> dict[EvidenceKey, Evidence] | None:
    """What the keys of a small range show of any transaction; None if the range is large."""
    found: dict[EvidenceKey, Evidence] = {}
    for cf, name in ((TXN_LATEST, "txn-latest"), (TXN_HISTORY, "txn-history"), (TXN_LOCK, "txn-lock")):
        keys_bytes = values_bytes = 0
        for count, (key, row) in enumerate(view.scan(name, start, end or None, limit=SMALL_ROWS_MAX + 1), 1):
            keys_bytes += len(key)
            values_bytes += len(row)
            if count > SMALL_ROWS_MAX or keys_bytes > SMALL_BYTES_MAX or values_bytes > SMALL_VALUES_BYTES_MAX:
                return None
            if trace := _trace(cf, key, row):
                found[trace[0]] = trace[1]
    return found


def _trace(cf: int, key: bytes, row: bytes) -> tuple[EvidenceKey, Evidence] | None:
    """What one row shows, and of which transaction."""
    if cf == TXN_LOCK:
        lock = decode_lock(row)
        return None if lock.is_pessimistic else ((key, lock.start_ts), lock)
    if cf == TXN_HISTORY:
        place = parse_history_key(key)
        if place.is_value:
            return None
        if not row:
            return (place.encoded, place.ts), ended(0)
    version = decode_version(row)
    return ((split_key(cf, key), version.start_ts), ended(version.commit_ts)) if version.commit_ts else None


def restore_evidence(evidence: dict[EvidenceKey, Evidence], safe_point: int) -> list[Operation]:
    """Operations that write the evidence into an empty range, without values. Below ``safe_point`` none is needed."""
    operations: list[Operation] = []
    newest: dict[bytes, int] = {}
    for (key, start_ts), found in evidence.items():
        if not isinstance(found, TxnStatus):
            assert isinstance(found, Lock)
            operations.append(put_lock(key, replace(found, op=Op.LOCK, value=None, expires_ms=0)))
        elif found.state is State.ROLLED_BACK and start_ts >= safe_point:
            operations += roll_back(key, None, start_ts)
        elif (ts := found.commit_ts) > safe_point:
            operations.append((PUT, TXN_HISTORY, version_key(key, ts), encode_version(LOCK, ts, start_ts, ts)))
            newest[key] = max(newest.get(key, 0), ts)
    return operations + [(PUT, TXN_LATEST, key, encode_version(DELETE, 0, 0, ts)) for key, ts in newest.items()]
