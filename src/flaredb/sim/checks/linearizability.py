"""Linearizability checker for the history of one key. Keys are independent, so each is checked alone.

A history is linearizable if a single register could have given the same answers, where every operation takes effect at
one moment between its call and its return. ``check_key`` chooses the algorithm:

- only puts and gets, every value written once: zones, O(n log n) (Gibbons and Korach, Testing Shared Memories, 1997);
- with deletes or compare-and-swap: a search with memory (Wing and Gong 1993; Lowe, Testing for Linearizability, 2017).

The outcome of a write is unknown if its answer was lost. ``tighten`` removes most of these cases: a value that was
never read need not have been written, and one that was read was written before the first read of it returned.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum
from itertools import pairwise
from operator import attrgetter

Value = bytes | None
"""None: the key is absent."""

STATES_MAX = 2_000_000
"""Most states that a search visits before it gives up."""

NEVER = 1 << 62
"""Later than every moment of a history; the return of operations with an unknown outcome."""


class Kind(IntEnum):
    """Kind of an operation on the register."""

    READ = 0
    """Returned ``value``. A failed compare-and-swap is a read of the value that it found."""

    WRITE = 1
    """Set ``value``; None deletes."""

    SWAP = 2
    """Found ``expected`` and set ``value``. If its outcome is unknown, it may also have found another value."""


@dataclass(frozen=True, slots=True)
class Operation:
    """One operation on one key. Moments are integers. An operation invoked at 5 overlaps one that returned at 5."""

    kind: Kind
    invoked: int
    returned: int | None
    """None if the outcome is unknown: it may have taken effect at any moment after ``invoked``, or never."""

    value: Value
    expected: Value = None
    client: str = ""
    """Name of the client, for messages."""


def check_key(history: Sequence[Operation], initial: Value = None) -> str | None:
    """Check the history of one key. Returns None if it is linearizable, else a sentence that says what is wrong.

    Pre: no two writes or swaps set the same value, except deletes.
    """
    known = tighten(history)
    if all(op.kind is Kind.READ or (op.kind is Kind.WRITE and op.value is not None) for op in known):
        return check_zones(known, initial)
    return check_search(known, initial, STATES_MAX)


def tighten(history: Iterable[Operation]) -> list[Operation]:
    """An equivalent history with fewer unknown outcomes.

    Unknown reads are dropped, and so are unknown writes and swaps whose value was never read. If it was read, the write
    gets the return of the first operation that returned the value. Unknown deletes stay. Pre: as check_key.
    """
    first_seen: dict[Value, int] = {}
    for op in history:
        if op.kind is not Kind.WRITE and op.returned is not None:
            seen = op.value if op.kind is Kind.READ else op.expected
            first_seen[seen] = min(first_seen.get(seen, NEVER), op.returned)
    # If the value of an unknown swap was read, the swap happened, and so its expected value was there before.
    unknown_swaps = [op for op in history if op.kind is Kind.SWAP and op.returned is None and op.value is not None]
    for _ in unknown_swaps:
        changed = False
        for op in unknown_swaps:
            if first_seen.get(op.value, NEVER) < first_seen.get(op.expected, NEVER):
                first_seen[op.expected] = first_seen[op.value]
                changed = True
        if not changed:
            break
    kept = []
    for op in history:
        if op.returned is not None or (op.kind is not Kind.READ and op.value is None and None in first_seen):
            kept.append(op)
        elif op.kind is not Kind.READ and op.value is not None and op.value in first_seen:
            kept.append(replace(op, returned=max(first_seen[op.value], op.invoked)))
    return kept


# ---------------------------------------------------------------- zones


@dataclass(slots=True)
class _Cluster:
    """A write and the reads of its value. Its zone lies between the first return and the last invocation."""

    value: Value
    written_from: int
    first_returned: int
    last_invoked: int


def check_zones(operations: list[Operation], initial: Value = None) -> str | None:
    """As check_key, for tightened histories with only reads and writes.

    The register must hold a value from the first return to the last invocation of the value's operations (its forward
    zone). So two forward zones must not overlap, and no value may exist only within another one's forward zone.
    """
    clusters: dict[Value, _Cluster] = {initial: _Cluster(initial, -NEVER, -NEVER, -NEVER)}
    for op in operations:
        if op.kind is Kind.WRITE:
            assert op.value not in clusters, f"{op.value!r} is set twice: zones need values that are set once"
            clusters[op.value] = _Cluster(op.value, op.invoked, _end(op), op.invoked)
    for op in operations:
        if op.kind is Kind.READ:
            cluster = clusters.get(op.value)
            if cluster is None:
                return f"{_show(op)}, which nobody wrote"
            if _end(op) < cluster.written_from:
                return f"{_show(op)} before it was asked to be written, at {cluster.written_from}"
            cluster.first_returned = min(cluster.first_returned, _end(op))
            cluster.last_invoked = max(cluster.last_invoked, op.invoked)
    return _compare_zones(list(clusters.values()))


def _compare_zones(clusters: list[_Cluster]) -> str | None:
    forward = sorted((c for c in clusters if c.first_returned < c.last_invoked), key=attrgetter("first_returned"))
    for left, right in pairwise(forward):
        if right.first_returned < left.last_invoked:
            return (
                f"{left.value!r} was still seen by an operation begun at {left.last_invoked}, but {right.value!r} was "
                f"there by {right.first_returned} already, and was also seen later, at {right.last_invoked}"
            )
    starts = [cluster.first_returned for cluster in forward]
    for cluster in clusters:
        if cluster.first_returned >= cluster.last_invoked:
            at = bisect_left(starts, cluster.last_invoked) - 1
            if at >= 0 and cluster.first_returned < forward[at].last_invoked:
                return (
                    f"{cluster.value!r} was there between {cluster.last_invoked} and {cluster.first_returned}, while "
                    f"{forward[at].value!r} was seen from {forward[at].first_returned} to {forward[at].last_invoked}"
                )
    return None


# ---------------------------------------------------------------- search


class _Node:
    """The call or the return of an operation in a linked list, ordered by time. The search removes and reinserts it."""

    __slots__ = ("bit", "is_call", "needs", "next", "op", "previous", "twin")

    def __init__(self, op: Operation | None, bit: int, is_call: bool) -> None:
        self.op = op
        self.bit = bit
        self.is_call = is_call
        self.needs = 0
        """Bit of an operation that must come before this one."""
        self.twin: _Node | None = None
        """The return of this call."""
        self.previous: _Node | None = None
        self.next: _Node | None = None


def check_search(known: list[Operation], initial: Value = None, states_max: int = STATES_MAX) -> str | None:
    """As check_key, for every tightened history. Errors: SearchTooLarge beyond ``states_max`` states.

    Two rules shorten the search. If a read can come next, no alternative needs to be tried, because reads change
    nothing. And a value is not replaced while an operation still has to find it, because it is never set again.
    """
    operations = sorted(known, key=attrgetter("invoked"))
    head = _linked(operations)
    to_find: Counter[Value] = Counter(map(_found, operations))
    waiting = sum(op.returned is not None for op in operations)
    state, done = initial, 0
    seen: set[_Seen] = set()
    stack: list[tuple[_Node, Value]] = []
    furthest, stuck_at = 0, None
    node = head.next
    while waiting:
        if node is not None and node.is_call:
            if not _can_come_next(node, state, done, to_find):
                node = node.next
                continue
            op = node.op
            assert op is not None
            after, done_after = op.value, done | node.bit
            key = _seen_key(done_after, after)
            if key in seen:
                node = node.next
                continue
            stack.append((node, state))
            to_find[_found(op)] -= 1
            state, done = after, done_after
            seen.add(key)
            if len(seen) > states_max:
                raise SearchTooLarge(f"more than {states_max} states in a history of {len(operations)} operations")
            waiting -= node.twin is not None
            _lift(node)
            node = head.next
            continue
        if len(stack) >= furthest:
            furthest, stuck_at = len(stack), node
        if not stack:
            assert stuck_at is not None
            assert stuck_at.op is not None
            return f"{_show(stuck_at.op)}, and no order of the operations around it explains that"
        undone, state = stack.pop()
        assert undone.op is not None
        to_find[_found(undone.op)] += 1
        done &= ~undone.bit
        waiting += undone.twin is not None
        _put_back(undone)
        node = None if undone.op.kind is Kind.READ else undone.next
    return None


class SearchTooLarge(Exception):
    """The search gave up, because too many operations on this key ran at the same time."""


_Seen = tuple[int, int, Value]


def _seen_key(done: int, state: Value) -> _Seen:
    """Compact key of a search state: number of leading operations that are done, bits of the rest, and the value."""
    gapless = (~done & (done + 1)).bit_length() - 1
    return gapless, done >> gapless, state


def _found(op: Operation) -> Value:
    """The value that the operation found; None if the key was absent, or if that is not known."""
    if op.returned is None or op.kind is Kind.WRITE:
        return None
    return op.value if op.kind is Kind.READ else op.expected


def _can_come_next(node: _Node, state: Value, done: int, to_find: Counter[Value]) -> bool:
    op = node.op
    assert op is not None
    if op.kind is Kind.READ:
        return op.value == state
    if op.kind is Kind.SWAP and op.expected != state:
        return False
    if state is not None and to_find[state] > (_found(op) == state):
        return False
    return op.kind is Kind.SWAP or op.returned is not None or (op.value != state and node.needs & done == node.needs)


def _linked(operations: list[Operation]) -> _Node:
    """A linked list of calls and returns, ordered by time; calls come first at the same moment.

    Unknown deletes are interchangeable. Each requires the one before it, so that only one of their orders is tried.
    """
    last_delete = 0
    events: list[tuple[int, int, int, _Node]] = []
    for number, op in enumerate(operations):
        call = _Node(op, 1 << number, True)
        events.append((op.invoked, 0, number, call))
        if op.returned is not None:
            call.twin = _Node(op, 0, False)
            events.append((op.returned, 1, number, call.twin))
        elif op.kind is Kind.WRITE:
            call.needs, last_delete = last_delete, call.bit
    events.sort(key=lambda event: event[:3])
    head = last = _Node(None, 0, False)
    for *_, node in events:
        last.next, node.previous = node, last
        last = node
    return head


def _lift(node: _Node) -> None:
    for item in (node, node.twin):
        if item is not None:
            assert item.previous is not None
            item.previous.next = item.next
            if item.next is not None:
                item.next.previous = item.previous


def _put_back(node: _Node) -> None:
    for item in (node.twin, node):
        if item is not None:
            assert item.previous is not None
            item.previous.next = item
            if item.next is not None:
                item.next.previous = item


def _end(op: Operation) -> int:
    return NEVER if op.returned is None else op.returned


def _show(op: Operation) -> str:
    who = f"{op.client}: " if op.client else ""
    period = f"from {op.invoked} to {'?' if op.returned is None else op.returned}"
    if op.kind is Kind.READ:
        return f"{who}a read {period} saw {op.value!r}"
    if op.kind is Kind.WRITE:
        return f"{who}a write {period} set {op.value!r}"
    return f"{who}a swap {period} found {op.expected!r} and set {op.value!r}"
