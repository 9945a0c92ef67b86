"""Scans at one timestamp, with a transaction's own changes among the rows."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from dataclasses import field
from heapq import merge
from itertools import islice
from operator import itemgetter

from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.errors import ClientError, ClosedError, RequestRefusedError
from flaredb.client.core.read_window import BYTES_MIN
from flaredb.client.core.results import Row
from flaredb.client.core.retry import AnswerTooLarge, is_denial
from flaredb.client.core.scan_spec import KEYS_ONLY, Projection, ScanSpec
from flaredb.client.core.scans import (
    BEYOND_ALL_KEYS,
    FIRST_PAGE_ROWS,
    SHRINKAGE,
    Cursor,
    PageRequest,
    advance,
    resize,
)
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.reads.gets import sorted_out
from flaredb.client.core.txn.reads.read_ahead import ReadAhead
from flaredb.client.core.txn.resolving.locks import LockWait, look_past
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.adds import ScannedAdds
from flaredb.client.core.txn.state.attempt import HeldLock
from flaredb.client.core.txn.state.key_ranges import NO_RANGES, KeyRanges
from flaredb.client.core.txn.state.own_rows import NO_ROWS, Entry, OwnKeys, OwnRows, ReplacedRanges
from flaredb.client.core.txn.state.read_cache import CachedPage, ReadCache
from flaredb.client.core.txn.state.read_set import ReadRange
from flaredb.client.core.txn.state.read_view import ReadView
from flaredb.lazy_dataclasses import dataclass
from flaredb.model.features import Feature
from flaredb.model.pages import size_of_rows
from flaredb.txn.answers import PairsAnswer
from flaredb.txn.commands import KvScan

SPARE_ROWS = 4
"""The first page of a scan with a limit has up to so many rows more, in case the transaction has deleted some."""

WHOLE_LIMIT_MAX = 1_024
"""A larger limit is often only a safeguard, so its scan begins with a small page."""

OWN_PAGE_ROWS = 256
"""A page has up to so many rows more than were fetched for it."""


@dataclass(slots=True)
class TxnCursor(Cursor):
    """What is left of a scan at one timestamp, with a transaction's own changes among the rows."""

    view: ReadView | None = None
    """None until the first page: then the transaction has a timestamp."""

    cache: ReadCache | None = None
    """That of the view's transaction."""

    extra_key: bytes = b""
    """A key to fetch into the cache with the first page."""

    own: OwnRows = NO_ROWS
    """The transaction's own rows when the scan began."""

    left_out: OwnKeys = NO_ROWS.keys
    """Keys whose rows in the snapshot do not count."""

    deleted: KeyRanges = NO_RANGES
    """Ranges whose rows in the snapshot do not count."""

    adds: ScannedAdds | None = None
    """The transaction's adds in the range when the scan began."""

    merged: Iterator[Row] | None = None
    """The rest of the last fetched page, with the own rows of its range."""

    is_fetched: bool = False
    """No page is left to fetch."""

    locks_met: list[tuple[bytes, HeldLock]] = field(default_factory=list)
    """Locks whose values the scan has used."""

    limit: int | None = None
    """Rows that the caller still wants. ``rows_left`` is not used, because a change can hide a row."""

    passed: ReadRange | None = None
    """What the scan has read so far."""

    expiries: dict[bytes, int] | None = None
    """If the caller wants them: the times at which values of the last page expire."""

    ahead: ReadAhead | None = None
    """None until it needs a second request."""

    is_over: bool = False
    """All rows have been returned."""

    def command(self, low: bytes, high: bytes, limit: int) -> KvScan:
        """See Cursor."""
        assert self.view is not None
        scan, seen = scan_command(self.spec, low, high, limit, self.view.ts), self.view.seen
        scan.resolved_locks, scan.committed_locks = frozenset(seen.resolved), frozenset(seen.committed)
        scan.extra_key, scan.page_bytes = self.extra_key, self.page_bytes
        return scan


def scan_command(spec: ScanSpec, low: bytes, high: bytes, limit: int, ts: int) -> KvScan:
    """The request for a page of a scan: up to ``limit`` rows of [low, high), which is within one region."""
    end = b"" if high == BEYOND_ALL_KEYS else high
    return KvScan(low, end, limit, ts, reverse=spec.reverse, key_only=spec.projection.keys_only, may_stop=True)


def open_cursor(spec: ScanSpec, own: OwnRows = NO_ROWS) -> TxnCursor:
    """A cursor at the beginning of a scan."""
    low, high, limit = spec.low, spec.high, spec.limit
    cursor = TxnCursor(spec, limit=limit)
    cursor.rows_left = None
    cursor.is_over = cursor.finished or limit == 0
    inside = len(list(islice(own.between(low, high, with_deleted=True), SPARE_ROWS))) if own else 0
    if inside:
        cursor.own, cursor.left_out = own, own.keys
    if limit is not None:
        cursor.page_rows = max(1, min(FIRST_PAGE_ROWS, limit + inside))
    return cursor


