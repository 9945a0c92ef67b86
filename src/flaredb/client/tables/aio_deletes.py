"""Deletes of many rows."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, TypeVar

from flaredb.client.interface import Timeout, empty_bound
from flaredb.client.interface.aio_transactions import Transaction
from flaredb.client.tables.aio_matches import Reader
from flaredb.client.tables.aio_reads import BYTES_AT_ONCE, Query
from flaredb.client.tables.aio_rows import Rows
from flaredb.client.tables.aio_source import Source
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

    async def delete_range(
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

        async def follow_abandoned(txn: Transaction) -> None:
            await txn._run(txn._operations.follow_abandoned((), [rows]))

        if in_batches:
            return await self._delete_in_batches(query, follow_abandoned, timeout)

        async def work(txn: Transaction) -> int:
            await follow_abandoned(txn)
            with Deletion(txn).all_or_none() as deletion:
                if everything and self._index is None and await self._may_empty(txn):
                    await self._empty(txn, deletion)
                else:
                    async for keys in self._keys(txn, query, None, DELETED_AT_ONCE):
                        await self._delete_all(txn, keys, deletion, wanted)
            return deletion.rows

        return await self._transact(work, timeout)

    async def _may_empty(self, txn: Transaction) -> bool:
        """Whether all rows and all entries can go as two ranges, of which either may be deleted key by key.

        Only a serializable transaction notices a new key in such a range. And the batch of a build fails only if its
        very entries are deleted, which may not exist yet.
        """
        if txn._operations.txn.reads is None or (data := await txn.get(self._declared.layout.definition)) is None:
            return False
        definition = self._declared.definition(data)  # another one if this delete raises the version
        return definition == self._declared.layout.parse(data) and all(index.ready for index in definition.indexes)

    async def _empty(self, txn: Transaction, deletion: Deletion) -> None:
        layout = self._declared.layout
        deletion.rows = await txn.count(*prefix_range(layout.rows))
        for prefix in (layout.rows, layout.below("index"), layout.originals) if deletion.rows else (layout.originals,):
            await txn.delete_range(*prefix_range(prefix))

    async def _delete_in_batches(
        self, query: Selection, follow_abandoned: Callable[[Transaction], Awaitable[None]], timeout: Timeout
    ) -> int:
        if isinstance(self._source, Transaction):
            raise ValueError("a delete in batches cannot be a part of a transaction")
        deleted, layout = 0, self._declared.layout
        fitting = WRITTEN_ROWS_MAX // (2 + 2 * len(self._declared.indexes)) or 1  # into one conditional write

        async def table_id(reader: Reader) -> int | None:
            data = await reader.get(layout.definition)
            return None if data is None else layout.parse(data).id

        async def batch(txn: Transaction, keys: list[bytes]) -> tuple[int, list[bytes]]:
            # Rows may be left without a definition.
            if first_id is not None and await table_id(txn) != first_id:
                raise TableError(f"table {layout.name!r} was dropped during the delete")
            return await self._delete_some(txn, keys, query.parts[0])

        async def delete(keys: list[bytes]) -> None:
            nonlocal deleted
            try:
                while keys:
                    rows, keys = await self._transact(partial(batch, keys=keys), timeout)
                    deleted += rows
            except TransactionTooLargeError:
                if len(keys) == 1:
                    raise
                await delete(keys[: len(keys) // 2])
                await delete(keys[len(keys) // 2 :])

        try:
            async with self._source.snapshot(timeout=timeout) as moment:
                first_id = await table_id(moment)
            await self._transact(follow_abandoned, timeout)
            async with self._source.snapshot(timeout=timeout) as moment:
                async for keys in self._keys(moment, query, timeout, min(fitting, DELETED_AT_ONCE)):
                    await delete(keys)
        except ClientError as error:
            error.args = (f"{error}; stopped after {deleted:,} rows: delete the range again",)
            raise
        return deleted

    async def _keys(self, reader: Reader, query: Selection, timeout: Timeout, count: int) -> AsyncIterator[list[bytes]]:
        """Iterate over lists of the primary keys in a range."""
        index = await self._open(reader, query, timeout)
        prefix = self._declared.layout.prefix_of(index)
        keys = []
        for _, low, high in query.ranges(prefix):
            found: Any = reader.scan(low, high, keys_only=index is None, timeout=timeout)  # type: ignore[call-overload]
            async for each in found:
                keys.append(each[len(prefix) :] if index is None else each[1])
                if len(keys) == count:
                    yield keys
                    keys = []
        if keys:
            yield keys

    async def _delete_all(
        self, txn: Transaction, keys: list[bytes], deletion: Deletion, wanted: Bounds | None = None
    ) -> None:
        while keys:
            rows, keys = await self._delete_some(txn, keys, wanted)
            deletion.rows += rows

    async def _delete_some(self, txn: Transaction, keys: list[bytes], wanted: Bounds | None) -> tuple[int, list[bytes]]:
        """Remove rows that exist and, since they were found, have not left the range of the index.

        Returns their number, and the keys that are left for another batch.
        """
        rows, layout = Rows(txn, self._declared), self._declared.layout
        left: set[bytes] = set()
        if len(keys) > 1 and not txn._operations.txn.is_pessimistic:  # its snapshot must follow its locks
            names = [layout.definition, *(layout.rows + key for key in keys)]
            await txn._run(txn._operations.follow_abandoned(names[1:]))
            left = await txn._run(txn._operations.prefetch_some(names, BYTES_AT_ONCE))
        await rows.read((key for key in keys if layout.rows + key not in left), "delete")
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
        await rows.write()
        return len(doomed), [key for key in keys if layout.rows + key in left]

    async def _transact[T](self, work: Callable[[Transaction], Awaitable[T]], timeout: Timeout) -> T:
        """Do ``work`` as one call of the caller's transaction, or else in one of its own."""

        async def alone(txn: Transaction, timeout: Timeout = None) -> T:
            async with txn.join().order.alone():
                with txn.join().limited(timeout):
                    return await work(txn)

        async def own(txn: Transaction) -> T:
            txn.join().make_one_call()
            return await alone(txn)

        if isinstance(self._source, Transaction):
            return await alone(self._source, timeout)
        return await self._source.run_transaction(own, timeout=timeout)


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

    async def prepare(self, _txn: Transaction) -> None:
        """Errors: always TableError."""
        raise TableError("a delete of many rows has failed half way, so its transaction cannot commit")
