"""Shows range deletes as rows of single keys, so that the rules for keys serve them too (docs/design/txn.md#ranges).

A key under a tombstone looks as if the same transaction had deleted it by name: ``txn-latest`` has a version of kind
DELETE, and its real row is the newest version in ``txn-history``. Whoever writes the key stores these two rows first.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice

from msgspec.structs import replace

from flaredb.model.commands import DELETE as DELETE_ROW
from flaredb.model.commands import PUT as PUT_ROW
from flaredb.model.commands import TXN_HISTORY, TXN_LATEST, Operation
from flaredb.model.keys import whole_key
from flaredb.txn.commands import Isolation, Op, ReadCommand, ScanLock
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
from flaredb.txn.spans import END, NO_SPANS, Span, Spans
from flaredb.txn.view import Ranges, RangesView, View, first_rows

Row = tuple[bytes, bytes]


def deletion_of(spans: Spans, encoded: bytes, latest: bytes | None) -> bytes | None:
    """The version by which a tombstone deletes a key whose real row in txn-latest is given; None: none does."""
    if latest is None or latest[0] == DELETE or not spans.tombstones:
        return None
    span = next(spans.tombstones.oldest_first(encoded, encoded + b"\x00", int.from_bytes(latest[1:9], "big")), None)
    if span is None:
        return None
    return encode_version(DELETE, span.commit_ts, span.start_ts, max(span.commit_ts, decode_version(latest).newest_ts))


def deleted_at(spans: Spans, rows: list[Row], ts: int) -> list[Row]:
    """Neighbouring rows of txn-latest, with a delete in place of each that a tombstone up to ``ts`` hides.

    The delete may be that of a later tombstone than :func:`deletion_of` tells, so that one serves many rows. The result
    is ``rows`` itself if there is no such tombstone.
    """
    if not rows or not spans.tombstones:
        return rows
    first, last = sorted((rows[0][0], rows[-1][0]))
    newest = spans.tombstones.newest(first, last + b"\x00", ts)
    if newest is None:
        return rows
    start, end, deletion = newest.start, newest.end, _deletion(newest)
    newest_ts = commit_ts = deletion[1:9]
    if start <= first and last < end:
        return [(key, deletion if row[1:9] < commit_ts else row) for key, row in rows]
    shown = []
    for key, row in rows:
        is_hidden = start <= key < end and row[1:9] < commit_ts
        if not is_hidden and row[1:9] < newest_ts and (span := spans.tombstones.newest(key, key + b"\x00", ts)):
            start, end, deletion = span.start, span.end, _deletion(span)
            commit_ts = deletion[1:9]
            is_hidden = row[1:9] < commit_ts
        shown.append((key, deletion if is_hidden else row))
    return shown


def _deletion(span: Span) -> bytes:
    return encode_version(DELETE, span.commit_ts, span.start_ts, span.commit_ts)


def as_key_rows(spans: Spans, encoded: bytes, latest: bytes | None) -> list[Operation]:
    """Operations that store what a tombstone does to a key. Afterwards the key's rows say the same without it."""
    deletion = deletion_of(spans, encoded, latest)
    if deletion is None or latest is None:
        return []
    operations: list[Operation] = [
        (PUT_ROW, TXN_HISTORY, version_key(encoded, decode_version(latest).commit_ts), latest),
        (PUT_ROW, TXN_LATEST, encoded, deletion),
    ]
    if expires_ms := expiry_of(latest):
        operations.append((DELETE_ROW, TXN_HISTORY, expiry_key(encoded, expires_ms)))
    return operations


def deleting_lock(spans: Spans, encoded: bytes, lock_row: bytes | None) -> Span | None:
    """The undecided range delete that concerns a key, unless the key's own lock changes it."""
    covering = spans.deleting.covering(encoded)
    if not covering or (lock_row is not None and decode_lock(lock_row).op in (Op.PUT, Op.DELETE)):
        return None
    return next((span for span in covering if span.primary != decode_key(encoded)), None)


def lock_for_readers(spans: Spans, encoded: bytes, lock_row: bytes | None, latest: bytes | None) -> bytes | None:
    """The row of txn-lock that readers meet on a key, given its real rows.

    A range delete leaves alone the keys without a value, and those that its transaction has committed already.
    """
    span = deleting_lock(spans, encoded, lock_row)
    if span is None or latest is None or latest[0] == DELETE or decode_version(latest).start_ts == span.start_ts:
        return lock_row
    return encode_lock(span.as_lock())


