"""Brings the index back into agreement with the rows, where applying a change could not (docs/design/mvcc.md#index).

*Pruning* removes the rows of far expiries whose keys were deleted without being read: with a large range, with their
replica, or by a restore. The *search for leftovers* runs after an upgrade, and adds rows for the dead versions that
earlier releases have lost track of. Both keep their place on disk, because a directory's servers run only briefly.
"""

from flaredb.engine.base import CF_EXPIRY, CF_META, BadBlock, Engine, TooManyDeleted
from flaredb.model.ids import RegionId
from flaredb.model.keys import EXPIRIES_PREFIX, INDEX_END
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.store.expiry.rows import decode_expiry
from flaredb.store.health.damage import report_damage
from flaredb.store.index.change_index import BOUND_BYTES, expiry_row_key, raw_key_of
from flaredb.store.messages import PurgeRange
from flaredb.store.reads.engine_view import DELETED_MAX, EngineView
from flaredb.store.scans import Job, Work
from flaredb.store.state import StoreState
from flaredb.txn.change_index import FAR_EXPIRY_MS, is_late_garbage, parse_row_key, period_key
from flaredb.txn.garbage import read_rows
from flaredb.txn.rows import decode_version, expiry_of

SLICE_ROWS = 128

REST_ROWS_PER_MS = 4
KEPT_PER_PRUNED = 16
"""A pass reads all far expiries of the store. If it keeps more than so many rows for each that it removes, the next
pass waits a millisecond for every few of them: a hundred times as long as it took to read them."""

RETRY_MS = 500
RETRY_MS_MAX = 600_000
"""The wait after a read has failed; it doubles each time."""


class Cleanup(Job):
    """The job that does both, on every replica."""

    def __init__(self, engine: Engine) -> None:
        self._view = EngineView(engine, DELETED_MAX)
        self._resume_ms = self._unpaid_rows = 0
        self._retry_ms = RETRY_MS

    def poll(self, store: StoreState) -> bool:
        """See Job."""
        index = store.index
        state = index.cleanup
        if not (state.stale or state.pruning or state.unsearched) or store.now_ms < self._resume_ms:
            return False
        if store.space.is_full or not store.time.is_known or index.protected:
            return False
        if state.stale and not state.pruning:
            index.begin_pruning(self._has_far_rows(store))
        return bool(state.pruning) or (bool(state.unsearched) and index.collected_ts > state.searched_ts)

    def _has_far_rows(self, store: StoreState) -> bool:
        try:
            return any(list(self._view.scan(CF_META, *part, limit=1)) for part in _far_parts(store))
        except TooManyDeleted, BadBlock:
            return True

    def run_slice(self, store: StoreState) -> Work:
        """See Job."""
        state = store.index.cleanup
        if state.pruning:
            start, end = _far_parts(store)[state.cursor >= EXPIRIES_PREFIX]
            cf, start, read = CF_META, max(start, state.cursor), self._prune
        else:
            cf, (start, end), read = "txn-latest", state.unsearched[0], self._search
        try:
            work = read(store, start, end)
        except (TooManyDeleted, BadBlock) as error:
            if isinstance(error, TooManyDeleted):
                store.emit(PurgeRange(RegionId(0), cf, start, end or None, error.place))
            else:
                report_damage(store, str(error))
            self._resume_ms, self._retry_ms = store.now_ms + self._retry_ms, min(2 * self._retry_ms, RETRY_MS_MAX)
            return Work()
        self._retry_ms = RETRY_MS
        return work

    def _prune(self, store: StoreState, start: bytes, end: bytes) -> Work:
        rows = [row_key for row_key, _ in self._view.scan(CF_META, start, end, limit=SLICE_ROWS)]
        is_raw, ranges = end == INDEX_END, store.index.cleanup.pruning
        keys = {row_key: raw_key_of(row_key) if is_raw else parse_row_key(row_key)[0] for row_key in rows}
        keys = {at: key for at, key in keys.items() if any(low <= key[:BOUND_BYTES] <= high for low, high in ranges)}
        stored = zip(keys, store.engine.multi_get(CF_EXPIRY if is_raw else "txn-latest", [*keys.values()]), strict=True)
        stale = [at for at, row in stored if (_is_stale_raw(store.engine, at, row) if is_raw else _is_stale(at, row))]
        store.index.prune(stale, rows[-1] + b"\x00" if len(rows) == SLICE_ROWS else end)
        self._unpaid_rows += len(rows) - KEPT_PER_PRUNED * len(stale)
        if not store.index.cleanup.pruning:
            self._resume_ms, self._unpaid_rows = store.now_ms + self._unpaid_rows // REST_ROWS_PER_MS, 0
        return Work(len(rows) + len(stale), sum(map(len, rows)), lookups=len(keys))

    def _search(self, store: StoreState, start: bytes, end: bytes) -> Work:
        rows, is_all = read_rows(self._view, "txn-latest", start, end, SLICE_ROWS)
        found = [(key, row) for key, row in rows if is_late_garbage(row)]
        store.index.add_leftovers(found, None if is_all else rows[-1][0] + b"\x00")
        return Work(len(rows) + 2 * len(found), sum(len(row) for _, row in rows))


def _far_parts(store: StoreState) -> list[tuple[bytes, bytes]]:
    """Where the index has far expiries: those of versions, and those of raw rows."""
    far_ms = store.wall_ms + FAR_EXPIRY_MS
    return [(period_key(far_ms << LOGICAL_BITS), EXPIRIES_PREFIX), (expiry_row_key(far_ms), INDEX_END)]


def _is_stale(row_key: bytes, latest: bytes | None) -> bool:
    """Timestamps may be ahead of the clock. So this may be a commit, or an expiry that a watch has yet to see."""
    _, ts, start_ts = parse_row_key(row_key)
    if start_ts:
        return False
    return not latest or (ts > decode_version(latest).commit_ts and ts >> LOGICAL_BITS != expiry_of(latest))


def _is_stale_raw(engine: Engine, row_key: bytes, expiry: bytes | None) -> bool:
    """A sweep may have moved the key's only row to another time."""
    if expiry is None:
        return True
    own = expiry_row_key(decode_expiry(expiry), raw_key_of(row_key))
    return own != row_key and engine.get(CF_META, own) is not None
