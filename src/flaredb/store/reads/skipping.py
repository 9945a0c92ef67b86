"""The rows as a transactional scan reads them: without the deleted ones of known sparse ranges, which it also finds."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import islice

from flaredb.engine.base import KEY_SIZE_BYTES_MAX, BadBlock, Engine, TooManyDeleted
from flaredb.store.reads.engine_view import DELETED_MAX, EngineView
from flaredb.store.reads.sparse_ranges import LIVE_MAX, SparseFamily, SparseRange, SparseRanges
from flaredb.store.reads.value_cursor import SCAN_ROWS_MIN, VALUE_BYTES_MAX, ValueCursor
from flaredb.txn import reads
from flaredb.txn.range_records import RangeRecords
from flaredb.txn.range_view import deleted_at
from flaredb.txn.rows import DELETE, PUT, gone_since
from flaredb.txn.view import Ranges, RangesView, Rows

TRACES_MAX = 64
"""Removed rows in a row that make a range worth remembering. The engine skips so many in about the time of a seek."""

GONE_MIN = 12
"""The same for deleted or expired keys among those that a scan reads at once, if they are three quarters of them;
or three fifths under a range tombstone, where each costs more."""

_LATEST, _LOCKS = "txn-latest", "txn-lock"
_ABOVE_EVERY_KEY = b"\xff" * (KEY_SIZE_BYTES_MAX + 1)


class SkippingView(RangesView):
    """A txn.view.View for one read at ``ts``. Its scans may leave out rows in which that read would find nothing.

    The store's ranges tell of the engine's present. A read that goes on in a snapshot calls ``keep`` first.
    """

    __slots__ = (
        "_engine",
        "_engine_view",
        "_is_kept",
        "_known",
        "_latest",
        "_open",
        "_range_records",
        "_ts",
        "_values",
        "_values_due",
        "_version",
    )

    def __init__(
        self,
        engine: Engine,
        engine_view: EngineView,
        sparse: SparseRanges,
        ts: int,
        range_records: Callable[[], RangeRecords | None],
        version: int = 0,
    ) -> None:
        """``range_records`` tells those of the region at present. A row that a tombstone hides counts as deleted.

        ``version`` is MAX_TS for a read that sees all deletes, and goes by ``ts`` only for expiry.
        """
        self._range_records = range_records
        self._engine = engine
        self._engine_view = engine_view
        self._latest = sparse.latest
        """Once the store forgets its ranges, this read adds none."""
        self._ts, self._version = ts, max(ts, version)
        self._known = {_LATEST: sparse.latest, _LOCKS: sparse.locks}
        self._is_kept = False
        self._open: tuple[tuple[bytes, bytes, bool], Iterator[tuple[bytes, bytes]]] | None = None
        """What is left of a long scan of ``txn-latest``, as (low, high, reverse), and an iterator over it."""
        self._values: ValueCursor | None = None
        self._values_due: tuple[bytes, int] | None = None
        """The end of a long scan and its number of rows at hand, until its next long value begins a cursor."""

    def keep(self, start: bytes, end: bytes | None) -> None:
        """Copy what is known of the range that is read. Pre: the first call is in the step in which the read began.

        It takes the locks, too: a snapshot's scan would pass over removed ones up to the next lock of the whole store.
        """
        if self._is_kept:
            return
        end = end or _ABOVE_EVERY_KEY
        keys = [key for key, _ in self.scan(_LOCKS, start, end, limit=LIVE_MAX)]
        locks = SparseFamily([SparseRange(start, end, live=keys)]) if len(keys) < LIVE_MAX else SparseFamily()
        self._known = {_LATEST: self._latest.copy(start, end), _LOCKS: locks}
        self._is_kept = True

    def get(self, cf: str, key: bytes) -> bytes | None:
        """See View."""
        if cf != "txn-history":
            return self._engine_view.get(cf, key)
        if self._values is not None and (value := self._values.advance_to(key)) is not None:
            return value
        value, self._values = self._engine_view.get(cf, key), None
        if self._values_due and not self._is_kept and (size_bytes := len(value or b"")) <= VALUE_BYTES_MAX:
            (end, rows), self._values_due = self._values_due, None
            self._values = ValueCursor(self._engine, key + b"\x00", end, rows * size_bytes)
        return value

    def multi_get(self, cf: str, keys: Sequence[bytes]) -> list[bytes | None]:
        """See View."""
        return self._engine_view.multi_get(cf, keys)

    def scan(
        self,
        cf: str,
        start: bytes,
        end: bytes | None,
        *,
        reverse: bool = False,
        limit: int | None = None,
        keys_only: bool = False,
    ) -> Iterator[tuple[bytes, bytes]]:
        """See View. Errors: TooManyDeleted."""
        family = self._known.get(cf)
        if family is None or limit is None:
            return self._engine_view.scan(cf, start, end, reverse=reverse, limit=limit, keys_only=keys_only)
        rows: Rows = []
        for low, high, known in family.pieces(start, end or _ABOVE_EVERY_KEY, reverse):
            left = limit - len(rows)
            if known is not None and known.floor_ts <= self._ts_in(known):
                rows += self._look_up(cf, known, low, high, reverse, left)
            elif known is None and not self._is_kept:
                rows += self._explore(cf, family, low, high, reverse, left)
            else:
                if (found := self._continue(cf, low, high, reverse, left)) is None:
                    found = list(self._engine_view.scan(cf, low, high, reverse=reverse, limit=left))
                if known is None and cf == _LATEST and self._is_sparse(found, self._shown(found)):
                    self._explore_again(*_passed(found, low, high, reverse, left), reverse, left)
                rows += found
            if len(rows) >= limit:
                break
        if len(rows) >= SCAN_ROWS_MIN and cf == _LATEST and not reverse:
            self._values_due = end or _ABOVE_EVERY_KEY, len(rows)
        return iter(rows)

    def rows_together(self, ranges: Ranges, reverse: bool, limit: int) -> list[Rows] | None:
        """See RangesView. Only ``scan`` uses and remembers sparse ranges, so it gets whatever may be one."""
        bounds = ranges[0][0], ranges[-1][1]
        if self._is_kept or next(self._latest.pieces(*bounds, False), None) != (*bounds, None):
            return None
        try:
            found = self._engine.scan_each(_LATEST, ranges, reverse, limit, TRACES_MAX)
        except TooManyDeleted, BadBlock:  # perhaps between the ranges
            return None
        return None if limit >= GONE_MIN and any(self._is_sparse(rows, rows) for rows in found) else found

    def _ts_in(self, known: SparseRange) -> int:
        """The read finds nothing at the keys of the range that had gone by this timestamp."""
        return self._version if known.expired_ts <= self._ts else self._ts

    def _look_up(self, cf: str, known: SparseRange, low: bytes, high: bytes, reverse: bool, limit: int) -> Rows:
        keys = known.keys(low, high, self._ts_in(known))
        if reverse:
            keys.reverse()
        rows: Rows = []
        at = 0
        while at < len(keys) and len(rows) < limit:
            some = keys[at : at + limit - len(rows)]
            at += len(some)
            values = self._engine_view.multi_get(cf, some)
            found = [(key, row) for key, row in zip(some, values, strict=True) if row is not None]
            rows += found
            if self._is_kept:
                continue
            for key in [key for key, row in zip(some, values, strict=True) if row is None] if None in values else ():
                known.remove(key, 0)  # it was in a range that was deleted
            for key, row in [each for each in self._shown(found) if each[1][0] != PUT] if cf == _LATEST else ():
                since_ts = gone_since(row, self._ts)  # it has expired, or a tombstone hides it
                if since_ts is not None and since_ts <= self._version:
                    known.remove(key, since_ts)
                    known.note_expiry(row, since_ts)
        return rows

    def _explore(self, cf: str, family: SparseFamily, low: bytes, high: bytes, reverse: bool, limit: int) -> Rows:
        """Read a piece of the engine's present that is in no range, and remember it if that is worth it."""
        rows, has_traces = self._read(cf, low, high, reverse, limit)
        is_link = len(rows) < min(limit, GONE_MIN) and family.adjoins(low, high)
        shown = self._shown(rows) if cf == _LATEST else rows
        if has_traces or is_link or (cf == _LATEST and self._is_sparse(rows, shown)):
            start, end = _passed(rows, low, high, reverse, limit)
            if cf == _LATEST:
                # Hidden rows may be millions, so they are not kept for older readers.
                hidden = [row for (_, row), (_, real) in zip(shown, rows, strict=True) if row is not real]
                others = [each for each, (_, real) in zip(shown, rows, strict=True) if each[1] is real]
                new = SparseRange.of(start, end, others[::-1] if reverse else others, self._ts)
                new.floor_ts, new.hidden = max((gone_since(row, 0) or 0 for row in set(hidden)), default=0), len(hidden)
                family.insert(new)
            else:
                family.insert(SparseRange(start, end, live=sorted(key for key, _ in rows)))
        return rows

    def _shown(self, rows: Rows) -> Rows:
        range_records = self._range_records()
        return rows if range_records is None else deleted_at(range_records, rows, self._version)

    def _explore_again(self, start: bytes, end: bytes, reverse: bool, limit: int) -> None:
        """Remember a piece that is sparse in the snapshot, as it is now."""
        for low, high, known in self._latest.pieces(start, end, reverse):
            if known is None:
                with suppress(TooManyDeleted):
                    self._explore(_LATEST, self._latest, low, high, reverse, limit)

    def _is_sparse(self, rows: Rows, shown: Rows) -> bool:
        least = max(GONE_MIN, len(rows) * 3 // (4 if shown is rows else 5))
        if not [row for _, row in shown[least - 1 :] if row[0] >= DELETE]:  # the rows before these are too few
            return False
        others = [row for _, row in shown if row[0] >= DELETE]
        return len(others) >= least and sum(gone_since(row, self._ts) is not None for row in others) >= least

    def _continue(self, cf: str, low: bytes, high: bytes, reverse: bool, limit: int) -> Rows | None:
        """The next rows of a long scan, from one iterator. None: the caller must read them itself.

        The iterator begins in the read's first step, so it shows the same state as the snapshot, and is faster.
        """
        if cf != _LATEST:
            return None
        opened, self._open = self._open, None
        try:
            if opened is not None and opened[0] == (low, high, reverse):
                iterator = opened[1]
            elif not self._is_kept and limit >= reads.CHUNK_ROWS:
                iterator = self._engine.scan(cf, low, high, reverse=reverse, deleted_max=TRACES_MAX)
            else:
                return None
            rows = list(islice(iterator, limit))
        except TooManyDeleted, BadBlock:  # perhaps among rows that it has read ahead
            return None
        if len(rows) == limit > 0:
            self._open = (low, rows[-1][0], True) if reverse else (rows[-1][0] + b"\x00", high, False), iterator
        return rows

    def _read(self, cf: str, low: bytes, high: bytes, reverse: bool, limit: int) -> tuple[Rows, bool]:
        """The first rows of a piece, and whether the engine had to skip many removed ones. Errors: TooManyDeleted.

        In reverse it also skips those below the piece, up to the next row. Reading upwards avoids that.
        """
        if not self._is_kept and (rows := self._continue(cf, low, high, reverse, limit)) is not None:
            return rows, False
        scan = self._engine.scan
        for deleted_max in (TRACES_MAX, DELETED_MAX):
            has_traces = deleted_max > TRACES_MAX
            with suppress(TooManyDeleted):
                return list(scan(cf, low, high, reverse=reverse, limit=limit, deleted_max=deleted_max)), has_traces
            if reverse:
                with suppress(TooManyDeleted):
                    rows = list(scan(cf, low, high, limit=limit, deleted_max=deleted_max))
                    if len(rows) < limit:
                        return rows[::-1], has_traces
        self._engine_view.scanned_cf = cf
        raise TooManyDeleted


def _passed(rows: Rows, low: bytes, high: bytes, reverse: bool, limit: int) -> tuple[bytes, bytes]:
    """The part of [low, high) of which a scan with a limit has returned all rows."""
    if len(rows) < limit:
        return low, high
    return (rows[-1][0], high) if reverse else (low, rows[-1][0] + b"\x00")
