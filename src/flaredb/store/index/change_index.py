"""Keeps a store's index up to date: the rows of txn/change_index.py, and those for raw rows that expire.

    meta   0f 00                                the key ranges whose rows are not in the index yet
           0f 00 01                             what cleanup.py has yet to do
           0f 02 expiry_ms:u64be key            a raw row may expire then

Index rows are written in the batch of the change. They are local: no log entry, snapshot or checksum has them. The
rows of a snapshot are added while it is installed (copies.py), and those of an earlier release by a backfill.
"""

from collections.abc import Iterable, Iterator, Sequence

import msgspec

from flaredb.engine.base import CF_META, Engine, WriteBatch
from flaredb.model.commands import DATA_CFS, DELETE_RANGE, EXPIRY, EXPIRY_BYTES, PUT, TXN_HISTORY, TXN_LATEST, Operation
from flaredb.model.keys import CLEANUP_KEY, EXPIRIES_PREFIX, INDEX_END, UNINDEXED_KEY
from flaredb.store.expiry.rows import decode_expiry, encode_expiry
from flaredb.txn.change_index import (
    FAR_EXPIRY_MS,
    IndexRow,
    expiry_index_key,
    rows_of_inserts,
    rows_of_stored,
    rows_of_writes,
)
from flaredb.txn.garbage import Rows, read_rows
from flaredb.txn.range_records import END, Interval, joined, outside
from flaredb.txn.rows import SUFFIX_BYTES, decode_version, expiry_of, is_expiring_row, records_of
from flaredb.txn.view import View
from flaredb.wire.records import dump_record, load_record

BACKFILL_ROWS = 256
"""Rows of each column family in a slice of the backfill."""

SYNC_BYTES = 2 << 20
"""A snapshot's index rows are synced in the background, or the loop would do it when it takes in the table files."""

RANGES_MAX = 16
BOUND_BYTES = 48
"""The cleanup joins further ranges, and shortens the bounds of stale ones, so that its record stays small."""


class CleanupState(msgspec.Struct, array_like=True):
    """What cleanup.py has yet to do."""

    stale: tuple[Interval, ...] = ()
    """Where keys may have lost an expiry that still has its row. Both bounds are prefixes, and are included."""
    pruning: tuple[Interval, ...] = ()
    cursor: bytes = b""
    """The same for the pass under way, and how far that has read the index."""
    unsearched: tuple[Interval, ...] = ()
    found: tuple[Interval, ...] = ()
    """Where the search for leftovers has yet to look, and where it has found some. An empty end is no bound."""
    searched_ts: int = 0
    """It looks there again once garbage collection has passed this safe point, because only a leader removes them."""


def expiry_row_key(expiry_ms: int, key: bytes = b"") -> bytes:
    """The index row of a raw key that expires."""
    return EXPIRIES_PREFIX + encode_expiry(expiry_ms) + key


def raw_key_of(row_key: bytes) -> bytes:
    """The key that ``expiry_row_key`` was given."""
    return row_key[len(EXPIRIES_PREFIX) + EXPIRY_BYTES :]


