"""Generated from txn/aio_transaction.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime, timedelta
from types import CoroutineType, TracebackType
from typing import Any, Literal, TypeVar, overload

from flaredb.client.core.errors import ClientError, TransactionError
from flaredb.client.core.limits import Buffer, check_timeout
from flaredb.client.core.results import Row, SwapResult
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.repeats import Repeats
from flaredb.client.dict_syntax import DictReads, DictWrites
from flaredb.client.sync_scan import SyncScan
from flaredb.client.txn.call_order import SyncCallOrder
from flaredb.client.txn.cores import timestamp_at, txn_core
from flaredb.client.txn.sync_runner import SyncRunner
from flaredb.model.modify import Action

T = TypeVar("T")


class _Reads(DictReads):
    """Reads of one moment. Keys and values are bytes or another buffer, not str."""

    def __init__(self, client: SyncRunner, operations: TxnOperations) -> None:
        self._client = client
        self._operations = operations

    def _read(self, plan: Plan[T]) -> T:
        return self._client._run(plan)

    def __del__(self) -> None:
        operations = getattr(self, "_operations", None)
        if operations is not None:
            operations.abandon()

    def get(self, key: Buffer) -> bytes | None:
        """The value of a key; None if it has none. b"" is a value."""
        return self._read(self._operations.get(key))

    def get_many(self, keys: Iterable[Buffer]) -> list[bytes | None]:
        """The values of many keys, in the order of ``keys``; None for a key without a value."""
        return self._read(self._operations.get_many(keys))

    def get_dict(self, keys: Iterable[Buffer]) -> dict[bytes, bytes]:
        """The pairs of those keys that have a value, in the order of ``keys``."""
        return self._read(self._operations.get_dict(keys))

    def ttl(self, key: Buffer) -> float | None:
        """Seconds that a value has left at the moment read; ``math.inf`` if it stays, None if there is none."""
        return self._read(self._operations.ttl(key))

    def count(self, start: Buffer | None = None, end: Buffer | None = None, *, prefix: Buffer | None = None) -> int:
        """The number of keys in [start, end) or with a prefix, by default of all. Fetches the keys to count them."""
        return self._read(self._operations.count(start, end, prefix))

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
    ) -> Iterator[Any]:
        """Iterate over (key, value) in [start, end) or with a prefix, in key order; with ``keys_only``, over the keys.

        All rows are of one moment, however long it takes. Rows are fetched lazily in pages. Writes that the transaction
        makes after this call, or that are still under way, are not among them.
        """
        cursor = self._operations.cursor(start, end, prefix, reverse, keys_only, limit)
        return SyncScan(lambda: self._client._begin(self._operations.page(cursor)), cursor)


class Snapshot(_Reads):
    """Reads of one moment, by ``db.snapshot()``."""

    def __init__(self, client: SyncRunner, at: datetime | int | None, timeout: float | None) -> None:
        """See SyncBegin.snapshot."""
        super().__init__(client, TxnOperations(txn_core(client._core), False, timeout, past_ts=timestamp_at(at)))

    @property
    def ts(self) -> int:
        """The timestamp that is read at; 0 before the block begins, or without one before the first read."""
        view = self._operations.txn.view
        return view.ts if view is not None else 0

    def scan_with_expiry(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        reverse: bool = False,
        limit: int | None = None,
    ) -> Iterator[tuple[bytes, bytes, float | None]]:
        """Like scan, and as fast, for (key, value, Unix time in seconds at which it expires or None if it stays)."""
        cursor = self._operations.cursor(start, end, prefix, reverse, False, limit)
        return SyncScan(lambda: self._client._begin(self._operations.page_with_expiry(cursor)), cursor)

    def __enter__(self) -> Snapshot:
        """Errors: SnapshotTooOldError; ValueError for a time that has not come yet."""
        self._client._run(self._operations.open_snapshot())
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._client._run(self._operations.roll_back())


class Transaction(_Reads, DictWrites):
    """One transaction, by ``db.transaction()`` or ``db.run_transaction()``.

    Calls that are made at the same time, as by asyncio.gather, take effect one after the other.
    """

    def __init__(
        self,
        client: SyncRunner,
        pessimistic: bool,
        timeout: float | None,
        until_ms: int | None = None,
        serializable: bool = False,
    ) -> None:
        """See SyncBegin.transaction."""
        super().__init__(
            client, TxnOperations(txn_core(client._core), pessimistic, timeout, until_ms, None, serializable)
        )
        self._partners: dict[object, Any] = {}
        """Recipes that have joined it. Their ``prepare(txn)`` is called when the commit begins (ADR 59)."""
        self._order = SyncCallOrder(client, self._operations.core)

    def _read(self, plan: Plan[T]) -> T:
        return self._order.read(plan)

    @property
    def start_ts(self) -> int:
        """The timestamp that identifies the transaction; 0 before its first read or lock."""
        return self._operations.txn.start_ts

    @property
    def commit_ts(self) -> int:
        """The timestamp from which on others see its writes; 0 if it is not committed or has written nothing."""
        return self._operations.txn.commit_ts

    # ------------------------------------------------------------ writes

    def put(self, key: Buffer, value: Buffer, *, ttl: float | timedelta | None = None) -> None:
        """Write a pair at the commit; this transaction sees it at once.

        ``ttl``: the pair expires so many seconds, or a timedelta, after the commit. Without it the pair stays, even if
        an earlier one would have expired. Errors: NotSupportedError for a ttl on TiKV, or while a store runs 0.2;
        TransactionTooLargeError; of a pessimistic transaction also those of get_for_update.
        """
        self._order.change(self._operations.put(key, value, ttl))

    def put_many(
        self, pairs: Mapping[bytes, Buffer] | Iterable[tuple[Buffer, Buffer]], *, ttl: float | timedelta | None = None
    ) -> None:
        """Like put, for many pairs."""
        self._order.change(self._operations.put_many(pairs, ttl))

    def delete(self, key: Buffer) -> None:
        """Remove a key at the commit; removing an absent one succeeds."""
        self._order.change(self._operations.delete(key))

    def delete_many(self, keys: Iterable[Buffer]) -> None:
        """Like delete, for many keys."""
        self._order.change(self._operations.delete_many(keys))

    def delete_range(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        everything: bool = False,
    ) -> None:
        """Delete the keys that a scan of [start, end) or of a prefix finds. All keys need ``everything=True``."""
        self._order.change(self._operations.delete_range(start, end, prefix, everything))

    def insert(self, key: Buffer, value: Buffer, *, ttl: float | timedelta | None = None) -> None:
        """Write a pair whose key must not have a value. Errors: KeyExistsError, also put's."""
        self._order.change(self._operations.insert(key, value, ttl))

    # ------------------------------------------------------------ changes of one value: get_for_update, then a write

    def put_if_absent(self, key: Buffer, value: Buffer, *, ttl: float | timedelta | None = None) -> bool:
        """Write a pair unless the key has a value. True if it was written."""
        return self._order.change(self._operations.change(Action.CREATE, key, value, ttl)) is None

    def compare_and_swap(
        self, key: Buffer, old: Buffer | None, new: Buffer | None, *, ttl: float | timedelta | None = None
    ) -> SwapResult:
        """Write ``new`` if the value is ``old``; None stands for no value. The result is true if it swapped."""
        return self._order.change(self._operations.compare_and_swap(key, old, new, ttl))

    def increment(self, key: Buffer, by: int = 1, *, ttl: float | timedelta | None = None) -> int:
        """Add ``by`` to a counter and return the sum. No value counts as 0.

        The value is an integer of 64 bits as decimal text. Errors: RequestRefusedError for any other value or sum.
        ``ttl`` applies if there was no value. One that exists keeps its expiry, also in minimum, maximum and append.
        """
        return self._order.change(self._operations.count_with(Action.INCREMENT, key, by, ttl))

    def minimum(self, key: Buffer, number: int, *, ttl: float | timedelta | None = None) -> int:
        """Write ``number`` unless the value is less, and return the value afterwards. Values as for increment."""
        return self._order.change(self._operations.count_with(Action.MINIMUM, key, number, ttl))

    def maximum(self, key: Buffer, number: int, *, ttl: float | timedelta | None = None) -> int:
        """Write ``number`` unless the value is greater, and return the value afterwards. Values as for increment."""
        return self._order.change(self._operations.count_with(Action.MAXIMUM, key, number, ttl))

    def append(self, key: Buffer, value: Buffer, *, ttl: float | timedelta | None = None) -> int:
        """Add ``value`` at the end of the key's value, and return the new length in bytes."""
        return self._order.change(self._operations.append(key, value, ttl))

    def get_and_set(self, key: Buffer, value: Buffer, *, ttl: float | timedelta | None = None) -> bytes | None:
        """Write a pair and return the value before, None if there was none."""
        return self._order.change(self._operations.change(Action.REPLACE, key, value, ttl))

    def get_and_delete(self, key: Buffer) -> bytes | None:
        """Remove a key and return the value that it had, None if it had none."""
        return self._order.change(self._operations.change(Action.REMOVE, key, b""))

    def expire(self, key: Buffer, ttl: float | timedelta) -> bool:
        """Let a value expire ``ttl`` after the commit, which conflicts if it expires before. False if there is none."""
        return self._order.change(self._operations.set_ttl(key, ttl))

    def persist(self, key: Buffer) -> bool:
        """Let a value never expire; otherwise like expire."""
        return self._order.change(self._operations.set_ttl(key, None))

    # ------------------------------------------------------------ locks

    def get_for_update(self, key: Buffer) -> bytes | None:
        """The value of a key that no other transaction may change before this one ends.

        A pessimistic transaction locks the key now, and gets its newest value. Errors then: LockTimeoutError,
        DeadlockError, and ConflictError if it had read the key by get and another transaction has changed it since. An
        optimistic one reads the key as get does, and its commit fails if another transaction has changed it.
        """
        return self._order.change(self._operations.get_for_update(key))

    def lock(self, *keys: Buffer) -> None:
        """Like get_for_update, for any number of keys whose values are not needed."""
        self._order.change(self._operations.lock(keys))

    # ------------------------------------------------------------ end

    def commit(self) -> None:
        """Apply all writes together. ``with`` does it at the end of its block.

        Errors: ConflictError, LockTimeoutError, TimeoutError and others: nothing was applied. UndeterminedError: the
        cluster failed to answer, and either everything was applied or nothing.
        """
        try:
            with self._order.alone():  # no recipe can join after the others are prepared
                while self._partners:
                    self._partners.popitem()[1].prepare(self)
                self._order.change(self._operations.commit())
        except BaseException:
            if self._operations.is_open:
                self.rollback()
            raise

    def rollback(self) -> None:
        """Give all writes and locks up. Does nothing after the end."""
        self._client._run(self._operations.roll_back())

    def __enter__(self) -> Transaction:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        if not self._operations.is_open:
            return
        if kind is None:
            self.commit()
        else:
            self.rollback()