def ask_for_whole_limit(core: TxnCore, cursor: TxnCursor) -> None:
    """Let the first page of a new cursor reach the scan's limit, if that is moderate."""
    # Stores that pack their responses are new enough to limit a page in bytes.
    if core.features.was_seen(Feature.PACKED_PAIRS) and core.now_ms() >= core.small_pages_until_ms:
        if cursor.page_rows < (limit := cursor.limit or 0) <= min(WHOLE_LIMIT_MAX, core.options.page_rows_max):
            cursor.page_rows = limit


def next_page(core: TxnCore, cursor: TxnCursor, deadline: Deadline) -> Plan[list[Row]]:
    """The next rows. Result: [] at the end. Errors: ClientError; the caller can then try again."""
    while not cursor.is_over:
        rows: list[Row] = []
        if cursor.merged is None:
            try:
                rows = yield from _next_part(core, cursor, deadline)
            except RequestRefusedError as error:
                if not (is_denial(error) and _ask_for_less(cursor)):
                    raise
                continue
        if cursor.merged is not None:
            wanted = min(len(rows) + OWN_PAGE_ROWS, cursor.limit or len(rows) + OWN_PAGE_ROWS)
            rows = list(islice(cursor.merged, wanted))
            if len(rows) < wanted:
                cursor.merged = None
        if cursor.limit is not None:
            rows = rows[: cursor.limit]
            cursor.limit -= len(rows)
        cursor.finished = cursor.is_over = cursor.limit == 0 or (cursor.is_fetched and cursor.merged is None)
        if not cursor.is_over:
            deadline.note_progress()
        if rows:
            return rows
        if cursor.is_dropped and not cursor.is_over:
            raise ClosedError("this scan was given up")
    return []


