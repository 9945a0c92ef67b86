"""Finds what had become of the transactions whose locks a backup holds, by txn/status_rule.py. No I/O."""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from flaredb.model.commands import PUT, TXN_CFS, TXN_HISTORY, TXN_LATEST, TXN_LOCK, Operation
from flaredb.txn.commands import MAX_TS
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
from flaredb.txn.status_rule import RowsOf, State, TxnStatus, ended, evidence_on, stored_status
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


class WrittenKeys:
    """The encoded keys on which some transactions have a prewritten lock or a commit record."""

    def __init__(self, txns: Iterable[Txn]) -> None:
        self.by_start: dict[int, set[bytes]] = {start_ts: set() for start_ts, _ in txns}

    def see(self, cf: int, key: bytes, value: bytes) -> None:
        """Take a transactional row."""
        if not value or (cf == TXN_HISTORY and parse_history_key(key).is_value):
            return
        found = decode_lock(value) if cf == TXN_LOCK else decode_version(value)
        if found.start_ts in self.by_start and not (isinstance(found, Lock) and found.is_pessimistic):
            self.by_start[found.start_ts].add(split_key(cf, key))


class Inquiry:
    """Gathers the evidence about some transactions. It keeps only their rows, so one pass over a region is enough."""

    def __init__(self, locks: Iterable[Row], known: Outcomes | None = None, as_of: int = 0) -> None:
        """``locks``: rows of txn-lock. Transactions that began after ``as_of``, if it is given, need no evidence."""
        self.outcomes: Outcomes = dict(known or {})
        self.open: dict[Txn, tuple[bytes, Lock]] = {}
        """The transactions without an outcome so far, each with a user's key and its lock."""
        self.maybe_partial: Outcomes = {}
        """Transactions that have committed by now, but may have written further keys after the backup."""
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

    def ask_later(self, later_rows: RowsOf, before: int, after: int, safe_point: int) -> list[bytes]:
        """Decide by what the cluster shows now of keys outside a backup made between two timestamps.

        Records may be gone by now, so only those that are there count. A rollback below the GC safe point does not: a
        reader may have written it after the commit record was removed. Returns the users' keys that are needed next.
        """
        missing: list[bytes] = []

        def rows_of(key: bytes) -> View | None:
            return self._rows_of(key) or later_rows(key)

        for txn, (_, lock) in list(self.open.items()):
            status = stored_status(lock, rows_of)
            primary = evidence_on(lock.primary, lock.start_ts, rows_of)
            is_waiting = not isinstance(primary, TxnStatus) and not primary.use_async_commit
            # A commit timestamp from PD is taken after all prewrites; that of an async commit can be older than they.
            # Its primary lists them, so it is still open only if the backup has all that are in its range.
            is_whole = self._rows_of(lock.primary) is not None if lock.use_async_commit else status.commit_ts <= before
            if 0 < status.commit_ts <= after and not is_whole:
                self.maybe_partial[txn] = status.commit_ts
            elif status.commit_ts or is_waiting or (status.state is State.ROLLED_BACK and lock.start_ts > safe_point):
                self._close(txn, status.commit_ts if status.commit_ts <= after else 0)
            missing += status.missing
        return missing

    def compare_keys(self, then: WrittenKeys, now: WrittenKeys, safe_point: int) -> None:
        """Decide ``maybe_partial`` by the keys of the restored range, in the backup and in the cluster."""
        for txn, commit_ts in self.maybe_partial.items():
            locked, written = then.by_start[txn[0]], now.by_start[txn[0]]
            if written - locked:
                self._close(txn, 0)
            elif written == locked and commit_ts > safe_point:
                self._close(txn, commit_ts)

    def assume(self, is_committed: bool) -> None:
        """Give all open transactions the outcome that the user has chosen."""
        for txn in list(self.open):
            self._close(txn, self.maybe_partial.get(txn, self._earliest[txn]) if is_committed else 0)

    def _decide(self) -> list[bytes]:
        missing: set[bytes] = set()
        for txn, (_, lock) in list(self.open.items()):
            status = stored_status(lock, self._rows_of)
            if status.state is State.UNKNOWN and lock.start_ts in self._commits:
                status = ended(self._commits[lock.start_ts])
            if status.state is State.UNKNOWN:
                missing.update(map(encode_key, status.missing))
            else:
                self._close(txn, status.commit_ts)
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