class SpanView:
    """A View of a region that has spans. Its ``txn-lock`` is the real one."""

    __slots__ = ("rows", "spans")

    def __init__(self, rows: View, spans: Spans) -> None:
        self.rows = rows
        self.spans = spans

    def get(self, cf: str, key: bytes) -> bytes | None:
        """See View."""
        return self._shown(cf, key, self.rows.get(cf, key))

    def multi_get(self, cf: str, keys: Sequence[bytes]) -> list[bytes | None]:
        """See View."""
        rows = self.rows.multi_get(cf, keys)
        if len(keys) > 1 and cf != "txn-history":  # often the only span is the lease on a table's definition
            start, end = min(keys), max(keys) + b"\x00"
            if not any(any(index.find(start, end)) for index in self.spans.indexes if index):
                return rows
        return [self._shown(cf, key, row) for key, row in zip(keys, rows, strict=True)]

    def _shown(self, cf: str, key: bytes, row: bytes | None) -> bytes | None:
        return (deletion_of(self.spans, key, row) or row) if cf == "txn-latest" else row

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
        if keys_only or cf == "txn-lock" or not any(self.spans.tombstones.find(encoded, end or END)):
            return rows
        if cf == "txn-latest":
            return ((key, deletion_of(self.spans, key, row) or row) for key, row in rows)
        if reverse or end is None or not end.startswith(encoded):
            return rows
        hidden = as_key_rows(self.spans, encoded, self.rows.get("txn-latest", encoded))
        if not hidden or hidden[0][0] != PUT_ROW or not start <= hidden[0][2] < end:
            return rows
        return islice(sorted([*rows, (hidden[0][2], hidden[0][3])]), limit)


class ReadersView(SpanView, RangesView):
    """What a read at ``ts`` sees: the locks of range deletes, too. Its scans skip what is known to be deleted."""

    __slots__ = ("_checks_newer", "_ts")

    def __init__(self, rows: View, spans: Spans, ts: int, checks_newer: bool) -> None:
        """``checks_newer``: a version after ``ts`` is an error to the read, so it must see later tombstones too."""
        super().__init__(rows, spans)
        self._ts = ts
        self._checks_newer = checks_newer

    def _shown(self, cf: str, key: bytes, row: bytes | None) -> bytes | None:
        if cf == "txn-lock" and self.spans.deleting.covering(key):
            return lock_for_readers(self.spans, key, row, self.get("txn-latest", key))
        if cf == "txn-latest" and row is not None and not self._checks_newer:
            span = next(self.spans.tombstones.find(key, key + b"\x00", int.from_bytes(row[1:9], "big")), None)
            if span is None or span.commit_ts <= self._ts:  # the read need not know which tombstone was the first
                return row if span is None else _deletion(span)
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
        if cf != "txn-lock" or not (deleting := self.spans.deleting.overlapping(start, end or END)):
            return rows
        locks = dict(rows)
        for span in deleting:
            # Each row gets one, or the caller would take a short result for the last.
            harmless = encode_lock(replace(span.as_lock(), op=Op.LOCK))
            found = self._latest(max(start, span.start), min(end or END, span.end), reverse, limit)
            real = self.rows.multi_get(cf, [key for key, _ in found])
            for (key, latest), row in zip(found, real, strict=True):
                locks[key] = lock_for_readers(self.spans, key, row, latest) or harmless
        return islice(sorted(locks.items(), reverse=reverse), limit)

    def rows_together(self, ranges: Ranges, reverse: bool, limit: int) -> list[list[Row]] | None:
        """See RangesView."""
        bounds = ranges[0][0], ranges[-1][1]
        is_plain = not any(self.spans.tombstones.find(*bounds)) and not any(self.spans.trackers.find(*bounds))
        return first_rows(self.rows, ranges, reverse, limit) if is_plain else None

    def _latest(self, start: bytes, end: bytes, reverse: bool, limit: int | None) -> list[Row]:
        pieces = self.spans.to_read(start, end, self._ts, reverse)
        rows: list[Row] = []
        for low, high in reversed(pieces) if reverse else pieces:
            left = None if limit is None else limit - len(rows)
            if left == 0:
                break
            rows += self.rows.scan("txn-latest", low, None if high == END else high, reverse=reverse, limit=left)
        if self._checks_newer:
            return [(key, deletion_of(self.spans, key, row) or row) for key, row in rows]
        return deleted_at(self.spans, rows, self._ts)


class PrewrittenView(SpanView):
    """Shows the lock of a range delete on every key of its range."""

    __slots__ = ()

    def _shown(self, cf: str, key: bytes, row: bytes | None) -> bytes | None:
        span = deleting_lock(self.spans, key, row) if cf == "txn-lock" else None
        return super()._shown(cf, key, row) if span is None else encode_lock(span.as_lock())


def spans_in(view: View) -> Spans:
    """The spans of the region that a view shows."""
    return view.spans if isinstance(view, SpanView) else NO_SPANS


def with_spans(rows: View, spans: Spans | None) -> View:
    """The view for decisions and watches."""
    return rows if spans is None else SpanView(rows, spans)


def for_readers(rows: View, spans: Spans | None, command: ReadCommand) -> View:
    """The view for a read."""
    if spans is None or isinstance(command, ScanLock):
        return with_spans(rows, spans)
    return ReadersView(rows, spans, command.version, command.isolation is Isolation.RC_CHECK_TS)
