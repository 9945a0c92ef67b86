"""The rows by which a store finds its transactional changes by their time, without reading a region.

    meta   0f 01 period:5 enc(key) ts:u64be start_ts:u64be      01 if the change may leave garbage, else empty

A *period* is about a second of timestamps. Within it the rows are in key order, so one index serves every range, and
splits and merges do not concern it. ``start_ts`` is 0 for an expiry, and MAX_TS for a record that no watch sees.

A row is a hint: none may be missing, but any may be outdated. What has happened is read from the versions.
See docs/design/mvcc.md#index.
"""

import struct
from collections.abc import Iterable, Iterator, Sequence

from flaredb.model.commands import PUT, TXN_HISTORY, TXN_LATEST, Operation
from flaredb.model.keys import CHANGES_PREFIX
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.txn.commands import MAX_TS
from flaredb.txn.rows import (
    DELETE,
    LOCK,
    PUT_EXPIRING,
    SUFFIX_BYTES,
    expiry_of,
    has_value,
    is_expiring_row,
    is_rollback_key,
    is_version_key,
    parse_history_key,
    records_of,
)
from flaredb.txn.view import INDEX_CF, View

PERIOD_BITS = LOGICAL_BITS + 10
PERIOD_BYTES = len(CHANGES_PREFIX) + 5
"""What precedes the encoded key."""

HAS_GARBAGE = b"\x01"

FAR_EXPIRY_MS = 600_000
"""The row of an expiry that will not happen is deleted only if it lies this far ahead. Others soon go anyway."""

_TIMES = struct.Struct(">QQ")
_NO_TS = bytes(8)
_LOCK, _DELETE = bytes([LOCK]), bytes([DELETE])

IndexRow = tuple[bytes, bytes | None]
"""Key and value; None: the row is to be deleted."""


def period_key(ts: int, later: int = 0) -> bytes:
    """Where the period of a timestamp begins, or the one that is so many ``later``."""
    return CHANGES_PREFIX + ((ts >> PERIOD_BITS) + later).to_bytes(5, "big")


def last_ts_of(row_key: bytes) -> int:
    """The last timestamp of a row's period."""
    return (int.from_bytes(row_key[len(CHANGES_PREFIX) : PERIOD_BYTES], "big") + 1 << PERIOD_BITS) - 1


def parse_row_key(row_key: bytes) -> tuple[bytes, int, int]:
    """(encoded key, ts, start_ts)."""
    ts, start_ts = _TIMES.unpack(row_key[-_TIMES.size :])
    return row_key[PERIOD_BYTES : -_TIMES.size], ts, start_ts


def next_period(view: View, first: bytes, end: bytes) -> bytes | None:
    """The beginning of the first period that has a row in [first, end)."""
    return next((row_key[:PERIOD_BYTES] for row_key, _ in view.scan(INDEX_CF, first, end, limit=1)), None)


