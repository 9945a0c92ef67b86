"""Shows range deletes as rows of single keys, so that the rules for keys serve them too (docs/design/txn.md#ranges).

A key under a tombstone looks as if the same transaction had deleted it by name: ``txn-latest`` has a version of kind
DELETE, and its real row is the newest version in ``txn-history``. Whoever writes the key stores these two rows first.
"""

from collections.abc import Iterator, Sequence
from itertools import islice

from msgspec.structs import replace

from flaredb.model.commands import DELETE as DELETE_ROW
from flaredb.model.commands import PUT as PUT_ROW
from flaredb.model.commands import TXN_HISTORY, TXN_LATEST, Operation
from flaredb.model.keys import whole_key
from flaredb.txn.commands import Isolation, Op, ReadCommand, ScanLock
from flaredb.txn.range_records import END, NO_RANGE_RECORDS, RangeRecord, RangeRecords
from flaredb.txn.rows import (
    DELETE,
    decode_key,
    decode_lock,
    decode_version,
    encode_lock,
    encode_version,
    expiry_key,
    expiry_of,
    version_key,
)
from flaredb.txn.view import Ranges, RangesView, View, first_rows

Row = tuple[bytes, bytes]


def deletion_of(records: RangeRecords, encoded: bytes, latest: bytes | None) -> bytes | None:
    """The version by which a tombstone deletes a key whose real row in txn-latest is given; None: none does."""
    if latest is None or latest[0] == DELETE or not records.tombstones:
        return None
    record = next(records.tombstones.oldest_first(encoded, encoded + b"\x00", int.from_bytes(latest[1:9], "big")), None)
    if record is None:
        return None
    return encode_version(
        DELETE, record.commit_ts, record.start_ts, max(record.commit_ts, decode_version(latest).newest_ts)
    )


def deleted_at(records: RangeRecords, rows: list[Row], ts: int) -> list[Row]:
    """Neighbouring rows of txn-latest, with a delete in place of each that a tombstone up to ``ts`` hides.

    The delete may be that of a later tombstone than :func:`deletion_of` tells, so that one serves many rows. The result
    is ``rows`` itself if there is no such tombstone.
    """
    if not rows or not records.tombstones:
        return rows
    first, last = sorted((rows[0][0], rows[-1][0]))
    newest = records.tombstones.newest(first, last + b"\x00", ts)
    if newest is None:
        return rows
    start, end, deletion = newest.start, newest.end, _deletion(newest)
    newest_ts = commit_ts = deletion[1:9]
    if start <= first and last < end:
        return [(key, deletion if row[1:9] < commit_ts else row) for key, row in rows]
    shown = []
    for key, row in rows:
        is_hidden = start <= key < end and row[1:9] < commit_ts
        if not is_hidden and row[1:9] < newest_ts and (record := records.tombstones.newest(key, key + b"\x00", ts)):
            start, end, deletion = record.start, record.end, _deletion(record)
            commit_ts = deletion[1:9]
            is_hidden = row[1:9] < commit_ts
        shown.append((key, deletion if is_hidden else row))
    return shown


def _deletion(record: RangeRecord) -> bytes:
    return encode_version(DELETE, record.commit_ts, record.start_ts, record.commit_ts)


def as_key_rows(records: RangeRecords, encoded: bytes, latest: bytes | None) -> list[Operation]:
    """Operations that store what a tombstone does to a key. Afterwards the key's rows say the same without it."""
    deletion = deletion_of(records, encoded, latest)
    if deletion is None or latest is None:
        return []
    operations: list[Operation] = [
        (PUT_ROW, TXN_HISTORY, version_key(encoded, decode_version(latest).commit_ts), latest),
        (PUT_ROW, TXN_LATEST, encoded, deletion),
    ]
    if expires_ms := expiry_of(latest):
        operations.append((DELETE_ROW, TXN_HISTORY, expiry_key(encoded, expires_ms)))
    return operations


def deleting_lock(records: RangeRecords, encoded: bytes, lock_row: bytes | None) -> RangeRecord | None:
    """The undecided range delete that concerns a key, unless the key's own lock changes it."""
    covering = records.deleting.covering(encoded)
    if not covering or (lock_row is not None and decode_lock(lock_row).op in (Op.PUT, Op.DELETE)):
        return None
    return next((record for record in covering if record.primary != decode_key(encoded)), None)


def lock_for_readers(
    records: RangeRecords, encoded: bytes, lock_row: bytes | None, latest: bytes | None
) -> bytes | None:
    """The row of txn-lock that readers meet on a key, given its real rows.

    A range delete leaves alone the keys without a value, and those that its transaction has committed already.
    """
    record = deleting_lock(records, encoded, lock_row)
    if record is None or latest is None or latest[0] == DELETE or decode_version(latest).start_ts == record.start_ts:
        return lock_row
    return encode_lock(record.as_lock())


