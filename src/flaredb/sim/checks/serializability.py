"""The check that transactions were strictly serializable: no cycle among their dependencies.

It trusts no timestamp. Every write appends its transaction's number to a key's value, so a value tells the order of its
writers, and a read tells between which two of them it happened. Adds to a counter have no order: a read of it comes
after those that it has seen, and before the others.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise

from flaredb.sim.checks.history import Outcome

Writers = tuple[int, ...]
"""A value: the numbers of the transactions that have appended to it. (): the key has none."""


@dataclass(slots=True)
class Observed:
    """One transaction as its client saw it. It read before it wrote."""

    number: int
    invoked: int
    returned: int = 0
    outcome: Outcome = Outcome.OPEN
    reads: list[tuple[bytes, Writers]] = field(default_factory=list)
    scans: list[tuple[bytes, bytes, dict[bytes, Writers]]] = field(default_factory=list)
    """A range, and all rows in it."""

    appends: list[bytes] = field(default_factory=list)
    adds: list[bytes] = field(default_factory=list)
    sums: list[tuple[bytes, Writers]] = field(default_factory=list)
    """Counters that it has read, and the other transactions whose adds they had."""

    id: int = 0
    """One that it has taken, or 0."""


def violations(
    transactions: Sequence[Observed], final: Mapping[bytes, Writers], counters: Mapping[bytes, Writers] | None = None
) -> Iterator[str]:
    """Yield what contradicts strict serializability. ``final``, ``counters``: all rows after the last transaction."""
    committed, counters = [], counters or {}
    yield from _wrong_ids(transactions)
    for each in transactions:
        found = {key: final.get(key, ()) for key in each.appends} | {key: counters.get(key, ()) for key in each.adds}
        counts = {writers.count(each.number) for writers in found.values()}
        allowed = {Outcome.DONE: [{1}], Outcome.REFUSED: [{0}]}.get(each.outcome, [{0}, {1}])
        if counts and counts not in allowed:
            yield f"T{each.number} was reported as {each.outcome.value}, and its keys are {found}"
        if each.outcome is Outcome.DONE or counts == {1}:
            committed.append(each)
    before: dict[str, dict[str, str]] = defaultdict(dict)
    """Node -> the nodes that must come before it, and why."""
    for key, writers in final.items():
        for first, second in pairwise(writers):
            before[f"T{second}"][f"T{first}"] = f"wrote {key!r} before"
    keys = sorted(final)
    for each in committed:
        for key, seen in _all_reads(each, keys):
            writers = final.get(key, ())
            if writers[: len(seen)] != seen:
                yield f"T{each.number} read {seen} of {key!r}, which never was: it is {writers}"
                continue
            if seen:
                before[f"T{each.number}"][f"T{seen[-1]}"] = f"wrote {key!r}, read by"
            if len(writers) > len(seen) and writers[len(seen)] != each.number:
                before[f"T{writers[len(seen)]}"][f"T{each.number}"] = f"read {key!r} without the write of"
        yield from _order_among_adds(each, counters, before)
    _add_real_time(committed, before)
    try:
        TopologicalSorter(before).prepare()
    except CycleError as error:
        steps = [f"{a} {before[b][a]}" for a, b in pairwise(error.args[1]) if a.startswith("T")]
        yield f"transactions are not serializable: {' '.join(steps)} the first"


def _all_reads(transaction: Observed, keys: list[bytes]) -> Iterator[tuple[bytes, Writers]]:
    """Its reads. A scan has also read that the other keys of its range had no value yet."""
    yield from transaction.reads
    for low, high, rows in transaction.scans:
        for key in sorted({*rows, *keys[bisect_left(keys, low) : bisect_left(keys, high)]}):
            yield key, rows.get(key, ())


def _order_among_adds(
    reader: Observed, counters: Mapping[bytes, Writers], before: dict[str, dict[str, str]]
) -> Iterator[str]:
    for key, seen in reader.sums:
        adders = counters.get(key, ())
        if reader.number in seen or any(seen.count(number) > adders.count(number) for number in seen):
            yield f"T{reader.number} read the adds {seen} of {key!r}, which never were: they are {adders}"
        for number in adders:
            if number in seen:
                before[f"T{reader.number}"][f"T{number}"] = f"added to {key!r}, read by"
            elif number != reader.number:
                before[f"T{number}"][f"T{reader.number}"] = f"read {key!r} without the add of"


def _wrong_ids(transactions: Sequence[Observed]) -> Iterator[str]:
    """Ids must differ, and be above those of all transactions that had ended."""
    newest: Observed | None = None
    """Of those with lower ids, the one that began last."""
    ordered = sorted((each for each in transactions if each.id), key=lambda each: each.id)
    for lower, higher in pairwise(ordered):
        newest = lower if newest is None or lower.invoked > newest.invoked else newest
        if lower.id == higher.id:
            yield f"T{lower.number} and T{higher.number} got the same id"
        elif 0 < higher.returned < newest.invoked:
            yield f"T{newest.number} got a lower id than T{higher.number}, which had ended"


def _add_real_time(committed: list[Observed], before: dict[str, dict[str, str]]) -> None:
    """Order each transaction behind all that had returned when it began, through a chain of their moments."""
    ended = sorted((each.returned, each.number) for each in committed if each.outcome is Outcome.DONE)
    for at, (_, number) in enumerate(ended):
        before[f"end {at}"][f"T{number}"] = "ended before the start of"
        if at:
            before[f"end {at}"][f"end {at - 1}"] = ""
    for each in committed:
        at = bisect_left(ended, (each.invoked,))
        if at:
            before[f"T{each.number}"][f"end {at - 1}"] = ""