def rows_of_writes(operations: Sequence[Operation], floor_ts: int) -> Iterator[IndexRow]:
    """The rows for a log entry that transactions have written. Older changes go into the period of ``floor_ts``.

    A commit puts the version that it replaces into the history right after its own (effects.py).
    """
    commit_ts = period = b""
    newest, last_at = None, len(operations) - 1
    for at, operation in enumerate(operations):
        if operation[1] == TXN_LATEST and operation[0] == PUT and operation[3]:
            _, _, encoded, row = operation
            if row[1:9] != commit_ts:
                commit_ts = row[1:9]
                period = period_key(max(int.from_bytes(commit_ts, "big"), floor_ts))
            if row[0] < DELETE and at < last_at and operations[at + 1][1] != TXN_HISTORY and commit_ts != _NO_TS:
                yield period + encoded + row[1:17], b""  # the same as below, but faster for loads
                continue
            # The last operation may be followed by another part of a long write.
            replaces = at == last_at or _replaces(operation, operations[at + 1])
            is_gone = row[0] >= DELETE and not has_value(row, int.from_bytes(commit_ts, "big"))
            if commit_ts != _NO_TS:
                yield period + encoded + row[1:17], HAS_GARBAGE if replaces or is_gone else b""
            if row[0] >= PUT_EXPIRING:
                yield expiry_index_key(encoded, expiry_of(row), floor_ts), HAS_GARBAGE
        elif operation[1] == TXN_HISTORY and operation[0] == PUT:
            _, _, key, row = operation
            # A delete may be that of a range, which was never written as the key's newest version.
            if not (at and _replaces(newer := operations[at - 1], operation)) or row[0] == DELETE:
                yield from rows_of_stored(TXN_HISTORY, [(key, row)], floor_ts)
                if is_expiring_row(TXN_HISTORY, key, row):  # a range delete has replaced it, and a later put says when
                    newest = _last_puts(operations) if newest is None else newest
                    put_at, until_ts = newest.get(encoded := key[:-SUFFIX_BYTES], (-1, 0))
                    if put_at > at and expiry_of(row) > (until_ts >> LOGICAL_BITS) + FAR_EXPIRY_MS:
                        yield expiry_index_key(encoded, expiry_of(row), floor_ts), None
            elif (
                row[0] >= PUT_EXPIRING
                and newer[0] == PUT
                and (expires_ms := expiry_of(row)) != expiry_of(newer[3] or None)
            ):
                if expires_ms > (int.from_bytes(commit_ts, "big") >> LOGICAL_BITS) + FAR_EXPIRY_MS:
                    yield expiry_index_key(key[:-SUFFIX_BYTES], expires_ms, floor_ts), None


def _last_puts(operations: Sequence[Operation]) -> dict[bytes, tuple[int, int]]:
    """By key: the place and the commit_ts of its last put into txn-latest."""
    return {
        each[2]: (at, int.from_bytes(each[3][1:9], "big"))
        for at, each in enumerate(operations)
        if each[0] == PUT and each[1] == TXN_LATEST
    }


def _replaces(newer: Operation, older: Operation) -> bool:
    return (
        older[1] == TXN_HISTORY
        and newer[1] == TXN_LATEST
        and older[0] == newer[0] == PUT
        and older[2][:-SUFFIX_BYTES] == newer[2]
        and is_version_key(older[2])
        and older[3][:1] not in (b"", _LOCK)
    )


def rows_of_stored(cf: int, rows: Iterable[tuple[bytes, bytes]], floor_ts: int) -> Iterator[IndexRow]:
    """The rows for versions and records whose origin is not known. Live values below ``floor_ts`` need none."""
    if cf == TXN_LATEST:
        floor = max(floor_ts, 1).to_bytes(8, "big")
        for encoded, row in [each for each in rows if each[1][1:9] >= floor or each[1][:1] >= _DELETE]:
            yield from _rows_of_version(encoded, row, floor_ts, is_listed=row[1:9] >= floor)
            if is_late_garbage(row):
                yield _row_key(encoded, int.from_bytes(row[17:25], "big"), MAX_TS, floor_ts), HAS_GARBAGE
    elif cf == TXN_HISTORY:
        for key, row in rows:
            if is_rollback_key(key):
                yield (
                    _row_key(key[:-SUFFIX_BYTES], min(parse_history_key(key).ts + 1, MAX_TS), MAX_TS, floor_ts),
                    HAS_GARBAGE,
                )
            elif is_version_key(key):
                yield from _rows_of_version(key[:-SUFFIX_BYTES], row, floor_ts, is_listed=True)