def _ask_for_less(cursor: TxnCursor) -> bool:
    """A page has reached beyond the client's grant. False unless the scan may reach its limit before that."""
    if not cursor.limit or not (cursor.page_rows > cursor.limit or cursor.left_out):
        return False
    before = cursor.page_rows, cursor.low, cursor.high
    cursor.page_rows = max(1, min(cursor.limit, cursor.page_rows // 2))
    own = _values(cursor.own.between(cursor.low, cursor.high, cursor.reverse), KEYS_ONLY, [])
    for last, _ in islice(own, min(cursor.limit, sys.maxsize) - 1, min(cursor.limit, sys.maxsize)):
        cursor.low, cursor.high = (last, cursor.high) if cursor.reverse else (cursor.low, last + b"\x00")
    return before != (cursor.page_rows, cursor.low, cursor.high)


def _next_part(core: TxnCore, cursor: TxnCursor, deadline: Deadline) -> Plan[list[Row]]:
    """Advance the cursor. Result: the snapshot's rows that count. With own rows, ``cursor.merged`` has them too."""
    assert cursor.view is not None
    view, left_out, low, high = cursor.view, cursor.left_out, cursor.low, cursor.high
    rows = [] if pass_replaced(cursor, view) else (yield from _through_cache(core, cursor, deadline))
    cursor.is_fetched = cursor.finished
    if not left_out:
        return _not_deleted(cursor, rows)
    if not cursor.finished:
        low, high = (cursor.high, high) if cursor.reverse else (low, cursor.low)
    kept = [row for row in rows if row[0] not in left_out]
    if rows and not kept:
        note_replaced(view, low, high, left_out)
    elif rows and kept[0] is not rows[0]:
        note_replaced(view, *((kept[0][0] + b"\x00", high) if cursor.reverse else (low, kept[0][0])), left_out)
    kept = _not_deleted(cursor, kept)
    if cursor.own:
        own = cursor.own.between(low, high, cursor.reverse)
        entries = merge(kept, own, key=itemgetter(0), reverse=cursor.reverse)
        cursor.merged = _values(entries, cursor.spec.projection, cursor.locks_met)
    return kept


def _through_cache(core: TxnCore, cursor: TxnCursor, deadline: Deadline) -> Plan[list[Row]]:
    """Like _next_rows, which it calls only for what the transaction has not fetched yet."""
    cache, low, high = cursor.cache, cursor.low, cursor.high or BEYOND_ALL_KEYS
    if cache is None:
        return (yield from _next_rows(core, cursor, deadline))
    if (page := cache.page_at(high if cursor.reverse else low, cursor.spec)) is not None:
        return _cached_rows(core, cursor, page)
    cursor.expiries = {}
    rows = yield from _next_rows(core, cursor, deadline)
    if not cursor.finished:
        low, high = (cursor.high, high) if cursor.reverse else (low, cursor.low)
    cache.add_page(CachedPage(low, high, rows[:: -1 if cursor.reverse else 1], cursor.expiries, cursor.spec.projection))
    return rows


def _cached_rows(core: TxnCore, cursor: TxnCursor, page: CachedPage) -> list[Row]:
    """Advance the cursor by no more rows than a request would, because the transaction will depend on them all."""
    high = cursor.high or BEYOND_ALL_KEYS
    known = page.between(cursor.low, high)
    rows = list(islice(reversed(known) if cursor.reverse else known, cursor.page_rows))
    if cursor.reverse:
        cursor.high = high = rows[-1][0] if len(rows) < len(known) else page.low
    else:
        cursor.low = rows[-1][0] + b"\x00" if len(rows) < len(known) else page.high
    cursor.finished, cursor.expiries = cursor.low >= high, page.expiries
    if len(rows) == cursor.page_rows:
        wanted = 0 if cursor.left_out or cursor.deleted else (cursor.limit or 0) - len(rows)
        resize(core, cursor, size_of_rows(rows) // len(rows), wanted)
    return rows if page.projection == cursor.spec.projection else cursor.spec.projection.rows(rows)


def _not_deleted(cursor: TxnCursor, rows: list[Row]) -> list[Row]:
    return [row for row in rows if row[0] not in cursor.deleted] if cursor.deleted else rows


def note_replaced(view: ReadView, low: bytes, high: bytes, own: OwnKeys) -> None:
    """Remember that all of the snapshot's rows in [low, high) have keys of ``own``."""
    view.replaced = view.replaced or ReplacedRanges()
    view.replaced.add(low, high or BEYOND_ALL_KEYS, own)


def pass_replaced(cursor: TxnCursor, view: ReadView) -> bool:
    """Advance the cursor over rows of which none counts, if it is known to stand before such."""
    at = cursor.high if cursor.reverse else cursor.low
    known = cursor.deleted.around(at, cursor.reverse) or (
        view.replaced and view.replaced.around(at, cursor.reverse, cursor.left_out)
    )
    if not known:
        return False
    if cursor.reverse:
        cursor.high = known[0]
    else:
        cursor.low = known[1]
    cursor.finished = cursor.low >= (cursor.high if cursor.reverse else cursor.high or BEYOND_ALL_KEYS)
    return True


def _values(
    entries: Iterable[tuple[bytes, Entry]], projection: Projection, locks_met: list[tuple[bytes, HeldLock]]
) -> Iterator[Row]:
    for key, entry in entries:
        if isinstance(entry, HeldLock):
            locks_met.append((key, entry))
        value = entry if entry is None or isinstance(entry, bytes) else entry.value
        if value is not None:
            yield key, projection.value(value)


def _next_rows(core: TxnCore, cursor: TxnCursor, deadline: Deadline) -> Plan[list[Row]]:
    """Fetch one page of the snapshot's rows and advance the cursor. Result: maybe []."""
    assert cursor.view is not None
    if cursor.ahead is not None and cursor.ahead.driver != core.driver():
        cursor.ahead = None
    if cursor.ahead is not None and not cursor.deleted and not cursor.view.replaced:  # or it would fetch hidden rows
        if (taken := (yield from cursor.ahead.take(cursor, cursor.limit, deadline))) is not None:
            return _note_page(core, cursor, *taken, cursor.ahead.row_bytes)
    waits, is_repeated, is_large = LockWait(), False, False
    while True:
        asked = PageRequest(cursor)
        if is_large:  # the rows behind the lock are not fetched for each look at it
            asked.limit = 1
        at = cursor.high if cursor.reverse else cursor.low
        try:
            answer: PairsAnswer = yield from waits.blaming(asked.fetch(core, deadline, is_repeated))
        except AnswerTooLarge:
            cursor.page_rows = max(1, asked.limit // SHRINKAGE)
            continue
        except ClientError as error:
            raise deadline.explain(error) from error.__cause__
        rows, locks = sorted_out(answer, at)
        if cursor.cache is not None and answer.extra_value is not None:
            cursor.cache.add(cursor.extra_key, answer.extra_value, 0)
        cursor.extra_key = b""
        if answer.is_packed:
            core.features.note_seen(Feature.PACKED_PAIRS)
        row_bytes = asked.measure(core, rows) // max(len(rows), 1)
        if locks:
            yield from look_past(core, locks, cursor.view.ts, cursor.view.seen, waits, deadline.ms)
            # The rows before the first locked key are good; the next page begins behind them.
            good = next((at for at, pair in enumerate(answer.pairs) if not isinstance(pair[1], bytes)), 0)
            if not good:
                is_repeated, is_large = True, is_large or row_bytes * len(rows) >= BYTES_MIN
                continue
            rows = rows[:good]
            asked.limit = good
        advance(cursor, asked, rows, answer.rest)
        if not cursor.finished and len(rows) != cursor.limit and core.reads_ahead:
            cursor.ahead = cursor.ahead or ReadAhead(core)
            ends_region = len(rows) < asked.limit and answer.rest is None
            cursor.ahead.note_own_page(cursor, len(rows), row_bytes, ends_region, bool(locks))
        return _note_page(core, cursor, rows, answer.expiries, row_bytes)


def _note_page(
    core: TxnCore, cursor: TxnCursor, rows: list[Row], expiries: dict[bytes, int], row_bytes: int
) -> list[Row]:
    if cursor.expiries is not None:
        cursor.expiries = expiries
    # Where the transaction hides rows, nobody knows how many more are needed.
    limit = None if cursor.left_out or cursor.deleted else cursor.limit
    if rows and len(rows) != limit:
        resize(core, cursor, row_bytes, limit - len(rows) if limit and len(rows) >= FIRST_PAGE_ROWS else 0)
    return rows
