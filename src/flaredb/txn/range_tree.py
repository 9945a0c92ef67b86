"""A set of records that never changes: a B-tree in which a change copies only the paths to its leaves.

Each node knows the keys and the commit timestamps below it, so a search enters only the nodes that can have a result.
See docs/design/txn.md#ranges.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from heapq import heappop, heappush
from itertools import groupby
from operator import attrgetter, itemgetter
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from flaredb.txn.range_records import RangeRecord

CHILDREN_MAX = 12

SortKey = tuple[Any, ...]
"""Where a record is in a tree. Different records have different places."""

_place, _start, _end, _oldest, _newest = map(attrgetter, ("place", "start", "end", "oldest", "newest"))


def by_start(record: RangeRecord) -> SortKey:
    """The order in which records are listed."""
    return record.start, record.kind, record.start_ts, record.end, record.commit_ts


class _Node:
    """A leaf has a record, and height 0. ``place`` is that of the first leaf; the other fields cover all leaves."""

    __slots__ = ("children", "end", "height", "newest", "oldest", "place", "record", "start")

    children: list[_Node]
    record: RangeRecord
    height: int
    place: SortKey
    start: bytes
    end: bytes
    oldest: int
    newest: int


_Changes = list[tuple[SortKey, _Node | None]]
"""Leaves to put, or None to remove one, in the order of their places."""


def _leaf(record: RangeRecord, place: SortKey) -> _Node:
    node = _Node()
    node.record, node.height, node.place, node.start, node.end = record, 0, place, record.start, record.end
    node.oldest = node.newest = record.commit_ts
    return node


def _parents(nodes: list[_Node]) -> list[_Node]:
    """As few parents as can hold the nodes."""
    count, parents = -(-len(nodes) // CHILDREN_MAX), []
    for at in range(count):
        parent = _Node()
        some = parent.children = nodes[len(nodes) * at // count : len(nodes) * (at + 1) // count]
        parent.height, parent.place = some[0].height + 1, some[0].place
        parent.start, parent.end = min(map(_start, some)), max(map(_end, some))
        parent.oldest, parent.newest = min(map(_oldest, some)), max(map(_newest, some))
        parents.append(parent)
    return parents


def _changed(nodes: list[_Node], changes: _Changes) -> list[_Node]:
    """The nodes that replace some siblings."""
    if not nodes or not nodes[0].height:
        leaves = {leaf.place: leaf for leaf in nodes} | dict(changes)
        return sorted(filter(None, leaves.values()), key=_place)
    new = nodes[:]
    for at, some in groupby(reversed(changes), lambda change: bisect_right(nodes, change[0], 1, key=_place) - 1):
        new[at : at + 1] = _parents(_changed(nodes[at].children, list(some)[::-1]))
    return new


class RangeTree:
    """RangeRecords, which may overlap. Searches are fastest if ``order`` puts those with similar bounds side by
    side."""

    __slots__ = ("_order", "_roots")

    def __init__(self, order: Callable[[RangeRecord], SortKey] = by_start) -> None:
        self._order = order
        self._roots: list[_Node] = []

    def __iter__(self) -> Iterator[RangeRecord]:
        return iter(self.overlapping(b"", max(map(_end, self._roots))) if self._roots else ())

    def __bool__(self) -> bool:
        return bool(self._roots)

    def changed(self, removed: Sequence[RangeRecord], added: Sequence[RangeRecord]) -> RangeTree:
        """The set without some records, and then with others."""
        if not removed and not added:
            return self
        changes: dict[SortKey, _Node | None] = dict.fromkeys(map(self._order, removed))
        changes |= {(place := self._order(record)): _leaf(record, place) for record in added}
        roots = _changed(self._roots, sorted(changes.items(), key=itemgetter(0)))
        while len(roots) > CHILDREN_MAX:
            roots = _parents(roots)
        while len(roots) == 1 and roots[0].height:
            roots = roots[0].children
        new = RangeTree(self._order)
        new._roots = roots
        return new

    def changes_since(self, before: RangeTree) -> tuple[set[RangeRecord], set[RangeRecord]]:
        """The records that were removed from another set, and those that were added. Shared nodes are not entered."""
        old, new = set(before._roots), set(self._roots)
        while True:
            old, new = old - new, new - old
            height = max((node.height for node in old | new), default=0)
            if not height:
                had, has = ({leaf.record for leaf in leaves} for leaves in (old, new))
                return had - has, has - had
            old, new = (
                {each for node in nodes for each in (node.children if node.height == height else (node,))}
                for nodes in (old, new)
            )

    def find(self, start: bytes, end: bytes, after_ts: int = -1, reverse: bool = False) -> Iterator[RangeRecord]:
        """Those that have a part of [start, end), and have committed after a timestamp, in the order of the tree."""
        stack = [iter(self._roots[::-1] if reverse else self._roots)]
        while stack:
            for node in stack[-1]:
                if start < node.end and node.start < end and node.newest > after_ts:
                    if node.height:
                        stack.append(iter(node.children[::-1] if reverse else node.children))
                        break
                    yield node.record
            else:
                stack.pop()

    def overlapping(self, start: bytes, end: bytes) -> list[RangeRecord]:
        """Those that have a part of [start, end), in the order of their starts."""
        return sorted(self.find(start, end), key=by_start) if self._roots else []

    def covering(self, key: bytes) -> list[RangeRecord]:
        """Those that have an encoded key."""
        return self.overlapping(key, key + b"\x00") if self._roots else []

    def holding(self, keys: Sequence[bytes]) -> Iterable[RangeRecord]:
        """Those that have one of some ascending keys."""
        nodes = self._roots
        while True:
            nodes = [node for node in nodes if bisect_left(keys, node.start) < bisect_left(keys, node.end)]
            if not nodes or not nodes[0].height:
                return [leaf.record for leaf in nodes]
            nodes = [child for node in nodes for child in node.children]

    def oldest_first(self, start: bytes, end: bytes, after_ts: int = -1) -> Iterator[RangeRecord]:
        """What :meth:`find` finds, in the order of the commits."""
        return self._ranked(start, end, lambda node: node.oldest if node.newest > after_ts else None)

    def newest(self, start: bytes, end: bytes, ts: int) -> RangeRecord | None:
        """The last one that has a part of [start, end), and has committed at ``ts`` or earlier."""
        return next(self._ranked(start, end, lambda node: -node.newest if node.oldest <= ts else None), None)

    def _ranked(self, start: bytes, end: bytes, rank_of: Callable[[_Node], int | None]) -> Iterator[RangeRecord]:
        """Best-first search. No leaf may have a lower rank than a node above it; None leaves a node out."""
        heap: list[tuple[int, SortKey, _Node]] = []
        nodes = self._roots
        while True:
            for node in nodes:
                if start < node.end and node.start < end and (rank := rank_of(node)) is not None:
                    heappush(heap, (rank, node.place, node))
            while heap and not heap[0][2].height:
                yield heappop(heap)[2].record
            if not heap:
                return
            nodes = heappop(heap)[2].children