def rows_of_inserts(latest: Iterable[tuple[bytes, bytes]], floor_ts: int) -> list[IndexRow]:
    """The rows for newest versions, as if their keys had no history: a commit with a value leaves no garbage."""
    found: list[IndexRow] = []
    floor, last_times, period = max(floor_ts, 1).to_bytes(8, "big"), b"", b""
    for encoded, row in latest:
        if row >= _DELETE:
            if not has_value(row, int.from_bytes(max(row[1:9], row[17:25]), "big")):
                found += rows_of_stored(TXN_LATEST, [(encoded, row)], floor_ts)
                continue
            found.append((expiry_index_key(encoded, expiry_of(row), floor_ts), HAS_GARBAGE))
        if (times := row[1:17]) >= floor:
            if times != last_times:
                last_times, period = times, period_key(int.from_bytes(times[:8], "big"))
            found.append((period + encoded + times, b""))
    return found


class CopiedVersions:
    """Makes the rows for a snapshot, which has all newest versions before any history.

    When an older version comes, it is no longer known which commit has replaced it. So its key gets a row at the
    snapshot's last commit, and its expiry gets none if that is later.
    """

    __slots__ = ("_newest_ts", "has_expiries", "has_garbage")

    def __init__(self) -> None:
        self._newest_ts = 0
        self.has_expiries = self.has_garbage = False

    def rows_of(self, cf: int, rows: Sequence[tuple[bytes, bytes]], floor_ts: int) -> list[IndexRow]:
        """The rows for the next chunk of ``txn-latest`` or ``txn-history``."""
        if cf == TXN_LATEST:
            values = [row for _, row in rows]
            last = max(values, default=b"")
            last_kind = last[:1]
            self.has_garbage |= last_kind >= _DELETE
            self.has_expiries |= last_kind >= bytes([PUT_EXPIRING])
            is_one_kind = min(values, default=b"")[:1] == last_kind
            newest = last[1:9] if is_one_kind else max(row[1:9] for row in values)
            self._newest_ts = max(self._newest_ts, int.from_bytes(newest, "big"))
            return rows_of_inserts(rows, floor_ts)
        records = records_of(rows)
        versions = [(key[:-SUFFIX_BYTES], row) for key, row in records if is_version_key(key)]
        self._newest_ts = max([self._newest_ts, *(int.from_bytes(row[1:9], "big") for _, row in versions)])
        self.has_garbage |= bool(records)
        found = dict(rows_of_stored(cf, records, floor_ts))
        for encoded, row in versions:
            found[_row_key(encoded, self._newest_ts, MAX_TS, floor_ts)] = HAS_GARBAGE
            if (expires_ms := expiry_of(row or None)) << LOGICAL_BITS > self._newest_ts:
                found.pop(expiry_index_key(encoded, expires_ms, floor_ts), None)
            elif expires_ms:
                self.has_expiries = True
        return list(found.items())


def is_late_garbage(latest: bytes) -> bool:
    """Whether a row of txn-latest had no value when it was last restored or locked. It can go only from then on."""
    return latest[17:25] > latest[1:9] and not has_value(latest, int.from_bytes(latest[17:25], "big"))


def _rows_of_version(encoded: bytes, row: bytes, floor_ts: int, is_listed: bool) -> Iterator[IndexRow]:
    if is_listed:
        ts, start_ts = int.from_bytes(row[1:9], "big"), int.from_bytes(row[9:17], "big")
        yield _row_key(encoded, ts, MAX_TS if row[:1] == _LOCK else start_ts, floor_ts), HAS_GARBAGE
    if expires_ms := expiry_of(row or None):
        yield expiry_index_key(encoded, expires_ms, floor_ts), HAS_GARBAGE


def expiry_index_key(encoded: bytes, expires_ms: int, floor_ts: int) -> bytes:
    """The row for the expiry of a version."""
    return _row_key(encoded, min(expires_ms << LOGICAL_BITS, MAX_TS), 0, floor_ts)


def _row_key(encoded: bytes, ts: int, start_ts: int, floor_ts: int) -> bytes:
    return period_key(max(ts, floor_ts)) + encoded + _TIMES.pack(ts, start_ts)
