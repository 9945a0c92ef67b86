"""Updates of many rows."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from copy import copy
from functools import partial
from inspect import iscoroutinefunction
from itertools import islice
from typing import Any, Generic, TypeVar

import msgspec

from flaredb.client.interface import Timeout
from flaredb.client.interface.aio_transactions import Transaction
from flaredb.client.tables.aio_deletes import RangeDeletes
from flaredb.client.tables.aio_matches import Reader
from flaredb.client.tables.aio_reads import Index, OnInvalid, Query
from flaredb.client.tables.aio_rows import Rows
from flaredb.client.tables.aio_source import Source
from flaredb.client.tables.bounds import PREFIXES_MAX, Selection
from flaredb.client.tables.results import noting_stop
from flaredb.client.tables.stored import Row, prefix_range, shown_key
from flaredb.errors import KeyExistsError, TableError, TransactionTooLargeError, UniqueError
from flaredb.model.limits import MIB
from flaredb.values.formats import to_builtin
from flaredb.values.models import is_model, model_of

R = TypeVar("R")


BATCH_ROWS = 256
BATCH_BYTES = MIB
"""A batch ends with the row that takes it to this size."""


class RangeUpdates(RangeDeletes[R]):
    """The queries of a table or an index, and the update and delete of what they find."""

    async def update_range(
        self,
        change: Callable[[R], R],
        prefix: Any = (),
        *,
        start: Any = None,
        end: Any = None,
        startswith: str | bytes | None = None,
        prefixes: Iterable[Any] | None = None,
        on_invalid: OnInvalid | None = None,
        timeout: Timeout = None,
    ) -> int:
        """Apply ``change`` to the records that ``scan`` returns, write those that it changes, and return their number.

        It scans one moment. Each record that would change is then read again and updated as by ``update``, unless it
        has left the query. So ``change`` gets such a record at least twice, and must have no side effects.

        It uses many transactions, each with ``timeout``, and an error leaves the earlier ones committed. Within a
        transaction, it changes all records or none. Errors: as scan and update.
        """
        if not callable(change) or iscoroutinefunction(change):
            raise TypeError(f"update_range first takes a function of a record, and not an async one: {change!r:.80}")
        prefixes = list(islice(prefixes, PREFIXES_MAX + 1)) if isinstance(prefixes, Iterator) else prefixes
        wanted = Selection(self._declared, self._columns, prefix, prefixes, start, end, startswith)
        bounds = {"start": start, "end": end, "startswith": startswith, "prefixes": prefixes}
        scan = partial(Query.scan, prefix=prefix, on_invalid=on_invalid, **bounds)
        update = _Update(self, change, wanted, scan, timeout)
        if isinstance(self._source, Transaction):
            return await self._transact(update.at_once, timeout)
        return await update.in_batches(self._source)


class IndexWrites(Index[R], RangeUpdates[R]):
    """An index of a table, or of ``table.within(txn)``, through which records can also be updated and deleted."""


class _Update(Generic[R]):
    """One call of update_range."""

    def __init__(
        self, query: RangeUpdates[R], change: Callable[[R], R], wanted: Selection, scan: Any, timeout: Timeout
    ) -> None:
        self._query, self._change, self._wanted, self._scan, self._timeout = query, change, wanted, scan, timeout
        self._declared, self._layout = query._declared, query._declared.layout
        kind: Any = self._declared.records.kind
        self._encode: Any = model_of(kind)._dump if is_model(kind) else msgspec.json.Encoder(enc_hook=to_builtin).encode
        self._moved: set[bytes] = set()
        """The keys to which it has moved records. The snapshot may show rows there that have been deleted since."""
        self._table_id: int | None = None
        self._batch_rows = BATCH_ROWS
        self._changed = 0

    async def at_once(self, txn: Transaction) -> int:
        await self._follow_abandoned(txn)
        keys = [key async for batch in self._candidates(txn, None) for key in batch]
        return len(await self._write(txn, keys)) if keys else 0

    async def in_batches(self, db: Source) -> int:
        with noting_stop(lambda: f"the update stopped after it had changed at least {self._changed:,} rows"):
            await self._query._transact(self._follow_abandoned, self._timeout)
            async with db.snapshot(timeout=self._timeout) as moment:
                self._table_id = await self._id_of(moment)
                async for keys in self._candidates(moment, self._timeout):
                    while keys:
                        keys = await self._commit_some(keys)
        return self._changed

    async def _follow_abandoned(self, txn: Transaction) -> None:
        prefix, is_index = self._layout.rows, self._query._index is not None  # any row may be about to enter its range
        ranges = (
            [prefix_range(prefix)]
            if is_index
            else [(prefix + part.low, prefix + part.high) for part in self._wanted.parts]
        )
        await txn._run(txn._operations.follow_abandoned((), ranges))

    async def _id_of(self, reader: Reader) -> int | None:
        data = await reader.get(self._layout.definition)
        return None if data is None else self._layout.parse(data).id

    async def _candidates(self, reader: Reader, timeout: Timeout) -> AsyncIterator[list[bytes]]:
        """Iterate over batches of the keys whose records would change."""
        keyed: Any = copy(self._declared)
        decode = keyed.decode
        keyed.decode = lambda key, data: (key, data, decode(key, data))  # a class may show another key than its row has
        keys, size_bytes = [], 0
        async for key, data, record in self._scan(Query(reader, keyed, self._query._index), timeout=timeout):
            try:
                result = self._if_changed(record)
            except Exception as error:
                error.add_note(f"in row {shown_key(key)} of table {self._layout.name!r}")
                raise
            if result:
                keys.append(key)
                if len(keys) == BATCH_ROWS or (size_bytes := size_bytes + len(data)) >= BATCH_BYTES:
                    yield keys
                    keys, size_bytes = [], 0
        yield keys

    def _if_changed(self, record: R) -> tuple[R] | None:
        """The function's result, unless its JSON is the same. ``==`` would miss a change in place, or of a zone."""
        try:
            before = self._encode(record)
        except Exception:  # a class may read what it cannot write
            return (self._change(record),)
        record = self._change(record)
        try:
            return None if self._encode(record) == before else (record,)
        except Exception:  # the write explains that
            return (record,)

    async def _commit_some(self, keys: list[bytes]) -> list[bytes]:
        """Update the first keys in a transaction, and return the rest."""
        some: list[bytes] = []

        async def attempt(txn: Transaction) -> set[bytes]:
            nonlocal some
            some = keys[: max(1, len(some) // 2) if some else self._batch_rows]  # fewer rows meet fewer writers
            return await self._write(txn, some)

        while True:
            try:
                made = await self._query._transact(attempt, self._timeout)
            except TransactionTooLargeError:
                if len(some) <= 1:
                    raise
            except (KeyExistsError, UniqueError) as error:
                error.args = (f"{error}; if rows take each other's values, update them together by within(txn)",)
                raise
            else:
                self._changed += len(made)
                self._moved |= made.difference(some)
                self._batch_rows = BATCH_ROWS if len(some) == len(keys) else 2 * len(some)
                return keys[len(some) :]

    async def _write(self, txn: Transaction, keys: list[bytes]) -> set[bytes]:
        """Returns the new keys of the records that it has changed."""
        declared, layout, rows = self._declared, self._layout, Rows(txn, self._declared)
        await rows.read(key for key in keys if key not in self._moved)
        if self._table_id is not None and rows.definition.id != self._table_id:
            raise TableError(f"table {layout.name!r} was dropped during the update")
        index = None if self._query._index is None else declared.ready_index(rows.definition, self._query._index)

        def convert(key: bytes, old: Row) -> tuple[Row, R] | None:
            if index and not self._wanted.first(layout.prefix_of(index), layout.entries_if_any(index, key, old), False):
                return None
            if (result := self._if_changed(declared.record(key, msgspec.json.encode(old)))) is None:
                return None
            new = declared.records.keeping_unknown(old, declared.row(result[0]))
            return None if new == old and _sorted_json(new) == _sorted_json(old) else (new, result[0])

        made = await rows.update(convert)
        rows.changes = {key: each for key, each in rows.changes.items() if each.new is not each.old}
        await rows.write()
        return set(made)


_sorted_json = msgspec.json.Encoder(order="sorted").encode
"""Unlike ==, it tells 1 from true."""
