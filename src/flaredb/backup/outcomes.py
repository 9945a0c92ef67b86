"""Finds what had become of the transactions whose locks a backup holds, by the rule of txn/fate.py. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from flaredb.model.commands import PUT, TXN_CFS, TXN_HISTORY, TXN_LATEST, TXN_LOCK, Operation
from flaredb.txn.commands import MAX_TS
from flaredb.txn.fate import Fate, RowsOf, State, ended, evidence_on, fate_of
from flaredb.txn.rows import (
    DELETE,
    HEAD_BYTES,
    Lock,
    decode_key,
    decode_lock,
    decode_version,
    encode_key,
    encode_version,
    parse_history_key,
    split_key,
    version_key,
)
from flaredb.txn.view import MemoryRows, View

Row = tuple[bytes, bytes]
Txn = tuple[int, bytes]
"""start_ts and primary key."""

Outcomes = dict[Txn, int]
"""commit_ts by transaction; 0: it had not committed."""

_SEE_HISTORY = encode_version(DELETE, 0, 0, MAX_TS)
"""A row of txn-latest that leaves all records to txn-history."""


class Section(NamedTuple):
    """The rows of a region, or of a part of it, at the moment of a backup."""

    start: bytes
    end: bytes
    """It has all transactional rows of the encoded keys [start, end). Empty: no bound."""

    rows: Callable[[int], Iterable[Row]]
    """Column family -> its rows in key order."""


def holds(start: bytes, end: bytes, key: bytes) -> bool:
    """True if the key is in [start, end); an empty end is no bound."""
    return start <= key and (not end or key < end)


class Inquiry:
    """Gathers the evidence about some transactions. It keeps only their rows, so one pass over a region is enough."""

    def __init__(self, locks: Iterable[Row], known: Outcomes | None = None, as_of: int = 0) -> None:
        """``locks``: rows of txn-lock. Transactions that began after ``as_of``, if it is given, need no evidence."""
        self.outcomes: Outcomes = dict(known or {})
        self.open: dict[Txn, tuple[bytes, Lock]] = {}
        """The transactions without an outcome so far, each with a user's key and its lock."""
        self._earliest: Outcomes = {}
        for encoded, value in locks:
            lock = decode_lock(value)
            txn = lock.start_ts, lock.primary
            if 0 < as_of < lock.start_ts:
                self.outcomes[txn] = 0
            elif not lock.is_pessimistic and txn not in self.outcomes:
                self.open.setdefault(txn, (decode_key(encoded), lock))
                floor = max(lock.start_ts + 1, lock.for_update_ts + 1, lock.min_commit_ts)
                self._earliest[txn] = max(self._earliest.get(txn, 0), floor)
        self._rows = MemoryRows()
        self._commits: dict[int, int] = {}
        self._covered: set[tuple[bytes, bytes]] = set()

    def search(self, sections: Sequence[Section]) -> list[bytes]:
        """Read the sections that decide. Returns the encoded keys that are needed and in none of them."""
        while True:
            missing = self._decide()
            wanted = [each for each in sections if any(holds(each.start, each.end, key) for key in missing)]
            if not wanted:
                return missing
            for section in wanted:
                self.read(section)

    def search_commits(self, sections: Sequence[Section]) -> None:
        """Read all sections: without the primary, a commit record on any other key shows the outcome."""
        for section in sections:
            if self.open and section[:2] not in self._covered:
                self.read(section)
                self._decide()

    def read(self, section: Section) -> None:
        """Take the evidence that a section has."""
        starts = {start_ts for start_ts, _ in self.open}
        for cf in TXN_CFS:
            for key, value in section.rows(cf):
                self._see(cf, key, value, starts)
        self._covered.add(section[:2])

    def ask_later(self, later_rows: RowsOf, timestamp: int, safe_point: int) -> list[bytes]:
        """Decide by what the cluster shows now of keys outside the backup of ``timestamp``.

        Records may be gone by now, so only those that are there count. A rollback below the GC safe point does not: a
        reader may have written it after the commit record was removed. Returns the users' keys that are needed next.
        """
        missing: list[bytes] = []

        def rows_of(key: bytes) -> View | None:
            return self._rows_of(key) or later_rows(key)

        for txn, (_, lock) in list(self.open.items()):
            fate = fate_of(lock, rows_of)
            primary = evidence_on(lock.primary, lock.start_ts, rows_of)
            is_waiting = not isinstance(primary, Fate) and not primary.use_async_commit
            if fate.commit_ts or is_waiting or (fate.state is State.ROLLED_BACK and lock.start_ts > safe_point):
                self._close(txn, fate.commit_ts if fate.commit_ts <= timestamp else 0)
            missing += fate.missing
        return missing

    def assume(self, is_committed: bool) -> None:
        """Give all open transactions the outcome that the user has chosen."""
        for txn in list(self.open):
            self._close(txn, self._earliest[txn] if is_committed else 0)

    def _decide(self) -> list[bytes]:
        missing: set[bytes] = set()
        for txn, (_, lock) in list(self.open.items()):
            fate = fate_of(lock, self._rows_of)
            if fate.state is State.UNKNOWN and lock.start_ts in self._commits:
                fate = ended(self._commits[lock.start_ts])
            if fate.state is State.UNKNOWN:
                missing.update(map(encode_key, fate.missing))
            else:
                self._close(txn, fate.commit_ts)
        return sorted(missing)

    def _close(self, txn: Txn, commit_ts: int) -> None:
        self.outcomes[txn] = commit_ts
        del self.open[txn]

    def _rows_of(self, key: bytes) -> View | None:
        encoded = encode_key(key)
        return self._rows if any(holds(*bounds, encoded) for bounds in self._covered) else None

    def _see(self, cf: int, key: bytes, value: bytes, starts: set[int]) -> None:
        if cf == TXN_HISTORY and parse_history_key(key).is_value:
            return
        if cf == TXN_LOCK or not value:  # a rollback record is empty
            if (decode_lock(value).start_ts if value else parse_history_key(key).ts) in starts:
                self._rows.apply([(PUT, cf, key, value)])
        elif (version := decode_version(value)).start_ts in starts:
            encoded = split_key(cf, key)
            record: Operation = (PUT, TXN_HISTORY, version_key(encoded, version.commit_ts), value[:HEAD_BYTES])
            self._rows.apply([record, (PUT, TXN_LATEST, encoded, _SEE_HISTORY)])
            self._commits[version.start_ts] = version.commit_ts
