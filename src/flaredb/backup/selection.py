"""Which rows a restore writes, and which of them together. No I/O.

No lock is written: the cluster may no longer know its outcome. The rows of a key share a log entry, so that neither
readers nor garbage collection meet a value without its expiry time, or a version without its value.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from heapq import merge
from itertools import groupby
from operator import itemgetter

from flaredb.backup.as_of import rows_as_of
from flaredb.backup.outcomes import Outcomes, Row, Section
from flaredb.model.commands import CLIENT_CFS, DATA_CFS, EXPIRY, PUT, TXN_CFS, TXN_HISTORY, TXN_LATEST, TXN_LOCK
from flaredb.model.keys import rows_range
from flaredb.model.limits import MIB
from flaredb.txn.rows import HEAD_BYTES, decode_lock, decode_version, encode_version, expiry_of, has_value, split_key
from flaredb.txn.status_rule import ended, settle
from flaredb.txn.view import MemoryRows

Write = list[tuple[int, bytes, bytes]]
"""Rows with their column families."""

WRITE_BYTES = MIB
"""Rows of up to this size share a log entry."""

WRITE_ORDER = (*range(len(CLIENT_CFS)), EXPIRY, TXN_LOCK, TXN_HISTORY, TXN_LATEST)
"""Writing a value removes its expiry time, and txn-latest makes a key visible."""


@dataclass(slots=True)
class Selection:
    """The users' keys [start, end) of a backup's sections."""

    sections: Sequence[Section]
    start: bytes
    end: bytes
    expired: int = 0
    """Keys so far whose time is over. Raw ones are left out; others are versions, which garbage collection removes."""

    def locks(self) -> Iterator[Row]:
        """All rows of txn-lock."""
        for section in self.sections:
            yield from self._rows(section, TXN_LOCK)

    def raw_keys(self, wall_ms: int) -> Iterator[Write]:
        """The rows of each raw key that has not expired by ``wall_ms``."""
        for section in self.sections:
            times = self._rows(section, EXPIRY)
            expiry = next(times, None)
            for key, value in self._rows(section, 0):
                while expiry is not None and expiry[0] < key:
                    expiry = next(times, None)
                if expiry is None or expiry[0] != key:
                    yield [(0, key, value)]
                elif int.from_bytes(expiry[1]) > wall_ms:
                    yield [(0, key, value), (EXPIRY, *expiry)]
                else:
                    self.expired += 1
            for cf in range(1, len(CLIENT_CFS)):
                yield from ([(cf, *row)] for row in self._rows(section, cf))

    def txn_keys(self, outcomes: Outcomes, as_of: int = 0, now_ts: int = 0) -> Iterator[Write]:
        """The rows of each transactional key. Pre: ``outcomes`` has the transactions of all :meth:`locks`.

        Each key counts as last touched at ``now_ts``. So a transaction that read the replaced rows has a conflict,
        and the commit records that their deletion has left are still found.
        """
        for section in self.sections:
            families = (self._labelled(section, cf) for cf in (TXN_LOCK, TXN_HISTORY, TXN_LATEST))
            for _, found in groupby(merge(*families, key=itemgetter(0)), key=itemgetter(0)):
                rows = [row for _, row in found]
                if rows[0][0] == TXN_LOCK:
                    rows = _settled(rows, outcomes)
                if as_of:
                    rows = _taken_back(rows, as_of)
                if rows and rows[-1][0] == TXN_LATEST:
                    _, key, value = rows[-1]
                    self.expired += expiry_of(value) > 0 and not has_value(value, now_ts)
                    head = decode_version(value)
                    rows[-1] = (
                        TXN_LATEST,
                        key,
                        encode_version(*head[:3], max(head.newest_ts, now_ts), value[HEAD_BYTES:]),
                    )
                yield rows

    def _labelled(self, section: Section, cf: int) -> Iterator[tuple[bytes, tuple[int, bytes, bytes]]]:
        return ((split_key(cf, key), (cf, key, value)) for key, value in self._rows(section, cf))

    def _rows(self, section: Section, cf: int) -> Iterator[Row]:
        start, end = rows_range(cf, self.start, self.end)
        if not start and not end:
            return iter(section.rows(cf))
        return (row for row in section.rows(cf) if start <= row[0] and (not end or row[0] < end))


def _settled(rows: Write, outcomes: Outcomes) -> Write:
    """The rows of a key, with the outcome in place of the lock, which is the first."""
    _, encoded, value = rows[0]
    lock = decode_lock(value)
    view = MemoryRows()
    view.apply((PUT, *row) for row in rows)
    commit_ts = 0 if lock.is_pessimistic else outcomes[lock.start_ts, lock.primary]
    view.apply(settle(encoded, lock, ended(commit_ts), view))
    return [(cf, *row) for cf in WRITE_ORDER for row in view.scan(DATA_CFS[cf], b"", None)]


def _taken_back(rows: Write, as_of: int) -> Write:
    if len(rows) == 1 and rows[0][0] == TXN_LATEST and 0 < decode_version(rows[0][2]).commit_ts <= as_of:
        return rows
    kept = rows_as_of(as_of, *([row[1:] for row in rows if row[0] == cf] for cf in TXN_CFS))
    return sorted(((cf, *row) for cf, row in kept), key=lambda row: row[0] == TXN_LATEST)


def batches(keys: Iterable[Write]) -> Iterator[list[Write]]:
    """Collect whole keys in batches. A batch is one write, or for a very large key several, to be made in order."""
    write: Write = []
    write_bytes = 0
    for rows in keys:
        size_bytes = 0
        for _, key, value in rows:
            size_bytes += len(key) + len(value)
        if write and write_bytes + size_bytes > WRITE_BYTES:
            yield [write]
            write, write_bytes = [], 0
        if size_bytes > WRITE_BYTES and rows[0][0] in TXN_CFS:
            yield _in_pieces(rows)
        else:
            write += rows
            write_bytes += size_bytes
    if write:
        yield [write]


def _in_pieces(rows: Write) -> list[Write]:
    if len(rows) == 1:
        return [rows]
    return [write for batch in batches([row] for row in rows) for write in batch]
