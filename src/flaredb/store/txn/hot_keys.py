"""Lets the conditional writes that queue for one key share a log entry (docs/design/txn.md#one-request).

Each is decided on the rows that those before it will leave. That is safe because an entry is applied as a whole or not
at all. A command that would write nothing keeps waiting for its latch, since its response would not wait for the entry.
"""

from collections.abc import Iterator
from itertools import takewhile
from typing import Any

from flaredb.engine.base import BadBlock
from flaredb.store.txn.latches import Pending
from flaredb.store.txn.read_times import ReadTimes
from flaredb.store.txn.value_budget import MeteredView, NoRoom, ValueBudget
from flaredb.txn.commands import MAX_TS, ConditionalWrite
from flaredb.txn.decide import decide
from flaredb.txn.decision import Decision
from flaredb.txn.range_view import with_ranges
from flaredb.txn.rows import decode_version, encode_key, version_key
from flaredb.txn.versions import latest_version
from flaredb.txn.view import Overlay, View

SUCCESSORS_MAX = 63
"""Writes that join the first write of their key in its log entry. The others wait for the next entry."""


def decide_successors(
    queue: list[Pending], rows: View, times: ReadTimes, budget: ValueBudget
) -> Iterator[tuple[Pending, Decision]]:
    """Decide the commands behind the first of a key's queue. Pre: that is a conditional write which commits."""
    first, after = queue[0], _WithoutHistory(rows)
    operations, successors = first.operations, list(takewhile(_can_follow, queue[1 : SUCCESSORS_MAX + 1]))
    if not successors:
        return
    try:
        committed = _writers_since(rows, encode_key(first.keys[0]), min(each.command.after_ts for each in successors))
    except BadBlock:  # each is decided alone then
        return
    committed.add(first.command.start_ts)
    for pending in successors:
        command = pending.command
        if command.start_ts in committed:
            return
        committed.add(command.start_ts)
        after.apply(operations)
        pending.range_records, pending.max_ts = first.range_records, times.max_ts
        view = with_ranges(MeteredView(after, budget, pending), pending.range_records)
        try:
            decision = decide(command, view, times.max_ts, times.safe_point)
        except NoRoom, BadBlock:
            return
        if not decision.blocks_reads_from or decision.required_ts > times.issued_ts:
            return
        yield pending, decision
        operations = decision.operations


def _can_follow(pending: Pending) -> bool:
    command = pending.command
    return type(command) is ConditionalWrite and len(pending.keys) == 1 and not command.clauses.has_conditions


def _writers_since(rows: View, encoded: bytes, ts: int) -> set[int]:
    """The start_ts of at least all transactions that have committed the key after ``ts``."""
    older = rows.scan("txn-history", version_key(encoded, MAX_TS), version_key(encoded, ts))
    return {latest_version(rows, encoded).start_ts, *(decode_version(row).start_ts for _, row in older)}


class _WithoutHistory(Overlay):
    """For commands that are known to be no repetitions. Each would search all versions since its start for its own."""

    def scan(self, *_arguments: Any, **_named: Any) -> Iterator[tuple[bytes, bytes]]:
        return iter(())
