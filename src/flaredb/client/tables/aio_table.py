"""Tables."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, TypeVar, overload

from flaredb.client.interface import Timeout, as_bytes, client_of
from flaredb.client.interface.aio_transactions import Snapshot, Transaction, UncheckedReads
from flaredb.client.interface.plans import repeatable
from flaredb.client.tables.aio_check import check_table
from flaredb.client.tables.aio_jobs import BATCH_ROWS, BUILD_ROWS, Jobs
from flaredb.client.tables.aio_reads import TableReads
from flaredb.client.tables.aio_source import Source
from flaredb.client.tables.aio_trial import check_upgrade, check_views
from flaredb.client.tables.aio_writes import TableWrites, Ttl
from flaredb.client.tables.bounds import Bounds
from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.records import record_type
from flaredb.client.tables.results import Progress, TableCheck
from flaredb.client.views.aio_transaction import TypedSnapshot, TypedTransaction, TypedUnchecked
from flaredb.client.views.aio_watch import TypedWatch
from flaredb.client.views.coding import Coding
from flaredb.client.views.joining import joined
from flaredb.codecs import Codec

R = TypeVar("R")


OnProgress = Callable[[Progress], object]


class Table(TableWrites[R]):
    """Records with a primary key and indexes, from ``db.table``. Each call is a transaction, retried after conflicts.

    Writes maintain all indexes that are stored with the table, even those that this program does not declare.
    """

    _source: Source

    def __init__(self, db: Source, declared: Declaration[R]) -> None:
        """See Database.table."""
        if client_of(db) is db:
            raise TypeError("raw data has no tables: use a database from flaredb.open()")
        super().__init__(db, declared)

    @property
    def name(self) -> str:
        """As it was declared."""
        return self._declared.layout.name

    def __repr__(self) -> str:
        return f"<Table {self.name!r} of {self._source!r}>"

    @overload
    def within(self, txn: Transaction | TypedTransaction[Any, Any]) -> TableWrites[R]: ...
    @overload
    def within(
        self, txn: Snapshot | TypedSnapshot[Any, Any] | UncheckedReads | TypedUnchecked[Any, Any]
    ) -> TableReads[R]: ...
    def within(self, txn: Any) -> TableReads[R]:
        """This table as a part of a transaction or snapshot, or its reads in ``txn.unchecked``.

        Errors: ValueError if that belongs to another database.
        """
        found = joined(self._source, txn, (Transaction, Snapshot, UncheckedReads))
        if isinstance(found, Transaction):
            return TableWrites(found, self._declared)
        return TableReads(found, self._declared)

    async def watch(
        self,
        prefix: Any = (),
        *,
        after: str | int | Snapshot | TypedSnapshot[Any, Any] | None = None,
        old_values: bool = False,
        timeout: Timeout = None,
    ) -> TypedWatch[Any, R]:
        """Begin to watch the records whose key begins with ``prefix``, as Database.watch does.

        An event's ``key`` is a tuple, or a plain value if the table's key was declared as one name.
        """
        declared, rows = self._declared, self._declared.layout.rows
        wanted = Bounds(declared, declared.key, prefix)
        await self._confirm_key(timeout)
        behind = after.raw if isinstance(after, TypedSnapshot) else after
        watch = await self._source.watch(
            rows + wanted.low, rows + wanted.high, after=behind, old_values=old_values, timeout=timeout
        )
        if declared.versions.current > 1:
            watch._check_values = self._confirm_version
        codec = Codec(
            declared.packed_key, declared.unpacked_key, declared.records.encode, partial(declared.decode, None)
        )
        return TypedWatch(watch, Coding(codec, rows), after)

    async def load(
        self,
        source: Any,
        *,
        ttl: Ttl | None = None,
        last_wins: bool = False,
        is_json: Mapping[str, bool] | None = None,
        timeout: Timeout = None,
    ) -> int:
        """Write any number of rows in batches, and return how many there were.

        A stored row keeps the fields that the source does not name, and without ``ttl`` its expiry.

        ``source``: Arrow data, such as a frame of pandas or Polars or a result of DuckDB; the path of a Parquet file,
        or of a folder of them; or an iterable of records, dicts or Arrow data. The asyncio client also takes an
        asynchronous iterable. ``last_wins``: a key may occur again, and its rows take effect in their order.
        ``is_json``: for fields that can hold text and other values, whether the text in their column is JSON.

        The whole source is converted first, into a temporary file if it is large, so a flaw in it changes nothing. The
        writes are not atomic, but a load is safe to repeat, with a new cursor or generator. In a transaction, use
        ``put_many``. ``timeout``: seconds for each batch. Errors: as put_many; CodecError with the row and the column
        for a value that does not fit its field, or would change or be lost, and for a key that occurs twice.
        """
        from flaredb.client.tables.aio_loading import Loading

        return await Loading(self, ttl, last_wins, is_json or {}, timeout).run(source)

    # ------------------------------------------------------------ changes while others write

    async def build_indexes(self, *, batch: int = BUILD_ROWS, progress: OnProgress | None = None) -> None:
        """Create or upgrade the table, and build the declared indexes that it lacks. Returns when all can be used.

        It continues where an interrupted call stopped, and any number of programs may call it at once. ``progress`` is
        called after each ``batch`` of rows. Errors: UniqueError, CodecError or KeyTooLargeError if rows do not fit an
        index, which is then dropped again; TableError if an index of that name has other fields, or as a write does.

        Before it raises the table's version, it does what ``check_upgrade`` does, and raises the error of the first
        row that fails. Rows that only need to be saved, as after an upgrade with ``uuid4()``, it saves instead.
        """
        with repeatable():
            await Jobs(self._source, self._declared, batch, progress).build_indexes()

    async def check_upgrade(self, *, views: str | bytes | None = None, timeout: Timeout = None) -> TableCheck:
        """Try the upgrades, the class and the indexes that are not built yet on all rows, and change nothing.

        ``views``: a prefix of the database's keys, such as "shops/". It then checks the tables of this name in all
        views under that prefix, instead of this one. The numbers are sums, and each problem names its view.

        ``timeout``: seconds for each step. Errors: TableError if the declaration contradicts the stored definition,
        which with ``views`` is a problem like the others, or if no view under that prefix has such a table.
        """
        if views is not None:
            prefix = views.encode() if isinstance(views, str) else as_bytes(views, "views")
            return await check_views(self._source, self._declared, prefix, timeout)
        async with self._source.snapshot(timeout=timeout) as moment:
            return await check_upgrade(moment, self._declared)

    async def roll_back(self, version: int, *, timeout: Timeout = None) -> bool:
        """Lower the table's version, so that programs of that ``version`` work again. False if it has that version.

        Stop the newer programs first, since their next write raises it again. Afterwards, the earlier program's
        ``build_indexes`` completes the indexes that the upgrade had reset. This reads all rows, and restores those that
        ``build_indexes`` has upgraded. After an interruption, call it again. ``timeout``: seconds for each step, by
        default ten minutes. Errors: TableError if a write or ``rewrite`` has saved a row with a later version.
        """
        if type(version) is not int or version < 1:
            raise ValueError(f"version must be a whole number, at least 1, not {version!r}")
        return await Jobs(self._source, self._declared).roll_back(version, timeout)

    async def redefine(self) -> None:
        """Replace the stored fields and upgrades by this program's, to correct a mistake, and build the indexes.

        Rows that are saved with this version are not upgraded again. Errors: as build_indexes; CodecError if a saved
        row could get another meaning. If a row does not fit, nothing changes.
        """
        await Jobs(self._source, self._declared).redefine()

    async def drop_index(self, name: str) -> bool:
        """Remove a stored index, declared or not, and its entries. False if there was none."""
        return await Jobs(self._source, self._declared).drop_index(name)

    @overload
    async def rewrite(
        self, name: str, change: Callable[[R], R] = ..., *, batch: int = ..., progress: OnProgress | None = None
    ) -> int: ...
    @overload
    async def rewrite[Old](
        self,
        name: str,
        change: Callable[[Old], R],
        *,
        old: type[Old],
        batch: int = ...,
        progress: OnProgress | None = None,
    ) -> int: ...
    async def rewrite(
        self,
        name: str,
        change: Callable[[Any], R] | None = None,
        *,
        old: type[Any] | None = None,
        batch: int = BATCH_ROWS,
        progress: OnProgress | None = None,
    ) -> int:
        """Update all records with ``change``, a ``batch`` in each transaction, and return how many there were.

        The table saves the progress under ``name``. After a crash or an error, the same call continues from there. Once
        that name has finished, a call changes nothing and returns 0, whatever its function; ``update_range`` needs no
        name. Records that are written meanwhile may or may not be passed to ``change``. Without ``change``, it saves
        the results of upgrades and the defaults of new fields, once for each version.

        ``old``: the class to read records as, in a table without versions; its fields that the table's class lacks are
        removed. Errors: as update; with ``old``, CodecError for a row that may be of either class.
        """
        if not isinstance(name, str) or not name:
            raise TypeError(f"a rewrite needs a name under which to save its progress, not {name!r}")
        source = None if old in (None, self._declared.records.kind) else record_type(old or object)
        if source is not None and (change is None or self._declared.versions.current > 1):
            raise TypeError("old= needs a function, and a table without versions: declare an upgrade instead")
        jobs = Jobs(self._source, self._declared, batch, progress)
        return await jobs.rewrite(name, change, source)

    async def check(self, *, timeout: Timeout = None) -> TableCheck:
        """Read all rows as records, and compare them with all stored indexes, at one moment.

        A program of an earlier version than the table's compares only the stored values. ``timeout``: seconds for each
        step. Errors: TableError if the table does not exist.
        """
        return await check_table(self._source, self._declared.layout, timeout, self._declared)

    async def drop(self, *, timeout: Timeout = None) -> None:
        """Remove the rows, the indexes and the definition. A later write creates the table again.

        ``timeout``: seconds for each step. By default, the delete may take ten minutes.
        """
        await Jobs(self._source, self._declared).drop(timeout)
