"""Lets the conditional writes that queue for one key share a log entry (ADR 87).

Each is decided on the rows that those before it will leave. That is safe because an entry is applied as a whole or not
at all. A command that would write nothing keeps waiting for its latch, since its response would not wait for the entry.
"""

from __future__ import annotations

from collections.abc import Iterator

from flaredb.store.txn.latches import Pending
from flaredb.store.txn.read_times import ReadTimes
from flaredb.txn.commands import ConditionalWrite
from flaredb.txn.decide import decide
from flaredb.txn.decision import Decision
from flaredb.txn.span_view import with_spans
from flaredb.txn.view import Overlay, View

SUCCESSORS_MAX = 63


def decide_successors(queue: list[Pending], rows: View, times: ReadTimes) -> Iterator[tuple[Pending, Decision]]:
    """Decide the commands behind the first of a key's queue. Pre: that is a conditional write which commits."""
    first, after = queue[0], Overlay(rows)
    operations = first.operations
    for pending in queue[1 : SUCCESSORS_MAX + 1]:
        command = pending.command
        if type(command) is not ConditionalWrite or len(pending.keys) > 1 or command.terms.has_conditions:
            return
        after.apply(operations)
        pending.spans, pending.max_ts = first.spans, times.max_ts
        decision = decide(command, with_spans(after, pending.spans), times.max_ts, times.safe_point)
        if not decision.blocks_reads_from or decision.required_ts > times.issued_ts:
            return
        yield pending, decision
        operations = decision.operations
