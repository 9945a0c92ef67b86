"""Keeps a store's index up to date: the rows of txn/change_index.py, and those for raw rows that expire.

    meta   0f 00                                the key ranges whose rows are not in the index yet
           0f 02 expiry_ms:u64be key            a raw row may expire then

Index rows are written in the batch of the change. They are local: no log entry, snapshot or checksum has them. Rows
that came by a snapshot, or that an earlier release has written, are added by a backfill.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from flaredb.engine.base import CF_META, Engine, WriteBatch
from flaredb.model.commands import DATA_CFS, EXPIRY, EXPIRY_BYTES, PUT, TXN_HISTORY, TXN_LATEST, Operation
from flaredb.model.keys import EXPIRIES_PREFIX, UNINDEXED_KEY
from flaredb.store.expiry.rows import decode_expiry, encode_expiry
from flaredb.txn.change_index import FAR_EXPIRY_MS, IndexRow, rows_of_stored, rows_of_writes
from flaredb.txn.garbage import read_rows
from flaredb.txn.spans import END, Interval, outside
from flaredb.txn.view import View
from flaredb.wire.records import dump_record, load_record

BACKFILL_ROWS = 256
"""Rows of each column family in a slice of the backfill."""


def _expiry_row_key(expiry_ms: int, key: bytes = b"") -> bytes:
    """The index row of a raw key that expires."""
    return EXPIRIES_PREFIX + encode_expiry(expiry_ms) + key


def raw_key_of(row_key: bytes) -> bytes:
    """The key that ``_expiry_row_key`` was given."""
    return row_key[len(EXPIRIES_PREFIX) + EXPIRY_BYTES :]


class ChangeIndex:
    """Invariant: outside ``missing``, every change and expiry at ``collected_ts`` or later has its row."""

    __slots__ = ("_engine", "_expiries_from", "collected_ts", "missing")

    def __init__(self, engine: Engine) -> None:
        """Errors: StateCorrupted."""
        self._engine = engine
        data = engine.get(CF_META, UNINDEXED_KEY)
        stored = [] if data is None else load_record(data, list[Interval])
        self.missing: list[Interval] = [(start, end or END) for start, end in stored]
        """Ascending ranges, with bounds like those of regions."""
        self.collected_ts = 0
        """The safe point of the last garbage collection, which deletes the rows of all earlier periods."""
        self._expiries_from = EXPIRIES_PREFIX
        """No row of a raw expiry lies before this one."""

    def raise_floor(self, safe_point: int) -> None:
        """From now on, write no row into a period before that of the safe point."""
        self.collected_ts = max(self.collected_ts, safe_point)

    # ------------------------------------------------ writes

    def note_write(self, operations: Sequence[Operation], is_restored: bool, batch: WriteBatch) -> None:
        """Stage the rows for the transactional operations of a log entry."""
        if not is_restored:
            _stage(rows_of_writes(operations, self.collected_ts), batch)
            return
        for cf in (TXN_LATEST, TXN_HISTORY):
            rows = [(each[2], each[3]) for each in operations if each[0] == PUT and each[1] == cf]
            _stage(rows_of_stored(cf, rows, self.collected_ts), batch)

    def note_expiry(self, key: bytes, expiry_ms: int, batch: WriteBatch) -> None:
        """Stage the row for a raw key that expires."""
        row_key = _expiry_row_key(expiry_ms, key)
        batch.put(CF_META, row_key, b"")
        if row_key < self._expiries_from:
            self._expiries_from = row_key

    def cancel_expiry(self, key: bytes, expiry_ms: int, wall_ms: int, batch: WriteBatch) -> None:
        """Take an expiry that was replaced or removed. ``wall_ms`` is 0 if the time is not known."""
        if expiry_ms > wall_ms + FAR_EXPIRY_MS:
            batch.delete(CF_META, _expiry_row_key(expiry_ms, key))

    def due_expiries(self, wall_ms: int, limit: int, start: bytes = b"") -> list[bytes]:
        """The first rows of raw expiries up to a time; with ``start``, from that row on."""
        end = _expiry_row_key(wall_ms + 1)
        due = [row_key for row_key, _ in self._engine.scan(CF_META, start or self._expiries_from, end, limit=limit)]
        if not start:
            self._expiries_from = due[0] if due else max(self._expiries_from, end)
        return due

    def drop_expiries(self, end: bytes, batch: WriteBatch) -> None:
        """Stage the deletion of the rows of raw expiries before ``end``."""
        batch.delete_range(CF_META, self._expiries_from, end)
        self._expiries_from = end

    # ------------------------------------------------ the backfill

    def missing_in(self, start: bytes, end: bytes) -> list[Interval]:
        """The parts of a range whose rows are not in the index yet. An empty end is no bound."""
        end = end or END
        return [(max(low, start), min(high, end)) for low, high in self.missing if low < end and start < high]

    def add_missing(self, ranges: Iterable[Interval], batch: WriteBatch) -> None:
        """Stage that these ranges have rows that the index may lack. An empty end is no bound."""
        present = outside(b"", END, [*self.missing, *((start, end or END) for start, end in ranges)])
        self._stage_missing(outside(b"", END, present), batch)

    def keep_missing(self, ranges: Iterable[Interval]) -> None:
        """Forget the missing ranges but for these parts of them: the store has no other rows."""
        if (kept := outside(b"", END, outside(b"", END, ranges))) != self.missing:
            self._stage_missing(kept, batch := self._engine.batch())
            self._engine.write(batch)

    def backfill(self, view: View, start: bytes, end: bytes) -> Iterator[int]:
        """Add what is missing of a range. Yields how many rows a slice has read. Errors: those of the view."""
        while missing := self.missing_in(start, end):
            yield self._backfill_slice(view, *missing[0])

    def _backfill_slice(self, view: View, start: bytes, end: bytes) -> int:
        """All families are read up to the same key, so a version that a commit moves later is not missed."""
        found = {}
        for cf in (TXN_LATEST, TXN_HISTORY, EXPIRY):
            found[cf], is_all = read_rows(view, DATA_CFS[cf], start, b"" if end == END else end, BACKFILL_ROWS)
            end = end if is_all else found[cf][-1][0] + b"\x00"
        batch = self._engine.batch()
        for cf in (TXN_LATEST, TXN_HISTORY):
            _stage(rows_of_stored(cf, [row for row in found[cf] if row[0] < end], self.collected_ts), batch)
        for key, expiry in found[EXPIRY]:
            self.note_expiry(key, decode_expiry(expiry), batch)
        self._stage_missing([part for each in self.missing for part in outside(*each, [(start, end)])], batch)
        self._engine.write(batch)
        return sum(map(len, found.values()))

    def _stage_missing(self, missing: list[Interval], batch: WriteBatch) -> None:
        self.missing = missing
        if missing:
            batch.put(
                CF_META, UNINDEXED_KEY, dump_record([(low, b"" if high == END else high) for low, high in missing])
            )
        else:
            batch.delete(CF_META, UNINDEXED_KEY)


def _stage(rows: Iterable[IndexRow], batch: WriteBatch) -> None:
    for key, value in rows:
        if value is None:
            batch.delete(CF_META, key)
        else:
            batch.put(CF_META, key, value)
