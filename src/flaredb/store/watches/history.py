"""The history of a region: what each log entry changed, recorded on every replica while the region is watched.

A log entry says what was asked for; whether a compare-and-swap succeeded, or which keys a range held, is known only
when it is applied. So changes are recorded then, in the batch that applies the entry, under the region's version and
the entry's index (model/watch.py). The log itself starts and ends the recording (watches/record.py), so all replicas
have the same history, and a new leader can go on where the last one stopped. A split copies the history to the new
regions, a snapshot contains it.

A region that is not watched has no History, and its writes cost nothing more.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Protocol

from flaredb.engine.base import CF_DEFAULT, CF_RAFT, Engine, WriteBatch
from flaredb.model.ids import RegionId
from flaredb.model.keys import changes_key, decode_changes_key, history_range, history_state_key
from flaredb.model.limits import MIB
from flaredb.model.region import Region
from flaredb.model.watch import NOT_RECORDED, WAS_DELETED, WAS_EXPIRED, WAS_PUT, Entry, Item, Position
from flaredb.wire.history import (
    HistoryState,
    decode_items,
    encode_items,
)
from flaredb.wire.records import dump_record, load_record

PARTS = 8
"""The history is dropped in parts of about this fraction of its limits."""

RANGE_KEYS_MAX = 10_000
"""If a range deletion finds more keys, they are not recorded one by one. Takes about 10 ms."""

RECORD_BYTES_MAX = 15 * MIB
"""Longest record of one log entry. Changes that do not fit are not recorded: they replace many large values."""

ITEM_BYTES = 16
"""What an item takes besides its key and values, about."""

Changed = Mapping[RegionId, Sequence[Entry]]


class History:
    """Since when changes are recorded, and how much they take. The changes themselves are in the engine.

    Invariant: every change at a position in [since, end) is in the engine; there is none at ``end`` or later.
    """

    __slots__ = (
        "asked_ms",
        "end",
        "is_ending",
        "old_since",
        "part_began_ms",
        "parts",
        "since",
        "size_bytes",
        "unparted_bytes",
    )

    def __init__(
        self, since: Position, old_since: Position | None, end: Position, size_bytes: int, now_ms: int
    ) -> None:
        self.since = since
        self.old_since = old_since
        self.end = end
        """Behind the last recorded change."""
        self.size_bytes = size_bytes
        self.parts: deque[tuple[Position, int, int]] = deque()
        """(end, bytes, when it was complete) of the older parts."""
        self.unparted_bytes = size_bytes
        """Size of the changes behind the last of ``parts``."""
        self.part_began_ms = now_ms
        self.asked_ms = now_ms
        """When a watch last read from this replica, or when the replica began to lead."""
        self.is_ending = False
        """True once this leader has proposed to end the recording."""

    def has(self, after: Position, with_old: bool) -> bool:
        """True if no change from this position on is missing."""
        since = self.old_since if with_old else self.since
        return since is not None and after >= since

    def add(self, end: Position, size_bytes: int, part_bytes: int, now_ms: int) -> None:
        """Count the changes of an entry that is being recorded."""
        if not self.unparted_bytes:
            self.part_began_ms = now_ms
        self.end = end
        self.size_bytes += size_bytes
        self.unparted_bytes += size_bytes
        if self.unparted_bytes >= part_bytes:
            self.close_part(now_ms)

    def close_part(self, now_ms: int) -> None:
        """Let the next change begin a new part."""
        if self.unparted_bytes:
            self.parts.append((self.end, self.unparted_bytes, now_ms))
            self.unparted_bytes = 0

    def take_outdated(self, size_bytes_max: int, before_ms: int) -> Position | None:
        """Drop the parts that were complete at ``before_ms``, and those beyond the size. Returns the new ``since``.

        At least ``size_bytes_max`` stay, so the history may take an eighth more.
        """
        parts, since = self.parts, None
        while parts and (parts[0][2] <= before_ms or self.size_bytes - parts[0][1] >= size_bytes_max):
            since, size_bytes, _ = parts.popleft()
            self.size_bytes -= size_bytes
        if since is None:
            return None
        self.since = since
        if self.old_since is not None:
            self.old_since = max(self.old_since, since)
        return since

    def stage_state(self, region_id: RegionId, batch: WriteBatch) -> None:
        """Stage the record on disk."""
        state = HistoryState(self.since, self.old_since)
        batch.put(CF_RAFT, history_state_key(region_id), dump_record(state))


def load_history(engine: Engine, region_id: RegionId, now_ms: int) -> History | None:
    """The history on disk; None if the region is not watched. Errors: StateCorrupted."""
    data = engine.get(CF_RAFT, history_state_key(region_id))
    if data is None:
        return None
    state = load_record(data, HistoryState)
    start, stop = changes_key(region_id, 0, 0), history_range(region_id)[1]
    end = state.since
    for key, _ in engine.scan(CF_RAFT, start, stop, reverse=True, limit=1, keys_only=True):
        version, index = decode_changes_key(key)
        end = (version, index + 1, 0)
    size_bytes = engine.approximate_size_bytes(CF_RAFT, start, stop)
    return History(state.since, state.old_since, end, size_bytes, now_ms)


def drop_outdated(
    history: History, region_id: RegionId, size_bytes_max: int, before_ms: int, batch: WriteBatch
) -> None:
    """Stage the deletion of changes that are too old or too many."""
    first = history.since
    since = history.take_outdated(size_bytes_max, before_ms)
    if since is not None:
        start, end = changes_key(region_id, *first[:2]), changes_key(region_id, *since[:2])
        batch.delete_range(CF_RAFT, start, end)
        history.stage_state(region_id, batch)


def read_entries(engine: Engine, region_id: RegionId, after: Position) -> Iterator[Entry]:
    """The recorded changes from a position on; of its own entry, those from its number on."""
    version, index, number = after
    start, end = changes_key(region_id, version, index), history_range(region_id)[1]
    for key, value in engine.scan(CF_RAFT, start, end):
        at = decode_changes_key(key)
        items = decode_items(value)
        if number and at == (version, index):
            items = [item for item in items if item[0] >= number]
        yield (*at, items)


def copy_history(
    history: History,
    parent_id: RegionId,
    created: Sequence[Region],
    engine: Engine,
    unwritten: Changed,
    batch: WriteBatch,
) -> None:
    """Stage the history of the new regions of a split: what their parent has recorded of their keys.

    ``created``: in key order, without a gap. ``unwritten``: the changes that are still in ``batch``.
    """
    if not created:
        return
    for region in created:
        history.stage_state(region.id, batch)
    ends = [region.end_key for region in created]
    for version, index, items in chain(read_entries(engine, parent_id, history.since), unwritten.get(parent_id, ())):
        if (version, index, 0) < history.since:
            continue
        shares: list[list[Item]] = [[] for _ in created]
        for item in items:
            _, kind, key, value, _ = item
            first = last = bisect_right(ends, key)
            if kind == NOT_RECORDED:
                last = bisect_left(ends, value) if value else len(created)
            for share in shares[first : last + 1]:
                share.append(item)
        for region, share in zip(created, shares, strict=True):
            if share:
                batch.put(CF_RAFT, changes_key(region.id, version, index), encode_items(share))


# ------------------------------------------------ recording


class RowsBefore(Protocol):
    """The rows as they are before an operation, with everything that the step has staged."""

    def get(self, cf: int, key: bytes) -> bytes | None:
        """The value of a key."""
        ...

    def keys_of(self, cf: int, start: bytes, end: bytes | None, count_max: int) -> list[bytes] | None:
        """The keys in [start, end) that have a value, in order; None if there are more than ``count_max``."""
        ...


class Recorder:
    """The batch of a step while one entry of a watched region is applied: notes what it changes in family default."""

    __slots__ = ("_batch", "_before", "_is_expired", "_with_old", "items", "items_bytes")

    def __init__(
        self, batch: WriteBatch, before: RowsBefore, is_expired: Callable[[bytes], bool] | None, with_old: bool
    ) -> None:
        """``is_expired``: whether the time of a key that has a value is over. None: no key of the region expires."""
        self._batch = batch
        self._before = before
        self._is_expired = is_expired
        self._with_old = with_old
        self.items: list[Item] = []
        self.items_bytes = 0

    def put(self, cf: str, key: bytes, value: bytes) -> None:
        """Set a key."""
        if cf == CF_DEFAULT:
            old = None
            if self._is_expired is not None and self._is_expired(key):
                self._note_removal(key)
            elif self._with_old:
                old = self._before.get(0, key)
            self._note(WAS_PUT, key, value, old)
        self._batch.put(cf, key, value)

    def delete(self, cf: str, key: bytes) -> None:
        """Delete a key. If it has no value, nothing changes and nothing is noted."""
        if cf == CF_DEFAULT:
            self._note_removal(key)
        self._batch.delete(cf, key)

    def delete_range(self, cf: str, start: bytes, end: bytes | None) -> None:
        """Delete a range, and note each of its keys, or the range as a whole if there are too many."""
        if cf == CF_DEFAULT:
            keys = self._before.keys_of(0, start, end, RANGE_KEYS_MAX)
            if keys is None:
                self._note_gap(start, end or b"")
            for key in keys or ():
                if not self._note_removal(key):
                    self._note_gap(key, end or b"")
                    break
        self._batch.delete_range(cf, start, end)

    def _note_removal(self, key: bytes) -> bool:
        """Note that a key loses its value, if it has one, and whether that had expired. False if it did not fit."""
        old = self._before.get(0, key)
        if old is None:
            return True
        kind = WAS_EXPIRED if self._is_expired is not None and self._is_expired(key) else WAS_DELETED
        return self._note(kind, key, None, old if self._with_old else None)

    def _note(self, kind: int, key: bytes, value: bytes | None, old: bytes | None) -> bool:
        """Add a change. False if it does not fit any more; then it is noted that something is missing."""
        size_bytes = len(key) + len(value or b"") + len(old or b"") + ITEM_BYTES
        if self.items_bytes + size_bytes > RECORD_BYTES_MAX:
            self._note_gap(key, key + b"\0")
            return False
        self.items.append((len(self.items), kind, key, value, old))
        self.items_bytes += size_bytes
        return True

    def _note_gap(self, start: bytes, end: bytes) -> None:
        """Note that changes in [start, end) are not recorded. An empty end is no bound."""
        self.items.append((len(self.items), NOT_RECORDED, start, end, None))
        self.items_bytes += len(start) + len(end) + ITEM_BYTES

    def __len__(self) -> int:
        return len(self._batch)

    @property
    def size_bytes(self) -> int:
        """Size of the batch."""
        return self._batch.size_bytes

    def clear(self) -> None:
        """Remove all operations of the batch."""
        self._batch.clear()
