"""The newest committed value of each transactional key in a stopped store. Locks are judged by txn/status_rule.py.

The replicas of one store are not of one moment, because each may lag behind its leader. So a transaction that has not
committed here may have committed elsewhere: only a commit or a rollback decides.
"""

import heapq
import itertools
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from operator import itemgetter
from typing import NamedTuple

from flaredb.model.commands import DATA_CFS, TXN_LATEST, TXN_LOCK
from flaredb.model.notation import readable_key
from flaredb.model.region import Region
from flaredb.txn.commands import Op
from flaredb.txn.range_records import RangeRecords
from flaredb.txn.range_rows import changed_families, rows_without_ranges
from flaredb.txn.rows import LONG_KINDS, Lock, decode_key, decode_lock, decode_version, encode_key, expiry_of, value_key
from flaredb.txn.status_rule import State, TxnStatus, stored_status
from flaredb.txn.versions import latest_version, value_of
from flaredb.txn.view import View


class Found(NamedTuple):
    """What is known about one key."""

    key: bytes
    value: bytes | None
    """The newest value that is known to be committed."""

    doubt: str = ""
    """Why there may be a newer one."""

    undecided: bytes | None = None
    """The value that an undecided transaction would write."""

    expires_ms: int | None = None
    undecided_expires_ms: int | None = None
    """Unix times at which the two values expire."""


LOST = "its value is missing from this directory"


def committed_values(
    rows: View, range_records: RangeRecords, whole: Iterable[Region], start: bytes, end: bytes | None
) -> Iterator[Found]:
    """The keys of [start, end) in order. ``whole``: the regions of which ``rows`` and ``range_records`` have
    everything."""
    regions = sorted(whole, key=lambda region: region.start_key)
    starts = [region.start_key for region in regions]

    def rows_of(key: bytes) -> View | None:
        encoded = encode_key(key)
        at = bisect_right(starts, encoded)
        return rows if at and regions[at - 1].contains(encoded) else None

    def scan(cf: int) -> Iterator[tuple[bytes, bytes]]:
        return rows.scan(DATA_CFS[cf], encode_key(start), encode_key(end) if end else None)

    def family(cf: int) -> Iterator[tuple[bytes, int, bytes]]:
        is_changed = cf in changed_families(range_records)
        found = rows_without_ranges(range_records, cf, scan(cf), scan(TXN_LATEST)) if is_changed else scan(cf)
        return ((key, cf, row) for key, row in found)

    for encoded, group in itertools.groupby(heapq.merge(family(TXN_LATEST), family(TXN_LOCK)), itemgetter(0)):
        stored = {cf: row for _, cf, row in group}
        found = _latest(rows, encoded, stored.get(TXN_LATEST))
        if TXN_LOCK in stored and (lock := decode_lock(stored[TXN_LOCK])).op != Op.LOCK:
            status = stored_status(lock, rows_of)
            # Damage can bring back a lock that was removed long ago.
            if not 0 < status.commit_ts <= latest_version(rows, encoded).commit_ts:
                found = _with_lock(rows, found, lock, status)
        yield found


def _latest(rows: View, encoded: bytes, row: bytes | None) -> Found:
    if row is None or row[0] not in LONG_KINDS:
        return Found(decode_key(encoded), value_of(rows, encoded, row), expires_ms=expiry_of(row) or None)
    value = _long_value(rows, encoded, decode_version(row).start_ts)
    return Found(decode_key(encoded), value, LOST if value is None else "", expires_ms=expiry_of(row) or None)


def _long_value(rows: View, encoded: bytes, start_ts: int) -> bytes | None:
    """A replica that was installing a snapshot can lack it."""
    return rows.get("txn-history", value_key(encoded, start_ts))


def _with_lock(rows: View, before: Found, lock: Lock, status: TxnStatus) -> Found:
    if status.state is State.ROLLED_BACK:
        return before
    is_delete, value = lock.op == Op.DELETE, None
    if not is_delete:
        value = _long_value(rows, encode_key(before.key), lock.start_ts) if lock.value is None else lock.value
    if status.state is State.COMMITTED:
        return Found(
            before.key, value, LOST if value is None and not is_delete else "", expires_ms=lock.expires_ms or None
        )
    why = "had not committed as far as this store knew"
    if status.missing:
        why = f"is decided by {readable_key(status.missing[0])}, which is not in this directory"
    doubt = f"transaction {lock.start_ts}, which would {'delete' if is_delete else 'write'} it, {why}"
    return before._replace(doubt=doubt, undecided=value, undecided_expires_ms=lock.expires_ms or None)