class ChangeIndex:
    """Invariant: outside ``missing``, every change and expiry at ``collected_ts`` or later has its row."""

    __slots__ = ("_copied_bytes", "_engine", "_expiries_from", "cleanup", "collected_ts", "missing", "protected")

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
        data = engine.get(CF_META, CLEANUP_KEY)
        self.cleanup = CleanupState() if data is None else load_record(data, CleanupState)
        self._copied_bytes = 0
        self.protected: list[Interval] = []
        """The ranges of snapshots whose expiries are in the index before their keys can be read."""

    def raise_floor(self, safe_point: int) -> None:
        """From now on, write no row into a period before that of the safe point."""
        self.collected_ts = max(self.collected_ts, safe_point)

    # ------------------------------------------------ writes

    def note_write(self, operations: Sequence[Operation], gap: Interval | None, batch: WriteBatch) -> None:
        """Stage the rows for the transactional operations of a log entry. ``gap``: what it changes without versions."""
        if gap is None:
            _stage(rows_of_writes(operations, self.collected_ts), batch)
            return
        if operations[0][0] != DELETE_RANGE:  # a restore does not read what it replaces
            self.add_stale(*gap, batch)
        for cf in (TXN_LATEST, TXN_HISTORY):
            rows = [(each[2], each[3]) for each in operations if each[0] == PUT and each[1] == cf]
            _stage(rows_of_stored(cf, rows, self.collected_ts), batch)

    def note_expiry(self, key: bytes, expiry_ms: int, batch: WriteBatch) -> None:
        """Stage the row for a raw key that expires."""
        row_key = expiry_row_key(expiry_ms, key)
        batch.put(CF_META, row_key, b"")
        if row_key < self._expiries_from:
            self._expiries_from = row_key

    def cancel_expiry(self, key: bytes, expiry_ms: int, wall_ms: int, batch: WriteBatch) -> None:
        """Take an expiry that was replaced or removed. ``wall_ms`` is 0 if the time is not known."""
        if expiry_ms > wall_ms + FAR_EXPIRY_MS:
            batch.delete(CF_META, expiry_row_key(expiry_ms, key))

    def note_deleted(self, cf: int, key: bytes, row: bytes, batch: WriteBatch) -> None:
        """Take a row of ``expiry`` or ``txn-latest`` that is deleted with its range."""
        if cf == EXPIRY:
            batch.delete(CF_META, expiry_row_key(decode_expiry(row), key))
        elif expires_ms := expiry_of(row):
            batch.delete(CF_META, expiry_index_key(key, expires_ms, self.collected_ts))

    def due_expiries(self, wall_ms: int, limit: int, start: bytes = b"") -> list[bytes]:
        """The first rows of raw expiries up to a time; with ``start``, from that row on."""
        end = expiry_row_key(wall_ms + 1)
        due = [row_key for row_key, _ in self._engine.scan(CF_META, start or self._expiries_from, end, limit=limit)]
        if not start:
            self._expiries_from = due[0] if due else max(self._expiries_from, end)
        return due

    def drop_expiries(self, end: bytes, batch: WriteBatch) -> None:
        """Stage the deletion of the rows of raw expiries before ``end``."""
        batch.delete_range(CF_META, self._expiries_from, end)
        self._expiries_from = end

    # ------------------------------------------------ the cleanup

    def take_over(self, is_used: bool) -> None:
        """Have the cleanup look at everything if a used store lacks its record, as after an upgrade."""
        if self._engine.get(CF_META, CLEANUP_KEY) is None:
            if is_used:
                self.cleanup = CleanupState(stale=((b"", END[:BOUND_BYTES]),), unsearched=((b"", b""),))
            self._write_cleanup(self._engine.batch())

    def add_stale(self, start: bytes, end: bytes, batch: WriteBatch) -> None:
        """Stage that keys of a range may have rows for expiries that will not happen. An empty end is no bound."""
        stale = self._stale_with([(start, end or END)])
        if stale != self.cleanup.stale:
            self.cleanup.stale = stale
            self._stage_cleanup(batch)

    def begin_pruning(self, has_rows: bool) -> None:
        """Give the stale ranges to a new pass, if there is anything to read. Its first slice saves that."""
        state = self.cleanup
        state.stale, state.pruning, state.cursor = (), state.stale if has_rows else (), b""

    def prune(self, row_keys: list[bytes], cursor: bytes) -> None:
        """Delete rows, and move the pass on."""
        self.cleanup.cursor = cursor
        if cursor == INDEX_END:
            self.cleanup.pruning = ()
        _stage(((row_key, None) for row_key in row_keys), batch := self._engine.batch())
        self._write_cleanup(batch)

    def add_leftovers(self, latest: Rows, next_start: bytes | None) -> None:
        """Add the rows for dead versions, and move the search on; with None to its next range."""
        state = self.cleanup
        if overdue := [key for key, row in latest if decode_version(row).newest_ts <= self.collected_ts]:
            state.found = joined([*state.found, (overdue[0], overdue[-1] + b"\x00")], RANGES_MAX)
        rest = () if next_start is None else ((next_start, state.unsearched[0][1]),)
        state.unsearched = rest + state.unsearched[1:]
        if not state.unsearched:
            state.unsearched, state.found, state.searched_ts = state.found, (), self.collected_ts
        _stage(rows_of_stored(TXN_LATEST, latest, self.collected_ts), batch := self._engine.batch())
        self._write_cleanup(batch)

    def _write_cleanup(self, batch: WriteBatch) -> None:
        self._stage_cleanup(batch)
        self._engine.write(batch)

    def _stage_cleanup(self, batch: WriteBatch) -> None:
        """After a crash, the protected ranges are stale."""
        state = msgspec.structs.replace(self.cleanup, stale=self._stale_with(self.protected))
        batch.put(CF_META, CLEANUP_KEY, dump_record(state))

    def _stale_with(self, ranges: Iterable[Interval]) -> tuple[Interval, ...]:
        more = [(start[:BOUND_BYTES], end[:BOUND_BYTES]) for start, end in ranges]
        return joined([*self.cleanup.stale, *more], RANGES_MAX) if more else self.cleanup.stale

    # ------------------------------------------------ snapshots

    def write_copied(self, changes: Iterable[IndexRow], expiries: Rows) -> None:
        """Write the rows for a chunk of a snapshot. ``expiries`` are rows of the family ``expiry``."""
        _stage(changes, batch := self._engine.batch())
        for key, expiry in expiries:
            self.note_expiry(key, decode_expiry(expiry), batch)
        if len(batch):
            self._copied_bytes += batch.size_bytes
            self._engine.write(batch)

    def take_sync_due(self) -> bool:
        """True once for each SYNC_BYTES of such rows."""
        syncs, self._copied_bytes = divmod(self._copied_bytes, SYNC_BYTES)
        return syncs > 0

    def protect(self, bounds: Interval) -> None:
        """Keep sweeps and pruning from dropping the expiries of a range."""
        self.protected.append(bounds)
        self._write_cleanup(self._engine.batch())

    def end_protection(self, bounds: Interval, batch: WriteBatch | None) -> None:
        """``batch`` completes the rows of the range; None: they may never come."""
        self.protected.remove(bounds)
        if batch is None:
            self.cleanup.stale = self._stale_with([bounds])
        else:
            self._stage_cleanup(batch)

    # ------------------------------------------------ the backfill

    def missing_in(self, start: bytes, end: bytes) -> list[Interval]:
        """The parts of a range whose rows are not in the index yet. An empty end is no bound."""
        end = end or END
        return [(max(low, start), min(high, end)) for low, high in self.missing if low < end and start < high]

    def add_missing(self, ranges: Iterable[Interval], batch: WriteBatch) -> None:
        """Stage that these ranges have rows that the index may lack. An empty end is no bound."""
        present = outside(b"", END, [*self.missing, *((start, end or END) for start, end in ranges)])
        self._stage_missing(outside(b"", END, present), batch)

    def remove_missing(self, bounds: Interval, batch: WriteBatch) -> None:
        """Stage that the index has all rows of a range."""
        self._stage_missing([part for each in self.missing for part in outside(*each, [bounds])], batch)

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
        count, found[TXN_HISTORY] = sum(map(len, found.values())), records_of(found[TXN_HISTORY])
        batch = self._engine.batch()
        aged = {key[:-SUFFIX_BYTES] for key, _ in found[TXN_HISTORY]}
        # The history of the slice's last key may not have been read.
        inserts = {key: row for key, row in found[TXN_LATEST] if key not in aged and key + b"\xff" < end}
        _stage(rows_of_inserts(inserts.items(), self.collected_ts), batch)
        found[TXN_LATEST] = [row for row in found[TXN_LATEST] if row[0] not in inserts]
        for cf in (TXN_LATEST, TXN_HISTORY):
            _stage(rows_of_stored(cf, [row for row in found[cf] if row[0] < end], self.collected_ts), batch)
        if replaced := [
            key[:-SUFFIX_BYTES] for key, row in found[TXN_HISTORY] if is_expiring_row(TXN_HISTORY, key, row)
        ]:
            self.add_stale(replaced[0], replaced[-1], batch)
        for key, expiry in found[EXPIRY]:
            self.note_expiry(key, decode_expiry(expiry), batch)
        self.remove_missing((start, end), batch)
        self._engine.write(batch)
        return count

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
