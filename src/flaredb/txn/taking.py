"""Turns a conditional write that takes the first free entry of a range into an ordinary one (docs/design/txn.md).

The choice is only a guess: what it has read becomes the conditions of the write.
"""

from collections.abc import Collection
from dataclasses import replace

from flaredb.txn.clauses import CHECKED_ROWS_MAX, TAKEN_BYTES_MAX, Change, Clauses, ValueCondition, mark_of
from flaredb.txn.commands import ConditionalWrite, KvBatchGet, KvScan, Mutation, Op
from flaredb.txn.conditional import Declined, ShortReads
from flaredb.txn.view import View

LOCKED_MAX = 4
"""So many locked entries can be passed, besides those that are busy."""


def with_first_entry(command: ConditionalWrite, view: View, ts: int, busy: Collection[bytes]) -> ConditionalWrite:
    """The write of the first entry at ``ts`` that is neither locked nor ``busy`` with another command.

    If there is none, or if it cannot be taken, this is ``command`` itself, which its decision declines.
    """
    take, reads = command.clauses.take, ShortReads(view, ts)
    assert take is not None
    try:
        found = reads.answer(KvScan(take.start, take.end, min(len(busy) + LOCKED_MAX + 1, CHECKED_ROWS_MAX), ts)).pairs
        entry, listed = next((pair for pair in found if type(pair[1]) is bytes and pair[0] not in busy), (b"", b""))
        name = entry[take.name_at :]
        row = take.row_prefix + name
        inserts = [Mutation(Op.INSERT, prefix + name, value.replace(b"*", name, 1)) for prefix, value in take.inserts]
        keys = [row, *(each.key for each in inserts)]
        if not name or not all(take.low <= key < take.high and len(key) <= len(entry) for key in keys):
            return command
        rows, _ = reads.rows(KvBatchGet(keys, ts))
    except Declined:
        return command
    if list(rows) != [row] or len(rows[row]) > TAKEN_BYTES_MAX:
        return command
    assert type(listed) is bytes
    values = [ValueCondition(entry, mark_of(listed)), ValueCondition(row, rows[row])]
    mutations = [*command.mutations, Mutation(Op.DELETE, entry), *inserts]
    return replace(command, mutations=mutations, clauses=Clauses({1: Change()}, values=values, take=take))
