"""Fetches the rows in front of a long scan, from several regions at once (docs/design/clients.md#scans).

What a range holds at a timestamp never changes, so these rows stay right through splits and merges. They count as read
only when the scan takes them. A range with a lock or an error is left to the scan's own requests.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator
from copy import copy
from itertools import islice, takewhile
from math import ceil
from operator import attrgetter, itemgetter
from typing import Any

from flaredb.client.core.batches import REGIONS_ASKED_FOR
from flaredb.client.core.deadlines import ANSWER_MS, Deadline
from flaredb.client.core.errors import ClientError
from flaredb.client.core.read_window import BYTES_MIN
from flaredb.client.core.results import Row
from flaredb.client.core.retry import AnswerTooLarge, Moved
from flaredb.client.core.scans import BEYOND_ALL_KEYS, Cursor, PageRequest, advance
from flaredb.client.core.steps import AnyOf, Group, Plan
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.key_ranges import Range
from flaredb.model.limits import KIB
from flaredb.model.pages import size_of_rows

OWN_REQUESTS = 2
"""A scan makes so many requests by itself first, and again after a lock or an error."""

GROWTH = 32
"""For each row that a scan has passed, so many may be asked of its region, and so many of all later ones together."""

PAGES_MAX = 3
"""Of one request."""

SEGMENT_BYTES_MIN = 2 * KIB

_KEY, _LOW = itemgetter(0), attrgetter("low")


class _Segment:
    """The range [low, high) of one request. The response narrows it to the part whose rows it has."""

    def __init__(self, low: bytes, high: bytes, size_bytes: int, is_pending: bool = True) -> None:
        self.low, self.high, self.size_bytes, self.is_pending = low, high, size_bytes, is_pending
        self.rows: list[Row] | None = None
        """In ascending order. None: they could not be read."""
        self.expiries: dict[bytes, int] = {}
        self.error: ClientError | None = None
        self.ends_region = False
        self.row_bytes = 1


class ReadAhead:
    """The requests that one scan has sent ahead of its cursor, and their rows, as segments of its range.

    Invariant: the segments are in order, and do not overlap.
    """

    def __init__(self, core: TxnCore) -> None:
        self._core = core
        self.driver = core.driver()
        """Only the plans of this one can wait for the requests."""
        self._segments: list[_Segment] = []
        self._group = Group()
        self._own_requests = self._rows = self._regions = 0
        self._looked_up = b""
        """How far a reverse scan has asked PD, which lists regions only forwards."""
        self.row_bytes = 1

    def note_own_page(self, cursor: Cursor, rows: int, row_bytes: int, ends_region: bool, has_locks: bool) -> None:
        """Count a page that the scan has fetched by itself."""
        self._own_requests = 0 if has_locks else self._own_requests + 1
        self._rows, self._regions = self._rows + rows, self._regions + ends_region
        self.row_bytes = row_bytes or self.row_bytes
        cursor.waits_for_reader = self._own_requests == OWN_REQUESTS

    def take(
        self, cursor: Cursor, limit: int | None, deadline: Deadline
    ) -> Plan[tuple[list[Row], dict[bytes, int]] | None]:
        """Advance the cursor by a page. Result: its rows and their expiry; None: the scan must fetch it by itself.

        ``limit``: the rows that the caller still wants. Errors: that of a request which has used up the page's time.
        """
        core, (low, high) = self._core, _bounds(cursor)
        cursor.waits_for_reader, began_ms = False, core.now_ms()
        self._segments = [each for each in self._segments if each.low < high and each.high > low]
        if self._first(low, high, cursor.reverse) is None:
            yield from self._request(cursor, low, high, limit, deadline)
        while (segment := self._first(low, high, cursor.reverse)) is not None and segment.is_pending:
            self._group.ended.clear()
            yield AnyOf(self._group, ())
        if segment is None:
            return None
        if segment.rows is None:
            self._segments.remove(segment)
            self._own_requests = 0
            if segment.error is not None and deadline.ms - core.now_ms() < min(ANSWER_MS, core.now_ms() - began_ms):
                raise deadline.explain(segment.error) from segment.error.__cause__
            return None
        rows = segment.rows[bisect_left(segment.rows, low, key=_KEY) : bisect_left(segment.rows, high, key=_KEY)]
        page = (rows[::-1] if cursor.reverse else rows)[: cursor.page_rows]
        rest = (low, segment.low) if cursor.reverse else (segment.high, high)
        if len(page) == len(rows):
            self._regions += segment.ends_region
        else:
            is_long = limit is None and self._rows >= PAGES_MAX * core.options.page_rows_max
            if is_long and rest[0] < rest[1] and self._first(*rest, cursor.reverse) is None:
                yield from self._request(cursor, *rest, None, deadline)  # the stores work while the caller does
            rest = (low, page[-1][0]) if cursor.reverse else (page[-1][0] + b"\x00", high)
        cursor.low, cursor.high = rest if cursor.reverse else (rest[0], cursor.high)
        cursor.finished = rest[0] >= rest[1]
        if page:
            self._rows, self.row_bytes = self._rows + len(page), segment.row_bytes
        return page, segment.expiries

    def _first(self, low: bytes, high: bytes, reverse: bool) -> _Segment | None:
        """The segment at which a scan of [low, high) begins."""
        if reverse:
            return next((each for each in reversed(self._segments) if each.low < high <= each.high), None)
        return next((each for each in self._segments if each.low <= low < each.high), None)

    # ------------------------------------------------------------ what to ask for

    def _request(self, cursor: Cursor, low: bytes, high: bytes, limit: int | None, deadline: Deadline) -> Plan[None]:
        """Begin to fetch the start of [low, high) and of the later regions in it, if the scan is long enough."""
        core, regions = self._core, self._regions_wanted(limit)
        parts = list(islice(_cached_parts(core, low, high, cursor.reverse), 2 * regions))
        plans: list[Plan[None]] = []
        is_known = parts and (parts[-1][0] == low if cursor.reverse else parts[-1][1] == high)
        if regions > 1 and len(parts) < 2 * regions and not is_known:
            plans.append(self._look_up(low, high, cursor.reverse, deadline.ms))
        if parts and self._own_requests >= OWN_REQUESTS and core.now_ms() >= core.small_pages_until_ms:
            gaps = [gap for part in parts[:regions] if (gap := self._first_gap(*part, cursor.reverse))]
            received: list[int] = []
            for gap, (rows, size_bytes) in zip(gaps, self._shares(len(gaps) - 1, cursor, limit), strict=False):
                part, segment = copy(cursor), _Segment(*gap, size_bytes)
                part.low, part.high, part.page_bytes = *gap, min(size_bytes, PAGES_MAX * core.options.page_bytes)
                part.page_rows = min(
                    rows, PAGES_MAX * core.options.page_rows_max, ceil(part.page_bytes / self.row_bytes)
                )
                insort(self._segments, segment, key=_LOW)
                plans.append(self._fetch(cursor, part, segment, received, deadline))
        if plans:
            self._group.ended = [None]  # so this step does not wait
            yield AnyOf(self._group, plans)

    def _regions_wanted(self, limit: int | None) -> int:
        """With a limit, as many as it will probably take if they are like those that the scan has passed."""
        if limit is None:
            return self._core.regions_at_once() if self._rows or self._regions else 1
        needed = -(-limit * self._regions // self._rows) if self._rows else self._regions
        return max(1, min(needed, self._core.regions_at_once()))

    def _shares(self, others: int, cursor: Cursor, limit: int | None) -> list[tuple[int, int]]:
        """Rows and bytes for the request that the scan needs next, and for as many ``others`` as there is room for."""
        window = self._core.read_window.size_bytes
        room = window - sum(each.size_bytes for each in self._segments)
        free = self._core.regions_at_once() - sum(each.is_pending for each in self._segments)
        others = max(0, min(others + 1, free, room // max(self.row_bytes, SEGMENT_BYTES_MIN)) - 1)
        rows, share = GROWTH * max(self._rows, GROWTH), room // (others + 1)
        first = max(cursor.page_rows, min(rows, limit or rows)), window - others * share
        return [first, *[(min(rows, 2 * (limit or rows)) // max(others, 1) + 1, share)] * others]

    def _first_gap(self, low: bytes, high: bytes, reverse: bool) -> Range | None:
        """The first part of [low, high) that no segment has."""
        gaps = []
        for each in self._segments:
            if each.low < high and each.high > low:
                gaps.append((low, each.low))
                low = each.high
        gaps = [gap for gap in (*gaps, (low, high)) if gap[0] < gap[1]]
        return gaps[-1 if reverse else 0] if gaps else None

    # ------------------------------------------------------------ requests

    def _look_up(self, low: bytes, high: bytes, reverse: bool, deadline_ms: int) -> Plan[None]:
        """Ask PD once for the next regions that the cache lacks."""
        low = max(low, self._looked_up)
        self._looked_up = max((end for _, end in _cached_parts(self._core, low, high, False)), default=low)
        if self._looked_up < high:
            yield self._core.ask_pd(self._looked_up, deadline_ms, REGIONS_ASKED_FOR * (4 if reverse else 2))

    def _fetch(self, scan: Cursor, part: Cursor, segment: _Segment, received: list[int], due: Deadline) -> Plan[None]:
        """Fill a segment. ``received``: the sizes of the responses to the requests that were sent with this one."""
        core, asked, began_ms = self._core, PageRequest(part), self._core.now_ms()
        try:
            answer = yield from core.call_with_retry(
                part.high if part.reverse else part.low,
                asked.make,
                due.ms,
                below=part.reverse,
                extended=due.follows_progress,
                fits=lambda _: not (scan.is_dropped or scan.finished or core.now_ms() < core.small_pages_until_ms),
            )
        except AnswerTooLarge, Moved:
            return
        except ClientError as error:
            segment.error = error
            core.read_window.note_failure()
            return
        finally:
            segment.is_pending, segment.size_bytes = False, SEGMENT_BYTES_MIN
        rows: list[Any] = answer.pairs
        if not answer.is_packed:
            rows = list(takewhile(lambda pair: type(pair[1]) is bytes, rows))
        size_bytes, is_blocked = size_of_rows(rows), answer.error is not None or len(rows) < len(answer.pairs)
        segment.row_bytes = size_bytes // max(len(rows), 1) or 1
        received.append(size_bytes)
        core.read_window.note(sum(received), core.now_ms() - began_ms)
        if size_bytes >= BYTES_MIN:  # the request that the scan waits for may have had to wait for this one
            due.note_progress()
        if is_blocked and not rows:
            return
        if is_blocked or size_bytes >= part.page_bytes:
            asked.limit = len(rows)
        advance(part, asked, rows, answer.rest)
        if not part.finished:
            segment.low, segment.high = (part.high, segment.high) if part.reverse else (segment.low, part.low)
            if is_blocked and segment in self._segments:
                insort(self._segments, _Segment(part.low, part.high, SEGMENT_BYTES_MIN, is_pending=False), key=_LOW)
        segment.rows, segment.expiries = rows[::-1] if part.reverse else rows, answer.expiries
        segment.size_bytes, segment.ends_region = max(size_bytes, SEGMENT_BYTES_MIN), part.finished


def _bounds(cursor: Cursor) -> Range:
    return cursor.low, cursor.high or BEYOND_ALL_KEYS


def _cached_parts(core: TxnCore, low: bytes, high: bytes, reverse: bool) -> Iterator[Range]:
    """Each region's part of [low, high) in a scan's order, up to the first region that the cache lacks."""
    cache, now_ms = core.cache, core.now_ms()
    while low < high and (route := cache.find_below(high, now_ms) if reverse else cache.find(low, now_ms)):
        part = max(low, route.start_key), min(high, route.end_key or high)
        yield part
        low, high = (low, part[0]) if reverse else (part[1], high)
