"""Plans that read the ranges of a query with several prefixes together."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from flaredb.client.core.results import Row
from flaredb.client.core.steps import Plan, T, Together
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.reads import TxnCursor
from flaredb.client.tables.bounds import Position, Range

RANGES_AT_ONCE = 64
HORIZON_MAX = 4_096
"""A round of requests aims at no more rows than this."""

PAGE_ROWS_MIN, PAGE_ROWS_UNLIMITED = 3, 16
"""A range is asked for at least so many rows; the second number applies to a scan without a limit."""


@dataclass(slots=True)
class _Part:
    head: bytes
    cursor: TxnCursor
    last: Position | None = None


class Merge:
    """A scan of several ranges, in the order of their rows' positions.

    Each range first gives a small share of the rows that are wanted. Only those that could have earlier rows than the
    last wanted one are asked again. A transaction depends on all rows that were fetched.
    """

    def __init__(
        self, operations: TxnOperations, ranges: Iterable[Range], reverse: bool, keys_only: bool, limit: int | None
    ) -> None:
        self._operations, self._reverse, self._left = operations, reverse, limit
        self._parts = [
            _Part(head, operations.cursor(low, high, None, reverse, keys_only, limit))
            for head, low, high in ranges
            if low < high
        ]
        self._fetched: list[tuple[Position, Row]] = []

    def lacks(self, count: int) -> bool:
        """True if ``fetch`` is needed before the next ``count`` rows can be taken."""
        return self._left != 0 and bool(self._undecided(min(count, self._left or count)))

    def fetch(self, count: int) -> Plan[None]:
        """Read until the next ``count`` rows are known."""
        horizon = max(count, min(self._left or PAGE_ROWS_UNLIMITED * len(self._parts), HORIZON_MAX))
        while self.lacks(count):
            parts = self._undecided(horizon)
            share = min(horizon, 2 * horizon // len(parts) + PAGE_ROWS_MIN)
            yield from together(self._operations, [self._fetch_page(part, share) for part in parts])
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
            if not part.cursor.is_over
            and (edge is None or part.last is None or (part.last > edge if self._reverse else part.last < edge))
        ]

    def _fetch_page(self, part: _Part, rows: int) -> Plan[None]:
        cursor, head = part.cursor, part.head
        cursor.page_rows, cursor.ahead = rows, None  # each range would read far ahead on its own
        if page := [((row[0][len(head) :], head), row) for row in (yield from self._operations.page(cursor))]:
            self._fetched += page
            part.last = page[-1][0]


def together(operations: TxnOperations, plans: Sequence[Plan[T]]) -> Plan[list[T]]:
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
