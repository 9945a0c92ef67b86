"""The rows of a moment in a window: those of a base, with the log's last change of each key in their place, and
without those that a later range delete covers.

The log is read and sorted before anything is written. So damage is found first, later pruning does no harm, and each
key is written once, however often it has changed.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from heapq import merge
from itertools import groupby
from operator import itemgetter
from typing import NamedTuple

from flaredb.backup.last_changes import LastChanges
from flaredb.backup.outcomes import Outcomes, Section
from flaredb.backup.segments import Change
from flaredb.backup.selection import Selection, Write
from flaredb.backup.storage import Storage
from flaredb.backup.windows import Base, Window, read_changes
from flaredb.model.commands import TXN_HISTORY, TXN_LATEST
from flaredb.model.timestamps import Offset
from flaredb.txn import rows as txn_rows
from flaredb.txn.commits import DeletedRange
from flaredb.txn.rows import (
    decode_version,
    encode_key,
    encode_version,
    expiry_key,
    expiry_of,
    has_value,
    split_key,
    value_key,
)


class Replay(NamedTuple):
    """A timestamp of a window, and the base from which the log leads to it."""

    window: Window
    base: Base
    ts: int
    offset: Offset
    """How far timestamps were ahead of the clock then."""

    def read(self, storage: Storage, start: bytes, end: bytes, into: LastChanges) -> None:
        """Collect the changes of the users' keys [start, end). Errors: BackupDamaged, StorageError."""
        for batch in read_changes(storage, self.window, self.base.since, self.ts):
            changes, ranges = batch.within(start, end)
            into.add(changes)
            into.add_ranges(ranges)


@dataclass(slots=True)
class Replayed(Selection):
    """A selection whose transactional keys are those that had a value at ``ts``."""

    ts: int = 0
    changes: LastChanges = field(default_factory=LastChanges)
    """Those between the base and ``ts``."""

    raw_sections: Sequence[Section] | None = None
    """Where the raw keys are, if not in the base."""

    def raw_keys(self, wall_ms: int) -> Iterator[Write]:
        """See Selection."""
        raw = Selection(self.sections if self.raw_sections is None else self.raw_sections, self.start, self.end)
        yield from raw.raw_keys(wall_ms)
        self.expired += raw.expired

    def txn_keys(self, outcomes: Outcomes, as_of: int = 0, now_ts: int = 0) -> Iterator[Write]:
        """See Selection. Pre: ``as_of`` is ``ts`` or 0."""
        assert as_of in (0, self.ts), "the changes are of one moment"
        base = Selection.txn_keys(replace(self), outcomes, self.ts, now_ts)  # with a count of its own
        of_base = ((split_key(*rows[-1][:2]), rows) for rows in base if rows)
        of_log = (_rows_of(change, now_ts) for change in self.changes)
        ranges = _encoded(self.changes.ranges())
        deleted_ts, start, end = next(ranges)
        for encoded, alike in groupby(merge(of_log, of_base, key=itemgetter(0)), key=itemgetter(0)):
            rows = next(alike)[1]
            if rows and rows[-1][0] == TXN_LATEST and has_value(latest := rows[-1][2], self.ts):
                while end and end <= encoded:
                    deleted_ts, start, end = next(ranges)
                if deleted_ts and start <= encoded and decode_version(latest).commit_ts < deleted_ts:
                    continue
                self.expired += expiry_of(latest) > 0 and not has_value(latest, now_ts)
                yield rows


def _encoded(ranges: Iterable[DeletedRange]) -> Iterator[tuple[int, bytes, bytes]]:
    """The commit_ts and the encoded bounds of each, and last a range without bounds that deletes nothing."""
    for commit_ts, _, start, end in ranges:
        yield commit_ts, encode_key(start), end and encode_key(end)
    yield 0, b"", b""


def _rows_of(change: Change, now_ts: int) -> tuple[bytes, Write]:
    """The encoded key, and the rows that the commit has left. None for a delete."""
    commit_ts, start_ts, key, value, expires_ms = change
    encoded = encode_key(key)
    rows: Write = []
    if value is None:
        return encoded, rows
    kind, expiring_kind = txn_rows.PUT, txn_rows.PUT_EXPIRING
    if len(value) > txn_rows.SHORT_VALUE_BYTES_MAX:
        rows.append((TXN_HISTORY, value_key(encoded, start_ts), value))
        kind, expiring_kind, value = txn_rows.PUT_LONG, txn_rows.PUT_LONG_EXPIRING, b""
    if expires_ms:
        rows.append((TXN_HISTORY, expiry_key(encoded, expires_ms), b""))
        kind, value = expiring_kind, expires_ms.to_bytes(8) + value
    rows.append((TXN_LATEST, encoded, encode_version(kind, commit_ts, start_ts, max(commit_ts, now_ts), value)))
    return encoded, rows
