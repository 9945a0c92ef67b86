"""Tells whether a transaction's reads still hold at a timestamp, without returning any row (docs/design/txn.md)."""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any

from flaredb.txn.answers import PairsAnswer
from flaredb.txn.clauses import RangeCheck, Verdict
from flaredb.txn.commands import CheckReads, KvBatchGet, KvScan

Read = Callable[[KvBatchGet | KvScan], Generator[int, None, Any]]

SLICES_MAX = 256
"""The ranges of one request take so many slices beyond the first of each. Only deleted rows can need more."""

LOCKS_MAX = 256
"""A response names so many of the locks that were in the way."""


def check_reads(command: CheckReads, read: Read) -> Generator[int, None, PairsAnswer]:
    """Give each condition its verdict, by the ordinary reads that the client would otherwise send."""
    values, ranges = command.checks.values, command.checks.ranges
    answer, verdicts = PairsAnswer([]), bytearray()
    found = yield from read(command.batch_get([each.key for each in values]))
    seen = dict(found.pairs)
    for each in values:
        if (value := seen.get(each.key)) is None or type(value) is bytes:
            verdicts.append(Verdict.HOLDS if each.holds(value, found.expiries.get(each.key, 0)) else Verdict.CHANGED)
        else:
            verdicts.append(Verdict.LOCKED)
            answer.pairs.append((each.key, value))
    slices_left = SLICES_MAX + len(ranges)
    for check in ranges:
        limit = check.rows + len(check.left_out) + 1
        slices = read(command.scan(check.low, check.high, limit, reverse=check.reverse, key_only=check.keys_only))
        try:
            while slices_left:
                yield next(slices)
                slices_left -= 1
        except StopIteration as end:
            verdicts.append(_judge_range(check, end.value, answer))
        if not slices_left or verdicts[-1] == Verdict.CHANGED:
            break
    del answer.pairs[LOCKS_MAX:]
    answer.verdicts = bytes(verdicts.ljust(len(values) + len(ranges), bytes([Verdict.UNDECIDED])))
    return answer


def _judge_range(check: RangeCheck, found: PairsAnswer, answer: PairsAnswer) -> Verdict:
    left_out = set(check.left_out)
    pairs: list[Any] = [pair for pair in found.pairs if pair[0] not in left_out]
    if locked := [pair for pair in pairs if type(pair[1]) is not bytes]:
        answer.pairs += locked
        return Verdict.LOCKED
    return Verdict.HOLDS if check.holds(pairs) else Verdict.CHANGED
