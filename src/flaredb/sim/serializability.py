"""The check that transactions were strictly serializable: no cycle among their dependencies.

It trusts no timestamp. Every write appends its transaction's number to a key's value, so a value tells the order of its
writers, and a read tells between which two of them it happened.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise

from flaredb.sim.history import Outcome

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


def violations(transactions: Sequence[Observed], final: Mapping[bytes, Writers]) -> Iterator[str]:
    """Yield what contradicts strict serializability. ``final``: all rows after the last transaction."""
    committed = []
    for each in transactions:
        counts = {final.get(key, ()).count(each.number) for key in each.appends}
        allowed = {Outcome.DONE: [{1}], Outcome.REFUSED: [{0}]}.get(each.outcome, [{0}, {1}])
        if counts and counts not in allowed:
            found = {key: final.get(key, ()) for key in each.appends}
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
