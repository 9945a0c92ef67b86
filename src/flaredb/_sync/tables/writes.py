"""Generated from client/tables/aio_writes.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from datetime import timedelta
from functools import partial
from typing import Any, TypeVar

import msgspec

from flaredb._sync.interface.transactions import Transaction
from flaredb._sync.tables.deletes import DELETED_AT_ONCE, Deletion
from flaredb._sync.tables.reads import TableReads
from flaredb._sync.tables.rows import Rows
from flaredb._sync.tables.trial import Purpose
from flaredb._sync.tables.updates import IndexWrites, RangeUpdates
from flaredb.client.interface import Timeout, check_exact_ttl, client_of
from flaredb.client.interface.plans import WriteBuffer
from flaredb.client.tables.new_rows import guess_new
from flaredb.client.tables.stored import Room, Row
from flaredb.txn.clauses import WRITTEN_ROWS_MAX

R = TypeVar("R")


Ttl = float | timedelta

ASSUMED_ROWS_MAX = 32
NEW_PUTS_MIN = 4
"""An insert first tries to commit without reading (new_rows.py). So does a put of a few rows, after so many that
replaced none. A put of more rows is a load. Loads are counted apart, and guess up to WRITTEN_ROWS_MAX rows."""

NEW_LOADS_MAX = 16
"""Each wrong guess of a load doubles the number of loads that must replace no row before the next, up to this."""


class TableWrites(TableReads[R], RangeUpdates[R]):
    """The reads and writes of a table, and of ``table.within(txn)``. A row and its index entries change atomically.

    ``ttl``: seconds or a timedelta until a record expires, together with its entries. Stored fields that the record's
    class does not know are kept. ``timeout`` of a write: seconds for the whole call.

    Errors: also UniqueError and KeyExistsError, after which a transaction can continue; CodecError for a record that
    could not be read back, would lose data, does not fit a stored index, or has None in its key or the other kind of
    datetime; IndexNotReadyError while a ``Unique`` is not built; TableError if the class stores a field in another way.
    """

    def index(self, name: str) -> IndexWrites[R]:
        """A declared index. Does no I/O. Errors: ValueError if no index has that name."""
        return IndexWrites(self._source, self._declared, self._declared.index(name).name)

    def insert(self, record: R, *, ttl: Ttl | None = None, timeout: Timeout = None) -> None:
        """Write a new record. Errors: KeyExistsError if a record with its key exists."""
        self._put([record], ttl, timeout, is_insert=True)

    def put(self, record: R, *, ttl: Ttl | None = None, timeout: Timeout = None) -> None:
        """Write a record, replacing any with the same key. Without ``ttl`` it never expires."""
        self._put([record], ttl, timeout, is_insert=False)

    def put_many(self, records: Iterable[R], *, ttl: Ttl | None = None, timeout: Timeout = None) -> None:
        """Write all records, or none. If a key is given twice, its last record counts."""
        self._put(records, ttl, timeout, is_insert=False)

    def update(self, key: Any, change: Callable[[R], R], *, timeout: Timeout = None) -> R | None:
        """Write ``change(record)`` in place of a record, and return it; None if there is none. It keeps its expiry.

        ``change`` is called again after a conflict, so it must have no side effects. If it changes the key, the record
        moves. Errors: KeyExistsError if the new key has a record.
        """

        def work(rows: Rows[R]) -> R | None:
            return next(iter((rows.update(partial(self._declared.changed, change))).values()), None)

        return self._write([self._declared.packed_key(key)], work, timeout)

    def delete(self, key: Any, *, timeout: Timeout = None) -> bool:
        """Remove a record. False if there was none."""

        def work(rows: Rows[R]) -> bool:
            (change,) = rows.changes.values()
            change.new = None
            return change.old is not None

        return self._write([self._declared.packed_key(key)], work, timeout, "delete")

    def delete_many(self, keys: Iterable[Any], *, timeout: Timeout = None) -> int:
        """Remove the records of many keys, all or none, and return how many there were."""
        prefix = self._declared.layout.rows
        names = self._buffer().collect((prefix + key, None) for key in self._declared.packed_keys(keys))
        wanted = [name[len(prefix) :] for name in names]

        def work(txn: Transaction) -> int:
            if txn._operations.txn.is_pessimistic:  # the first read fixes its snapshot, which must follow all locks
                for at in range(0, len(wanted), DELETED_AT_ONCE):
                    txn.lock(*(prefix + key for key in wanted[at : at + DELETED_AT_ONCE]))
            with Deletion(txn).all_or_none() as deletion:
                for at in range(0, len(wanted), DELETED_AT_ONCE):
                    self._delete_all(txn, wanted[at : at + DELETED_AT_ONCE], deletion)
            return deletion.rows

        return self._transact(work, timeout)

    def expire(self, key: Any, ttl: Ttl | None, *, timeout: Timeout = None) -> bool:
        """Make a record expire after ``ttl``, or never if that is None. Returns False if there is no such record."""
        check_exact_ttl(ttl)

        def work(rows: Rows[R]) -> bool:
            (change,) = rows.changes.values()
            change.ttl = ttl
            return change.old is not None

        return self._write([self._declared.packed_key(key)], work, timeout)

    def _put(self, records: Iterable[R], ttl: Ttl | None, timeout: Timeout, is_insert: bool) -> None:
        keyed = ((self._declared.key_of(row), row) for row in map(self._declared.row, records))
        self._put_rows(keyed, ttl, timeout, is_insert)

    def _put_rows(
        self,
        new: Iterable[tuple[bytes, Row]],
        ttl: Ttl | None,
        timeout: Timeout,
        is_insert: bool,
        put: Callable[[Rows[R]], None] | None = None,
        purpose: Purpose = "put",
    ) -> None:
        """``put``: sets the changes once the stored rows are read. By default, the new rows replace those."""
        check_exact_ttl(ttl)
        declared = self._declared
        given: dict[bytes, Row] = {}

        def pairs() -> Iterator[tuple[bytes, bytes]]:
            for key, row in new:
                given[key] = row
                yield declared.layout.rows + key, msgspec.json.encode(row)

        collected = self._buffer().collect(pairs())
        is_load = len(given) > ASSUMED_ROWS_MAX
        if is_load:
            expects_new = declared.new_loads >= declared.new_loads_min
        else:
            expects_new = is_insert or declared.new_puts >= NEW_PUTS_MIN

        def count(has_replaced: bool) -> None:
            declared.new_puts = 0 if has_replaced else declared.new_puts + 1
            if is_load:
                declared.new_loads = 0 if has_replaced else declared.new_loads + 1

        def work(txn: Transaction) -> None:
            rows = Rows(txn, declared)
            rows.read(given, "write" if is_insert else purpose)
            if put is not None:
                put(rows)
            else:
                for key, row in given.items():
                    rows.put(key, row, ttl, is_insert)
            rows.write()
            declared.assumed = rows.settled_definition()
            count(any(each.data for each in rows.changes.values()))

        def after_wrong_guess(txn: Transaction) -> None:
            if is_load and declared.new_loads and txn._operations._retries.has_lost:  # else the guess was not sent
                declared.new_loads, declared.new_loads_min = 0, min(2 * declared.new_loads_min, NEW_LOADS_MAX)
            txn.join().make_one_call()
            work(txn)

        source, may_guess = self._source, expects_new and 0 < len(given) <= WRITTEN_ROWS_MAX
        room = Room(client_of(source).options.transaction_bytes_max)
        if isinstance(source, Transaction) or not (
            may_guess and (guess := guess_new(declared, given, collected, ttl, room))
        ):
            self._transact(work, timeout)
        elif source._write_if(guess, after_wrong_guess, timeout):
            count(has_replaced=False)

    def _buffer(self) -> WriteBuffer:
        """Counts what a call is given, so that it reads no more than a transaction can hold."""
        return WriteBuffer(client_of(self._source).options)

    def _write[T](
        self, keys: list[bytes], work: Callable[[Rows[R]], T], timeout: Timeout, purpose: Purpose = "write"
    ) -> T:
        def in_transaction(txn: Transaction) -> T:
            rows = Rows(txn, self._declared)
            rows.read(keys, purpose)
            result = work(rows)
            rows.write()
            return result

        return self._transact(in_transaction, timeout)
