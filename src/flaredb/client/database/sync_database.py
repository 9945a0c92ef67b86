"""Generated from database/aio_database.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime, timedelta
from types import TracebackType
from typing import Any, Literal, Self, TypeVar, overload

from flaredb.client.core.limits import Buffer
from flaredb.client.core.results import RangeChecksum, Row, SwapResult
from flaredb.client.core.txn import single_calls
from flaredb.client.database.isolation import Isolation, is_serializable
from flaredb.client.database.sync_watch import DatabaseWatch
from flaredb.client.dict_syntax import DictReads, DictWrites
from flaredb.client.sync_calls import SyncCalls
from flaredb.client.sync_scan import SyncScan
from flaredb.client.txn.cores import txn_core
from flaredb.client.txn.sync_transaction import Snapshot, Transaction, run
from flaredb.client.views.sync_viewing import Viewing
from flaredb.model.modify import Action

T = TypeVar("T")


class Database(DictReads, DictWrites, Viewing):
    """A database, by ``open``. Every call is one transaction, on the data that transactions see.

    Keys and values are bytes or another buffer, not str. ``timeout`` is a call's deadline in seconds, by default that
    of ``open``. A call that conflicts with another is repeated until then.

    ``ttl`` is the time until a value expires, in seconds or as a timedelta. Without it a value that is written stays,
    but counters and appended values keep the expiry that they had. Errors: NotSupportedError on TiKV.

    Errors of all calls: TypeError and ValueError for invalid arguments, LimitError for what is too large, and other
    ClientErrors (flaredb.errors). Nothing was applied, except after UndeterminedError: then all or nothing was.
    """

    def __init__(self, client: SyncCalls, isolation: Isolation = "serializable") -> None:
        """``client``: its connections are used, and closed with the database. ``isolation``: of transactions."""
        is_serializable(isolation)
        self._client = client
        self.isolation = isolation

    def close(self) -> None:
        """Close all connections. Calls under way and later calls fail. Closing again does nothing."""
        self._client.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<Database of {self._client!r}>"

    def ping(self, *, timeout: float | None = None) -> float:
        """Read a key that need not exist, and return how many seconds that took. Errors if the cluster cannot serve."""
        began = time.perf_counter()
        self.get(b"\x00", timeout=timeout)
        return time.perf_counter() - began

    def _once(self, call: single_calls.Call[T], timeout: float | None) -> T:
        return self._client._run(single_calls.once(txn_core(self._client._core), call, timeout))

    def _repeated(self, call: single_calls.Call[T], timeout: float | None, then_locks: bool = True) -> T:
        return self._client._run(single_calls.repeated(txn_core(self._client._core), call, timeout, then_locks))

    # ------------------------------------------------------------ transactions

    def transaction(
        self, *, pessimistic: bool = False, isolation: Isolation | None = None, timeout: float | None = None
    ) -> Transaction:
        """A transaction, for ``with``: it commits at the end, and rolls back if an exception leaves the block.

        Its reads see one moment and its own writes. Its commit raises ConflictError if another transaction has changed
        a key that it writes, or anything that it has read or scanned; run_transaction repeats it then. One that only
        reads, without locks, never conflicts. With ``isolation="snapshot"`` reads are not checked, which allows write
        skew. With ``pessimistic`` each write and get_for_update locks its key at once, and waits for others that hold
        it. ``timeout``: seconds that each call and the commit may take.
        """
        serializable = is_serializable(self.isolation if isolation is None else isolation)
        return Transaction(self._client, pessimistic, timeout, None, serializable)

    def run_transaction(
        self,
        work: Callable[[Transaction], T],
        *,
        pessimistic: bool = False,
        isolation: Isolation | None = None,
        timeout: float = 30.0,
    ) -> T:
        """Call ``work`` with a transaction, commit it, and return the result of ``work``.

        After a conflict or deadlock everything is repeated, until ``timeout`` seconds have passed; then the last error
        is raised. So ``work`` must change nothing but its transaction.
        """
        serializable = is_serializable(self.isolation if isolation is None else isolation)
        return run(self._client, work, pessimistic, timeout, serializable)

    def snapshot(self, at: datetime | int | None = None, *, timeout: float | None = None) -> Snapshot:
        """Reads of one moment, for ``with``: the present one, or ``at``, a datetime or a timestamp (``commit_ts``)."""
        return Snapshot(self._client, at, timeout)

    # ------------------------------------------------------------ one key

    def get(self, key: Buffer, *, timeout: float | None = None) -> bytes | None:
        """The value of a key; None if it has none. b"" is a value."""
        return self._client._run(single_calls.get(txn_core(self._client._core), key, timeout))

    def put(
        self, key: Buffer, value: Buffer, *, ttl: float | timedelta | None = None, timeout: float | None = None
    ) -> None:
        """Write a pair. When this returns, a majority of the replicas has it on disk."""
        if ttl is None:
            self._client._run(single_calls.put(txn_core(self._client._core), key, value, timeout))
        else:
            self._once(lambda txn: txn.put(key, value, ttl), timeout)

    def delete(self, key: Buffer, *, timeout: float | None = None) -> None:
        """Remove a key; removing an absent one succeeds."""
        self._client._run(single_calls.delete(txn_core(self._client._core), key, timeout))

    def put_if_absent(
        self, key: Buffer, value: Buffer, *, ttl: float | timedelta | None = None, timeout: float | None = None
    ) -> bool:
        """Write a pair unless the key has a value. True if it was written."""
        return self._repeated(lambda txn: txn.change(Action.CREATE, key, value, ttl), timeout) is None

    def compare_and_swap(
        self,
        key: Buffer,
        old: Buffer | None,
        new: Buffer | None,
        *,
        ttl: float | timedelta | None = None,
        timeout: float | None = None,
    ) -> SwapResult:
        """Write ``new`` if the value is ``old``; None stands for no value. The result is true if it swapped."""
        return self._repeated(lambda txn: txn.compare_and_swap(key, old, new, ttl), timeout)

    def increment(
        self, key: Buffer, by: int = 1, *, ttl: float | timedelta | None = None, timeout: float | None = None
    ) -> int:
        """Add ``by`` to a counter and return the sum. No value counts as 0.

        The value is an integer of 64 bits as decimal text. Errors: RequestRefusedError for any other value or sum.
        """
        return self._repeated(lambda txn: txn.count_with(Action.INCREMENT, key, by, ttl), timeout)

    def minimum(
        self, key: Buffer, number: int, *, ttl: float | timedelta | None = None, timeout: float | None = None
    ) -> int:
        """Write ``number`` unless the value is less, and return the value afterwards. Values as for increment."""
        return self._repeated(lambda txn: txn.count_with(Action.MINIMUM, key, number, ttl), timeout)

    def maximum(
        self, key: Buffer, number: int, *, ttl: float | timedelta | None = None, timeout: float | None = None
    ) -> int:
        """Write ``number`` unless the value is greater, and return the value afterwards. Values as for increment."""
        return self._repeated(lambda txn: txn.count_with(Action.MAXIMUM, key, number, ttl), timeout)

    def append(
        self, key: Buffer, value: Buffer, *, ttl: float | timedelta | None = None, timeout: float | None = None
    ) -> int:
        """Add ``value`` at the end of the key's value, and return the new length in bytes."""
        return self._repeated(lambda txn: txn.append(key, value, ttl), timeout)

    def get_and_set(
        self, key: Buffer, value: Buffer, *, ttl: float | timedelta | None = None, timeout: float | None = None
    ) -> bytes | None:
        """Write a pair and return the value before, None if there was none."""
        return self._repeated(lambda txn: txn.change(Action.REPLACE, key, value, ttl), timeout)

    def get_and_delete(self, key: Buffer, *, timeout: float | None = None) -> bytes | None:
        """Remove a key and return the value that it had, None if it had none."""
        return self._repeated(lambda txn: txn.change(Action.REMOVE, key, b""), timeout)

    def ttl(self, key: Buffer, *, timeout: float | None = None) -> float | None:
        """Seconds until the key's value expires; ``math.inf`` if it stays, None if there is none."""
        return self._once(lambda txn: txn.ttl(key), timeout)

    def expire(self, key: Buffer, ttl: float | timedelta, *, timeout: float | None = None) -> bool:
        """Let a value expire ``ttl`` from now. False if the key has none."""
        return self._repeated(lambda txn: txn.set_ttl(key, ttl), timeout)

    def persist(self, key: Buffer, *, timeout: float | None = None) -> bool:
        """Let a value never expire. False if the key has none."""
        return self._repeated(lambda txn: txn.set_ttl(key, None), timeout)

    # ------------------------------------------------------------ many keys

    def get_many(self, keys: Iterable[Buffer], *, timeout: float | None = None) -> list[bytes | None]:
        """The values of many keys at one moment, in the order of ``keys``; None for a key without a value."""
        return self._once(lambda txn: txn.get_many(keys), timeout)

    def get_dict(self, keys: Iterable[Buffer], *, timeout: float | None = None) -> dict[bytes, bytes]:
        """The pairs of those keys that have a value, at one moment, in the order of ``keys``."""
        return self._once(lambda txn: txn.get_dict(keys), timeout)

    def put_many(
        self,
        pairs: Mapping[bytes, Buffer] | Iterable[tuple[Buffer, Buffer]],
        *,
        ttl: float | timedelta | None = None,
        timeout: float | None = None,
    ) -> None:
        """Write all pairs or none. If a key is given twice, its last value counts. Errors: TransactionTooLargeError."""
        self._once(lambda txn: txn.put_many(pairs, ttl), timeout)

    def delete_many(self, keys: Iterable[Buffer], *, timeout: float | None = None) -> None:
        """Remove all keys or none."""
        self._once(lambda txn: txn.delete_many(keys), timeout)

    # ------------------------------------------------------------ ranges

    def delete_range(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        everything: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Remove all keys of [start, end), or with a prefix, or none of them. Errors: TransactionTooLargeError.

        An empty prefix, an empty ``end`` and a range without bounds raise a ValueError, because they are
        usually a variable that was not set. To remove all keys, pass only ``everything=True``.
        """
        self._repeated(lambda txn: txn.delete_range(start, end, prefix, everything), timeout, then_locks=False)

    def count(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        timeout: float | None = None,
    ) -> int:
        """The number of keys in [start, end) or with a prefix at one moment. Fetches the keys to count them."""
        return self._once(lambda txn: txn.count(start, end, prefix), timeout)

    def checksum(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        timeout: float | None = None,
    ) -> RangeChecksum:
        """Checksum, number and size of the rows in [start, end) or with a prefix. Fetches them, as scan does."""
        from flaredb.wire.crc64 import crc64_xz  # most programs never need it

        checksum = rows = size_bytes = 0
        for key, value in self.scan(start, end, prefix=prefix, timeout=timeout):
            checksum ^= crc64_xz(key, value)
            rows += 1
            size_bytes += len(key) + len(value)
        return RangeChecksum(checksum, rows, size_bytes)

    @overload
    def scan(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        reverse: bool = False,
        keys_only: Literal[False] = False,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> Iterator[Row]: ...

    @overload
    def scan(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        reverse: bool = False,
        keys_only: Literal[True],
        limit: int | None = None,
        timeout: float | None = None,
    ) -> Iterator[bytes]: ...

    def scan(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> Iterator[Any]:
        """Iterate over (key, value) in [start, end) or with a prefix, in key order; with ``keys_only``, over the keys.

        All rows are of one moment, that of the first, however long it takes. They are fetched lazily in pages;
        ``timeout`` applies to each page.
        """
        arguments = start, end, prefix, reverse, keys_only, limit
        scanning = single_calls.Scanning(txn_core(self._client._core), timeout, arguments)
        return SyncScan(lambda: self._client._begin(scanning.page()), scanning.cursor)

    # ------------------------------------------------------------ changes

    def watch(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        after: str | int | Snapshot | None = None,
        old_values: bool = False,
        timeout: float | None = None,
    ) -> DatabaseWatch:
        """Begin to watch the keys of [start, end) or with a prefix, by default all.

        The result is an iterator over the puts, deletes and expiries of all clients, in commit order, none missing and
        none twice. It returns all commits that begin after this call has returned. ``after``: a snapshot or a
        timestamp, to begin exactly behind what is read there, or the revision of an earlier watch. ``old_values``:
        events have the value before, too. ``timeout`` applies to this call; the iterator waits however long it takes.

        Errors: NotSupportedError on TiKV. This call and the iterator raise WatchLostError, which says where to go on,
        if the versions are gone: by garbage collection, a restore, or another client's range delete.
        """
        from flaredb.client.core.txn.watching import new_watch  # here, because most programs never watch

        behind = after.ts if isinstance(after, Snapshot) else after
        watching, begin = new_watch(txn_core(self._client._core), start, end, prefix, behind, old_values, timeout)
        watch = DatabaseWatch(self._client, watching)
        self._client._run(begin)
        return watch
