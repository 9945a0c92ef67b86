"""Plans that read the ranges of a query with several prefixes together."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise

from flaredb.client.core.results import Row
from flaredb.client.core.scan_spec import check_scan
from flaredb.client.core.steps import Plan, Together
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.reads import index_lookups
from flaredb.client.core.txn.reads.cursors import TxnCursor
from flaredb.client.core.txn.state.read_cache import ReadCache
from flaredb.txn.index_lookup import ENTRIES_MAX, IndexLookup, Position, PrefixedRange

RANGES_AT_ONCE = 64

PAGE_ROWS_MIN = 3
PAGE_ROWS_UNLIMITED = 16
"""A scan without a limit aims at so many rows for each range."""


@dataclass(slots=True)
class _Part:
    prefix: bytes
    cursor: TxnCursor
    last: Position | None = None


class Merge:
    """A scan of several ranges, in the order of their rows' positions.

    Each range first gives a small share of the rows that are wanted. Only those that could have earlier rows than the
    last wanted one are asked again. A transaction depends on all rows that were taken from the ranges.
    One lookup for each region fetches these pages into the cache.
    """

    def __init__(
        self,
        operations: TxnOperations,
        ranges: Iterable[PrefixedRange],
        reverse: bool,
        keys_only: bool,
        limit: int | None,
    ) -> None:
        self._operations, self._reverse, self._left = operations, reverse, limit
        self._parts = [
            _Part(
                prefix,
                operations.cursor(
                    check_scan(low, high, None, operations.options, limit=limit, reverse=reverse, keys_only=keys_only)
                ),
            )
            for prefix, low, high in ranges
            if low < high
        ]
        self._fetched: list[tuple[Position, Row]] = []
        self._cache = operations.txn.cache or ReadCache()

    def lacks(self, count: int) -> bool:
        """True if ``fetch`` is needed before the next ``count`` rows can be taken."""
        return self._left != 0 and bool(self._undecided(min(count, self._left or count)))

    def fetch(self, count: int) -> Plan[None]:
        """Read until the next ``count`` rows are known."""
        self._operations.txn.check_open()
        horizon = max(count, min(self._left or PAGE_ROWS_UNLIMITED * len(self._parts), ENTRIES_MAX))
        while self.lacks(count):
            parts = self._undecided(horizon)
            if cached := list(filter(self._is_cached, parts)):  # these may decide the others
                parts = parts if self._operations.txn.protects_scans else cached  # locks are taken in key order
            elif len(parts) > 1:
                yield from self._prefetch(parts, min(horizon, ENTRIES_MAX))
            share = min(horizon, 2 * horizon // len(parts) + PAGE_ROWS_MIN)
            for part in parts:  # with a read-ahead, each range would fetch far more than its share
                snapshot = part.cursor.snapshot
                snapshot.page_rows, snapshot.ahead, snapshot.cache = share, None, self._cache
            yield from together(self._operations, list(map(self._fetch_page, parts)))
            self._fetched.sort(reverse=self._reverse)

    def take(self, count: int) -> list[Row]:
        """The next rows, which are fewer than ``count`` only at the end. Pre: not ``lacks(count)``."""
        if self._left is not None:
            count = min(count, self._left)
            self._left -= count
        rows, self._fetched = self._fetched[:count], self._fetched[count:]
        return [row for _, row in rows]

    def _undecided(self, count: int) -> list[_Part]:
        """The ranges whose next rows may belong among the first ``count`` of all."""
        edge = self._fetched[count - 1][0] if len(self._fetched) >= count else None
        return [
            part
            for part in self._parts
            if not part.cursor.finished
            and (edge is None or part.last is None or (part.last > edge if self._reverse else part.last < edge))
        ]

    def _is_cached(self, part: _Part) -> bool:
        """True if the range has a next page that needs no request."""
        snapshot = part.cursor.snapshot
        return snapshot.finished or self._cache.page_at(snapshot.position, snapshot.spec) is not None

    def _prefetch(self, parts: list[_Part], limit: int) -> Plan[None]:
        operations = self._operations
        ranges = [(part.prefix, part.cursor.snapshot.low, part.cursor.snapshot.high) for part in parts]
        do_ascend = all(before[2] <= after[1] for before, after in pairwise(ranges))
        if do_ascend and not operations.txn.protects_scans:  # which must lock a range before it reads
            view = yield from operations._view((deadline := operations._deadline()).ms)
            lookup = IndexLookup(ranges, limit, self._reverse, parts[0].cursor.spec.projection.keys_only)
            yield from index_lookups.prefetch(operations.core, view, self._cache, lookup, b"", deadline)

    def _fetch_page(self, part: _Part) -> Plan[None]:
        cursor, prefix = part.cursor, part.prefix
        if page := [((row[0][len(prefix) :], prefix), row) for row in (yield from self._operations.page(cursor))]:
            self._fetched += page
            part.last = page[-1][0]


def first_reads[T](operations: TxnOperations, plans: Sequence[Plan[T]]) -> Plan[list[T]]:
    """Like ``together``, for a snapshot that may lack its timestamp. Each read would fetch one."""
    yield from operations.open_snapshot()
    return (yield from together(operations, plans))


def together[T](operations: TxnOperations, plans: Sequence[Plan[T]]) -> Plan[list[T]]:
    """Run reads of one transaction in parallel. Errors: the first of theirs, after which no further one starts."""
    errors: list[Exception] = []

    def unless_failed(plan: Plan[T]) -> Plan[T | None]:
        try:
            return None if errors else (yield from plan)
        except Exception as error:
            errors.append(error)
            return None

    at_once = 1 if operations.txn.protects_scans else RANGES_AT_ONCE  # locks are taken in the order of their keys
    results: list[T] = (yield Together(list(map(unless_failed, plans)), at_once)) if plans else []
    if errors:
        raise errors[0]
    return results
