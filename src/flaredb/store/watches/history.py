"""The history of a region: what each log entry changed, recorded on every replica while the region is watched.

A log entry says what was asked for; whether a compare-and-swap succeeded, or which keys a range held, is known only
when it is applied. So changes are recorded then, in the batch that applies the entry, under the region's version and
the entry's index (model/watch.py). The log itself starts and ends the recording (watches/record.py), so all replicas
have the same history, and a new leader can go on where the last one stopped. Splits and merges pass it on
(inheriting.py), a snapshot contains it.

A region that is not watched has no History, and its writes cost nothing more.
"""

from collections import deque
from collections.abc import Callable, Iterator
from typing import Protocol

from msgspec.structs import replace

from flaredb.engine.base import CF_DEFAULT, CF_RAFT, Engine, WriteBatch
from flaredb.model.ids import RegionId
from flaredb.model.keys import changes_key, decode_changes_key, history_range, history_state_key
from flaredb.model.limits import MIB
from flaredb.model.watch import NOT_RECORDED, WAS_DELETED, WAS_EXPIRED, WAS_PUT, Entry, Item, Position
from flaredb.store.watches.position_map import PositionMap, covering
from flaredb.wire.history import (
    HistoryState,
    decode_items,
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

Changed = dict[RegionId, list[Entry]]
"""The recorded changes that are in a batch, and not yet in the engine."""


class History:
    """Since when changes are recorded, and how much they take. The changes themselves are in the engine.

    Invariant: every change of a key at a position in [its ``since``, end) is in the engine; there is none at ``end`` or
    later.
    """

    __slots__ = (
        "asked_ms",
        "end",
        "is_ending",
        "kept_from",
        "old_since",
        "part_began_ms",
        "parts",
        "since",
        "size_bytes",
        "unparted_bytes",
    )

    def __init__(
        self, since: PositionMap, old_since: PositionMap | None, end: Position, size_bytes: int, now_ms: int
    ) -> None:
        self.since = since
        self.old_since = old_since
        """From where the recorded changes have their old values. None: these are not recorded."""
        self.kept_from: Position = (0, 0, 0)
        """The engine has no change before this, once the batch is written."""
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

    @classmethod
    def begun(cls, since: Position, with_old: bool, now_ms: int) -> History:
        """An empty history."""
        return cls(PositionMap([(b"", since)]), PositionMap([(b"", since)]) if with_old else None, since, 0, now_ms)

    @property
    def with_old(self) -> bool:
        """True if old values are recorded."""
        return self.old_since is not None

    def record_old(self, since: Position) -> None:
        """Have old values from this position on, unless they are recorded already."""
        self.old_since = self.old_since or PositionMap([(b"", since)])

    def has(self, start: bytes, end: bytes, after: Position, with_old: bool) -> bool:
        """True if no change of [start, end) from this position on is missing."""
        if with_old and (self.old_since is None or after < self.old_since.latest(start, end)):
            return False
        return after >= self.since.latest(start, end)

    def take_over(self, other: History, start: bytes, end: bytes) -> None:
        """Count the changes that another history has of [start, end) as part of this one."""
        self.since.take_range(other.since, start, end)
        if self.old_since is not None and other.old_since is not None:
            self.old_since.take_range(other.old_since, start, end)
        other.close_part(self.part_began_ms)
        self.parts = deque(sorted([*self.parts, *other.parts]))
        self.size_bytes += other.size_bytes

    def middle(self) -> Position:
        """Where the older half of what is kept ends, once the history is half full."""
        return self.parts[-(PARTS // 2)][0] if len(self.parts) >= PARTS // 2 else (0, 0, 0)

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
        """Drop the parts that were complete at ``before_ms``, and those beyond the size. Returns where they end.

        At least ``size_bytes_max`` stay, so the history may take an eighth more.
        """
        parts, since = self.parts, None
        while parts and (parts[0][2] <= before_ms or self.size_bytes - parts[0][1] >= size_bytes_max):
            since, size_bytes, _ = parts.popleft()
            self.size_bytes -= size_bytes
        return since

    def stage_state(self, region_id: RegionId, batch: WriteBatch) -> None:
        """Stage the record on disk."""
        old = self.old_since
        state = HistoryState(self.since.latest(), None, self.since.all(), old.all() if old is not None else [])
        if old is not None:
            state = replace(state, old_since=max(state.since, old.latest()))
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
        end = max(end, (version, index + 1, 0))
    size_bytes = engine.approximate_size_bytes(CF_RAFT, start, stop)
    old_since = None if state.old_since is None else PositionMap(state.old_spans or [(b"", state.old_since)])
    return History(PositionMap(state.spans or [(b"", state.since)]), old_since, end, size_bytes, now_ms)


def drop_outdated(
    history: History,
    region_id: RegionId,
    size_bytes_max: int,
    before_ms: int,
    engine: Engine,
    unwritten: Changed,
    batch: WriteBatch,
) -> None:
    """Stage the deletion of changes that are too old or too many. Only watches of their keys lose by it."""
    until = history.take_outdated(size_bytes_max, before_ms)
    if until is None or until <= history.kept_from:
        return
    keys: list[bytes] = []
    ranges: list[tuple[bytes, bytes]] = []
    for _, _, items in entries_from(history, region_id, engine, unwritten, until):
        keys += [item[2] for item in items]
        ranges += [(item[2], item[3] or b"") for item in items if item[1] == NOT_RECORDED]
    history.since.raise_to(until, covering(keys) + ranges)
    batch.delete_range(CF_RAFT, changes_key(region_id, *history.kept_from[:2]), changes_key(region_id, *until[:2]))
    history.kept_from = until
    history.stage_state(region_id, batch)


def entries_from(
    history: History, region_id: RegionId, engine: Engine, unwritten: Changed, until: Position | None = None
) -> Iterator[Entry]:
    """The entries that are kept, up to a position or all, in no certain order."""
    staged = {(version, index, 0): items for version, index, items in unwritten.get(region_id, ())}
    for version, index, items in read_entries(engine, region_id, history.kept_from):
        if until is not None and (version, index, 0) >= until:
            break
        if (version, index, 0) not in staged:
            yield version, index, items
    for at, items in staged.items():
        if history.kept_from <= at and (until is None or at < until):
            yield at[0], at[1], items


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
