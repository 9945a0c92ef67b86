"""Generated from client/tables/aio_deletes.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, TypeVar

from flaredb._sync.interface.transactions import Transaction
from flaredb._sync.tables.matches import Reader
from flaredb._sync.tables.reads import BYTES_AT_ONCE, Query
from flaredb._sync.tables.rows import Rows
from flaredb._sync.tables.source import Source
from flaredb.client.interface import Timeout, empty_bound
from flaredb.client.tables.bounds import Bounds, Selection, whole_bound
from flaredb.client.tables.declaration import as_tuple
from flaredb.client.tables.stored import prefix_range
from flaredb.client.views.coding import check_deleted_tuples
from flaredb.errors import ClientError, ClosedError, TableError, TransactionTooLargeError
from flaredb.txn.clauses import WRITTEN_ROWS_MAX

R = TypeVar("R")


DELETED_AT_ONCE = 1024
"""At most so many rows are in memory, to find their index entries; fewer if they exceed BYTES_AT_ONCE."""


class RangeDeletes(Query[R]):
    """The queries of a table or an index, and the delete of what they find."""

    _source: Source | Transaction

    def delete_range(
        self,
        prefix: Any = (),
        *,
        start: Any = None,
        end: Any = None,
        startswith: str | bytes | None = None,
        everything: bool = False,
        in_batches: bool = False,
        timeout: Timeout = None,
    ) -> int:
        """Remove the records that ``scan`` returns for these arguments, all or none, and return how many there were.

        To remove all records, pass ``everything=True``. ``in_batches``: use many transactions, each with ``timeout``,
        for more than one can hold. Records that others add meanwhile then stay. Errors: TransactionTooLargeError.

        An empty ``start``, ``end`` or ``startswith`` raises ValueError, because it is usually a variable that was not
        set.
        """
        query = Selection(self._declared, self._columns, prefix, None, start, end, startswith)
        (wanted,), values = query.parts, as_tuple(prefix)
        bounds = (None if bound is None else whole_bound(values, bound) for bound in (start, end))
        check_deleted_tuples(values, *bounds)
        if startswith is not None and not startswith:
            raise empty_bound("startswith")
        if bool(everything) == bool(values or start is not None or end is not None or startswith):
            raise ValueError(
                f"table {self._declared.layout.name!r}: delete_range needs a range or else everything=True"
            )
        key_prefix = self._declared.layout.rows  # any row may be about to enter the range of an index
        rows = (key_prefix + wanted.low, key_prefix + wanted.high) if self._index is None else prefix_range(key_prefix)

        def follow_abandoned(txn: Transaction) -> None:
            txn._run(txn._operations.follow_abandoned((), [rows]))

        if in_batches:
            return self._delete_in_batches(query, follow_abandoned, timeout)

        def work(txn: Transaction) -> int:
            follow_abandoned(txn)
            with Deletion(txn).all_or_none() as deletion:
                if everything and self._index is None and self._may_empty(txn):
                    self._empty(txn, deletion)
                else:
                    for keys in self._keys(txn, query, None, DELETED_AT_ONCE):
                        self._delete_all(txn, keys, deletion, wanted)
            return deletion.rows

        return self._transact(work, timeout)

    def _may_empty(self, txn: Transaction) -> bool:
        """Whether all rows and all entries can go as two ranges, of which either may be deleted key by key.

        Only a serializable transaction notices a new key in such a range. And the batch of a build fails only if its
        very entries are deleted, which may not exist yet.
        """
        if txn._operations.txn.reads is None or (data := txn.get(self._declared.layout.definition)) is None:
            return False
        definition = self._declared.definition(data)  # another one if this delete raises the version
        return definition == self._declared.layout.parse(data) and all(index.ready for index in definition.indexes)

    def _empty(self, txn: Transaction, deletion: Deletion) -> None:
        layout = self._declared.layout
        deletion.rows = txn.count(*prefix_range(layout.rows))
        for prefix in (layout.rows, layout.below("index"), layout.originals) if deletion.rows else (layout.originals,):
            txn.delete_range(*prefix_range(prefix))

    def _delete_in_batches(
        self, query: Selection, follow_abandoned: Callable[[Transaction], None], timeout: Timeout
    ) -> int:
        if isinstance(self._source, Transaction):
            raise ValueError("a delete in batches cannot be a part of a transaction")
        deleted, layout = 0, self._declared.layout
        fitting = WRITTEN_ROWS_MAX // (2 + 2 * len(self._declared.indexes)) or 1  # into one conditional write

        def table_id(reader: Reader) -> int | None:
            data = reader.get(layout.definition)
            return None if data is None else layout.parse(data).id

        def batch(txn: Transaction, keys: list[bytes]) -> tuple[int, list[bytes]]:
            # Rows may be left without a definition.
            if first_id is not None and table_id(txn) != first_id:
                raise TableError(f"table {layout.name!r} was dropped during the delete")
            return self._delete_some(txn, keys, query.parts[0])

        def delete(keys: list[bytes]) -> None:
            nonlocal deleted
            try:
                while keys:
                    rows, keys = self._transact(partial(batch, keys=keys), timeout)
                    deleted += rows
            except TransactionTooLargeError:
                if len(keys) == 1:
                    raise
                delete(keys[: len(keys) // 2])
                delete(keys[len(keys) // 2 :])

        try:
            with self._source.snapshot(timeout=timeout) as moment:
                first_id = table_id(moment)
            self._transact(follow_abandoned, timeout)
            with self._source.snapshot(timeout=timeout) as moment:
                for keys in self._keys(moment, query, timeout, min(fitting, DELETED_AT_ONCE)):
                    delete(keys)
        except ClientError as error:
            error.args = (f"{error}; stopped after {deleted:,} rows: delete the range again",)
            raise
        return deleted

    def _keys(self, reader: Reader, query: Selection, timeout: Timeout, count: int) -> Iterator[list[bytes]]:
        """Iterate over lists of the primary keys in a range."""
        index = self._open(reader, query, timeout)
        prefix = self._declared.layout.prefix_of(index)
        keys = []
        for _, low, high in query.ranges(prefix):
            found: Any = reader.scan(low, high, keys_only=index is None, timeout=timeout)  # type: ignore[call-overload]
            for each in found:
                keys.append(each[len(prefix) :] if index is None else each[1])
                if len(keys) == count:
                    yield keys
                    keys = []
        if keys:
            yield keys

    def _delete_all(
        self, txn: Transaction, keys: list[bytes], deletion: Deletion, wanted: Bounds | None = None
    ) -> None:
        while keys:
            rows, keys = self._delete_some(txn, keys, wanted)
            deletion.rows += rows

    def _delete_some(self, txn: Transaction, keys: list[bytes], wanted: Bounds | None) -> tuple[int, list[bytes]]:
        """Remove rows that exist and, since they were found, have not left the range of the index.

        Returns their number, and the keys that are left for another batch.
        """
        rows, layout = Rows(txn, self._declared), self._declared.layout
        left: set[bytes] = set()
        if len(keys) > 1 and not txn._operations.txn.is_pessimistic:  # its snapshot must follow its locks
            names = [layout.definition, *(layout.rows + key for key in keys)]
            txn._run(txn._operations.follow_abandoned(names[1:]))
            left = txn._run(txn._operations.prefetch_some(names, BYTES_AT_ONCE))
        rows.read((key for key in keys if layout.rows + key not in left), "delete")
        doomed = {key: change for key, change in rows.changes.items() if change.old is not None}
        if wanted is not None and self._index is not None:
            index = self._declared.ready_index(rows.definition, self._index)
            begin = len(layout.entries_of(index))
            doomed = {
                key: change
                for key, change in doomed.items()
                if any(wanted.covers(entry[begin:]) for entry in layout.entries_if_any(index, key, change.old))
            }
        rows.changes = doomed
        for change in doomed.values():
            change.new = None
        rows.write()
        return len(doomed), [key for key in keys if layout.rows + key in left]

    def _transact[T](self, work: Callable[[Transaction], T], timeout: Timeout) -> T:
        """Do ``work`` as one call of the caller's transaction, or else in one of its own."""

        def alone(txn: Transaction, timeout: Timeout = None) -> T:
            with txn.join().order.alone(), txn.join().limited(timeout):
                return work(txn)

        def own(txn: Transaction) -> T:
            txn.join().make_one_call()
            return alone(txn)

        if isinstance(self._source, Transaction):
            return alone(self._source, timeout)
        return self._source.run_transaction(own, timeout=timeout)


class Deletion:
    """Counts the rows of a delete in several steps, and keeps a transaction from committing only some of them."""

    def __init__(self, txn: Transaction) -> None:
        self._txn = txn
        self.rows = 0

    @contextmanager
    def all_or_none(self) -> Iterator[Deletion]:
        """The block of the steps."""
        try:
            yield self
        except BaseException:
            if self.rows:
                with suppress(ClosedError):
                    self._txn.join().add(self, self)
            raise

    def prepare(self, _txn: Transaction) -> None:
        """Errors: always TableError."""
        raise TableError("a delete of many rows has failed half way, so its transaction cannot commit")