class RangeView:
    """A View of a region that has range records. Its ``txn-lock`` is the real one."""

    __slots__ = ("range_records", "rows")

    def __init__(self, rows: View, records: RangeRecords) -> None:
        self.rows = rows
        self.range_records = records

    def get(self, cf: str, key: bytes) -> bytes | None:
        """See View."""
        return self._shown(cf, key, self.rows.get(cf, key))

    def multi_get(self, cf: str, keys: Sequence[bytes]) -> list[bytes | None]:
        """See View."""
        rows = self.rows.multi_get(cf, keys)
        if len(keys) > 1 and cf != "txn-history":  # often the only range record is the lease on a table's definition
            start, end = min(keys), max(keys) + b"\x00"
            if not any(any(index.find(start, end)) for index in self.range_records.indexes if index):
                return rows
        return [self._shown(cf, key, row) for key, row in zip(keys, rows, strict=True)]

    def _shown(self, cf: str, key: bytes, row: bytes | None) -> bytes | None:
        return (deletion_of(self.range_records, key, row) or row) if cf == "txn-latest" else row

    def scan(
        self,
        cf: str,
        start: bytes,
        end: bytes | None,
        *,
        reverse: bool = False,
        limit: int | None = None,
        keys_only: bool = False,
    ) -> Iterator[Row]:
        """See View. Of ``txn-history`` it adds a row only to ascending scans of one key's versions."""
        rows = self.rows.scan(cf, start, end, reverse=reverse, limit=limit, keys_only=keys_only)
        encoded = whole_key(start)
        if keys_only or cf == "txn-lock" or not any(self.range_records.tombstones.find(encoded, end or END)):
            return rows
        if cf == "txn-latest":
            return ((key, deletion_of(self.range_records, key, row) or row) for key, row in rows)
        if reverse or end is None or not end.startswith(encoded):
            return rows
        hidden = as_key_rows(self.range_records, encoded, self.rows.get("txn-latest", encoded))
        if not hidden or hidden[0][0] != PUT_ROW or not start <= hidden[0][2] < end:
            return rows
        return islice(sorted([*rows, (hidden[0][2], hidden[0][3])]), limit)


class ReadersView(RangeView, RangesView):
    """What a read at ``ts`` sees: the locks of range deletes, too. Its scans skip what is known to be deleted."""

    __slots__ = ("_checks_newer", "_ts")

    def __init__(self, rows: View, records: RangeRecords, ts: int, checks_newer: bool) -> None:
        """``checks_newer``: a version after ``ts`` is an error to the read, so it must see later tombstones too."""
        super().__init__(rows, records)
        self._ts = ts
        self._checks_newer = checks_newer

    def _shown(self, cf: str, key: bytes, row: bytes | None) -> bytes | None:
        if cf == "txn-lock" and self.range_records.deleting.covering(key):
            return lock_for_readers(self.range_records, key, row, self.get("txn-latest", key))
        if cf == "txn-latest" and row is not None and not self._checks_newer:
            record = next(self.range_records.tombstones.find(key, key + b"\x00", int.from_bytes(row[1:9], "big")), None)
            if record is None or record.commit_ts <= self._ts:  # the read need not know which tombstone was the first
                return row if record is None else _deletion(record)
        return super()._shown(cf, key, row)

    def scan(
        self,
        cf: str,
        start: bytes,
        end: bytes | None,
        *,
        reverse: bool = False,
        limit: int | None = None,
        keys_only: bool = False,
    ) -> Iterator[Row]:
        """See View."""
        if cf == "txn-latest":
            return iter(self._latest(start, end or END, reverse, limit))
        rows = super().scan(cf, start, end, reverse=reverse, limit=limit, keys_only=keys_only)
        if cf != "txn-lock" or not (deleting := self.range_records.deleting.overlapping(start, end or END)):
            return rows
        locks = dict(rows)
        for record in deleting:
            # Each row gets one, or the caller would take a short result for the last.
            harmless = encode_lock(replace(record.as_lock(), op=Op.LOCK))
            found = self._latest(max(start, record.start), min(end or END, record.end), reverse, limit)
            real = self.rows.multi_get(cf, [key for key, _ in found])
            for (key, latest), row in zip(found, real, strict=True):
                locks[key] = lock_for_readers(self.range_records, key, row, latest) or harmless
        return islice(sorted(locks.items(), reverse=reverse), limit)

    def rows_together(self, ranges: Ranges, reverse: bool, limit: int) -> list[list[Row]] | None:
        """See RangesView."""
        bounds = ranges[0][0], ranges[-1][1]
        is_plain = not any(self.range_records.tombstones.find(*bounds)) and not any(
            self.range_records.trackers.find(*bounds)
        )
        return first_rows(self.rows, ranges, reverse, limit) if is_plain else None

    def _latest(self, start: bytes, end: bytes, reverse: bool, limit: int | None) -> list[Row]:
        pieces = self.range_records.to_read(start, end, self._ts, reverse)
        rows: list[Row] = []
        for low, high in reversed(pieces) if reverse else pieces:
            left = None if limit is None else limit - len(rows)
            if left == 0:
                break
            rows += self.rows.scan("txn-latest", low, None if high == END else high, reverse=reverse, limit=left)
        if self._checks_newer:
            return [(key, deletion_of(self.range_records, key, row) or row) for key, row in rows]
        return deleted_at(self.range_records, rows, self._ts)


class PrewrittenView(RangeView):
    """Shows the lock of a range delete on every key of its range."""

    __slots__ = ()

    def _shown(self, cf: str, key: bytes, row: bytes | None) -> bytes | None:
        record = deleting_lock(self.range_records, key, row) if cf == "txn-lock" else None
        return super()._shown(cf, key, row) if record is None else encode_lock(record.as_lock())


def range_records_in(view: View) -> RangeRecords:
    """The range records of the region that a view shows."""
    return view.range_records if isinstance(view, RangeView) else NO_RANGE_RECORDS


def with_ranges(rows: View, records: RangeRecords | None) -> View:
    """The view for decisions and watches."""
    return rows if records is None else RangeView(rows, records)


def for_readers(rows: View, records: RangeRecords | None, command: ReadCommand) -> View:
    """The view for a read."""
    if records is None or isinstance(command, ScanLock):
        return with_ranges(rows, records)
    return ReadersView(rows, records, command.version, command.isolation is Isolation.RC_CHECK_TS)
