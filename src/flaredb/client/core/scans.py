"""Scans in pages. Each page comes from one region; the next begins where it ended, even if regions have split."""

import math
from dataclasses import dataclass
from typing import Any, Protocol

from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.errors import ClientError
from flaredb.client.core.read_window import BYTES_MIN, TRANSFER_MS
from flaredb.client.core.results import Row
from flaredb.client.core.retry import AnswerTooLarge, Core
from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.steps import Plan
from flaredb.model.commands import Scan
from flaredb.model.limits import KEY_SIZE_BYTES_MAX
from flaredb.model.pages import size_of_rows
from flaredb.model.region import Region

FIRST_PAGE_ROWS = 64
GROWTH = 4
SHRINKAGE = 16
"""Divide the rows of a page by this if they did not fit into one response."""

BEYOND_ALL_KEYS = b"\xff" * (KEY_SIZE_BYTES_MAX + 1)
"""Upper bound for reverse scans without one: with an empty bound they would find nothing (wire facts 3.6)."""


class Paged(Protocol):
    """What the iterator of a scan needs of its cursor, whether that is a raw one or a transaction's."""

    spec: ScanSpec
    finished: bool
    """No page is left."""

    is_dropped: bool
    """Nobody will ask for the page that is being fetched."""

    @property
    def waits_for_reader(self) -> bool:
        """True if the next page is to be fetched only when the caller asks for its rows."""


@dataclass(slots=True)
class Cursor:
    """What is left of a scan: the rows of [low, high), at most ``rows_left``. An empty ``high`` means no bound."""

    spec: ScanSpec
    cf: int = 0
    low: bytes = b""
    high: bytes = b""
    rows_left: int | None = None
    """These three begin as the ``spec`` says."""

    page_rows: int = FIRST_PAGE_ROWS
    finished: bool = False
    is_dropped: bool = False
    """See Paged."""

    page_bytes: int = 0
    """The limit of the page that is being fetched (model/pages.py)."""

    round_trip_ms: int = 0
    """What the last page took, if it was too small to show the speed of the link."""

    waits_for_reader: bool = False
    """The next page costs much more than those so far, so it is fetched only when the caller asks for its rows."""

    def __post_init__(self) -> None:
        spec = self.spec
        self.low, self.high, self.rows_left = spec.low, spec.high, spec.limit
        if spec.reverse and not spec.high:
            self.high = BEYOND_ALL_KEYS
        if self.rows_left == 0 or (self.high and self.low >= self.high):
            self.finished = True

    @property
    def reverse(self) -> bool:
        """True if it moves down from ``high``."""
        return self.spec.reverse

    def command(self, low: bytes, high: bytes, limit: int) -> Any:
        """The command that reads up to ``limit`` rows of [low, high), which is within one region."""
        return Scan(self.cf, low, high, limit, self.reverse, self.spec.projection.keys_only, self.page_bytes)


def next_page(core: Core, cursor: Cursor, deadline: Deadline) -> Plan[list[Row]]:
    """Fetch the next rows in the scan's order and advance the cursor.

    Result: [] at the end. Errors: ClientError; the cursor has then not moved, so the caller can try again.
    """
    while not cursor.finished:
        asked = PageRequest(cursor)
        try:
            rows: list[Row] = yield from asked.fetch(core, deadline)
        except AnswerTooLarge:
            cursor.page_rows = max(1, asked.limit // SHRINKAGE)
            continue
        except ClientError as error:
            raise deadline.explain(error) from error.__cause__
        size_bytes = asked.measure(core, rows)
        advance(cursor, asked, rows)
        if not cursor.finished:
            deadline.note_progress()
        if rows:
            resize(core, cursor, size_bytes // len(rows))
            return rows
    return []


class PageRequest:
    """Builds the request for one page, and remembers the region that it was last built for."""

    __slots__ = ("_cursor", "_took_ms", "limit", "region")

    def __init__(self, cursor: Cursor) -> None:
        self._cursor = cursor
        self.limit = cursor.page_rows if cursor.rows_left is None else min(cursor.page_rows, cursor.rows_left)
        self.region: Region | None = None

    def fetch(self, core: Core, deadline: Deadline, is_repeated: bool = False) -> Plan[Any]:
        """Result: the store's response. Errors: those of call_with_retry.

        ``is_repeated``: a lock has kept the scan at this page, so its arrival is no progress.
        """
        cursor, began_ms = self._cursor, core.now_ms()
        cursor.page_bytes = min(core.options.page_bytes, core.read_window.size_bytes)
        at = cursor.high if cursor.reverse else cursor.low
        try:
            response = yield from core.call_with_retry(
                at, self.make, deadline.ms, below=cursor.reverse, extended=deadline.follows_progress
            )
        except ClientError:
            core.read_window.note_failure()
            raise
        self._took_ms = core.now_ms() - began_ms
        if self._took_ms > TRANSFER_MS and not is_repeated:
            deadline.note_progress()  # also the last page: a commit that checks the range needs time after it
        return response

    def measure(self, core: Core, rows: list[Row]) -> int:
        """The size of the response's rows. If that makes the page full, their number becomes its ``limit``."""
        size_bytes = size_of_rows(rows)
        core.read_window.note(size_bytes, max(self._took_ms - self._cursor.round_trip_ms, self._took_ms // GROWTH))
        self._cursor.round_trip_ms = self._took_ms if size_bytes < BYTES_MIN // 2 else 0
        if size_bytes >= self._cursor.page_bytes:
            self.limit = len(rows)
        return size_bytes

    def make(self, region: Region) -> Any:
        """The command for the region as it is now."""
        self.region = region
        cursor = self._cursor
        low = max(cursor.low, region.start_key)
        high = cursor.high
        if region.end_key and (not high or region.end_key < high):
            high = region.end_key
        return cursor.command(low, high, self.limit)


def advance(cursor: Cursor, asked: PageRequest, rows: list[Row], rest: bytes | None = None) -> None:
    """Move the cursor behind the rows that a request has returned.

    With fewer than asked for, the region has no more, unless the store has stopped at the bound ``rest``.
    """
    region = asked.region
    assert region is not None
    if cursor.rows_left is not None:
        cursor.rows_left -= len(rows)
    if len(rows) >= asked.limit:
        rest = rows[-1][0] if cursor.reverse else rows[-1][0] + b"\x00"
    if rest is not None:
        if cursor.reverse:
            cursor.high = rest
        else:
            cursor.low = rest
    elif cursor.reverse:
        cursor.high = region.start_key
        cursor.finished = not region.start_key
    else:
        cursor.low = region.end_key
        cursor.finished = not region.end_key
    if cursor.rows_left == 0 or (cursor.high and cursor.low >= cursor.high):
        cursor.finished = True


def resize(core: Core, cursor: Cursor, row_bytes: int, wanted: int = 0) -> None:
    """Let the next page grow, as far as rows of this size fit into it: TiKV counts only rows.

    ``wanted``: the rows up to the scan's limit. If two pages would hold them, the next one has exactly these.
    """
    grown = cursor.page_rows * GROWTH
    options = core.options
    fitting = math.ceil(min(options.page_bytes, core.read_window.size_bytes) / max(row_bytes, 1))
    if core.now_ms() < core.small_pages_until_ms:
        fitting = min(fitting, cursor.page_rows)
    cursor.page_rows = min(wanted if 0 < wanted <= grown * GROWTH else grown, options.page_rows_max, fitting)