def run(
    client: SyncRunner,
    work: Callable[[Transaction], T],
    pessimistic: bool,
    timeout: float,
    serializable: bool = False,
) -> T:
    """See SyncBegin.run_transaction."""
    core = txn_core(client._core)
    repeats = Repeats(core, core.now_ms() + check_timeout(timeout, core.options))
    while True:
        txn = Transaction(client, pessimistic, None, repeats.until_ms, serializable)
        try:
            with txn:
                if repeats.needs_turn:
                    client._run(repeats.take_turn(txn._operations.txn))
                return _finished(work(txn))
        except TransactionError as error:
            if txn._operations.may_be_committed:  # by the work itself: the error is another transaction's
                raise
            failure: Exception = error
        except ExceptionGroup as group:  # of a TaskGroup
            errors = _leaves(group)
            if txn._operations.may_be_committed or not all(
                isinstance(each, TransactionError) and each.retryable for each in errors
            ):
                raise
            failure = errors[0]
        except ClientError as error:
            raise repeats.explain(error) from error.__cause__
        client._run(repeats.pause(failure))


def _leaves(error: Exception) -> list[Exception]:
    if isinstance(error, ExceptionGroup):
        return [leaf for each in error.exceptions for leaf in _leaves(each)]
    return [error]


def _finished(result: T) -> T:
    """Errors: TypeError for a coroutine, whose writes the commit would lack."""
    if isinstance(result, CoroutineType):
        result.close()
        raise TypeError(
            f"the work of this transaction returned {result.__qualname__}(), which was not awaited: nothing was "
            "applied; coroutines need flaredb.aio, and have to be awaited inside the work"
        )
    return result
