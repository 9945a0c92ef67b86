"""Fetches the next pages of many short scans into their cache, with one request for each region.

The scans then read as always. So a range that has a lock, spans regions or is on an older store only takes a request of
its own.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import Any

from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.errors import RequestRefusedError
from flaredb.client.core.retry import AnswerTooLarge, Moved
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.reads.cursors import TxnCursor
from flaredb.client.core.txn.reads.read_cache import CachedPage
from flaredb.client.core.txn.regions import TxnCore, ask_region
from flaredb.model.pages import has_only_values
from flaredb.txn.commands import PART_ROWS_MAX, PARTS_MAX, ScanParts


def neighbours(core: TxnCore, cursors: Sequence[TxnCursor]) -> list[list[TxnCursor]]:
    """The cursors in groups that one request can serve. Pre: they ascend, and differ only in their ranges."""
    groups: list[list[TxnCursor]] = []
    last, now_ms = None, core.now_ms()
    for cursor in cursors:
        route = core.cache.find(cursor.low, now_ms)
        if route is not None and (b"" < route.end_key < cursor.high or not _can_join(cursor)):
            route = None
        if route is None or route is not last or len(groups[-1]) == PARTS_MAX:
            groups.append([])
        groups[-1].append(cursor)
        last = route
    return groups


def _can_join(cursor: TxnCursor) -> bool:
    """True if the cursor's next page is short, and has to be fetched."""
    if cursor.cache is None or cursor.finished or cursor.page_rows > PART_ROWS_MAX:
        return False
    return cursor.cache.page_at(cursor.high if cursor.reverse else cursor.low, cursor.spec) is None


def prefetch_pages(core: TxnCore, cursors: Sequence[TxnCursor], deadline: Deadline) -> Plan[None]:
    """Pre: they are a group of ``neighbours``, and have their view. Errors: ClientError."""
    first, parts = cursors[0], tuple((cursor.low, cursor.high) for cursor in cursors)
    first.page_bytes = min(core.options.page_bytes, core.read_window.size_bytes)
    scan = first.command(first.low, parts[-1][1], first.page_rows)
    command = ScanParts(
        scan.start_key,
        scan.end_key,
        scan.version,
        scan.resolved_locks,
        scan.committed_locks,
        parts=parts,
        limit=scan.limit,
        reverse=scan.reverse,
        key_only=scan.key_only,
        page_bytes=scan.page_bytes,
    )
    try:
        answer = yield from ask_region(
            core, [(first.low,), (parts[-1][0],)], lambda: command, deadline.ms, extended=deadline.follows_progress
        )
    except (AnswerTooLarge, Moved, RequestRefusedError):  # the client's rights may have gaps between the parts
        return
    pairs, expiries = iter(answer.pairs), answer.expiries
    for cursor, (low, high), count in zip(cursors, parts, answer.part_rows, strict=False):
        rows: list[Any] = list(islice(pairs, count))
        if cursor.cache is not None and has_only_values(rows):
            if count == command.limit:
                low, high = (rows[-1][0], high) if cursor.reverse else (low, rows[-1][0] + b"\x00")
            own = {key: expiries[key] for key, _ in rows if key in expiries} if expiries else {}
            cursor.cache.add_page(
                CachedPage(low, high, rows[:: -1 if cursor.reverse else 1], own, cursor.spec.projection)
            )
