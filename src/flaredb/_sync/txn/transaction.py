"""Generated from client/txn/aio_transaction.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import datetime, timedelta
from types import CoroutineType, TracebackType

from flaredb._sync.calls.data import SyncReads
from flaredb._sync.calls.dict_calls import DictCalls
from flaredb._sync.calls.paging import Paging
from flaredb._sync.calls.scan import Pending, SyncScan
from flaredb._sync.txn.runner import SyncRunner
from flaredb.client.calls.dict_syntax import DictReads, DictWrites
from flaredb.client.calls.usage import refuses_lone_bound
from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.errors import ClientError, ForkError
from flaredb.client.core.limits import Buffer, Timeout
from flaredb.client.core.scan_spec import check_scan
from flaredb.client.core.steps import Plan
from flaredb.client.core.tickets import BegunWork
from flaredb.client.core.txn.commit.outside_writes import FunctionRun, check_write
from flaredb.client.core.txn.commit.retries import RetryPolicy
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.transaction import Phase
from flaredb.client.txn.call_order import SyncCallOrder
from flaredb.client.txn.cores import timestamp_at, txn_core
from flaredb.client.txn.participation import Participation

RUN_MS = 30_000
"""The default timeout of run_transaction."""

_NOT_COMMITTED = "a transaction was never committed, so its writes are lost; use with, commit() or rollback()"


class _Reads(SyncReads, Paging, DictReads):
    """Reads of one moment. Keys and values are bytes or another buffer, not str."""

    _operations: TxnOperations

    def __init__(self, client: SyncRunner, operations: TxnOperations) -> None:
        self._client = client
        self._operations = operations

    def _run[T](self, plan: Plan[T], timeout: Timeout = None) -> T:
        return self._client._run(self._operations.admitted(plan), self._operations.seconds_for(timeout))

    def _begin[T](self, plan: Plan[T], timeout: Timeout = None) -> Pending[T]:
        return self._client._begin(self._operations.admitted(plan), self._operations.seconds_for(timeout))

    def _end_after_error(self) -> None:
        """Roll back without replacing the exception that is being raised, even if the client was closed meanwhile."""
        if self._operations.is_open:
            with suppress(ClientError):
                self._client._run(self._operations.roll_back(), self._operations.seconds_for(None))

    def __del__(self) -> None:
        operations = getattr(self, "_operations", None)
        if operations is not None:
            operations.abandon()


class Snapshot(_Reads):
    """A read-only view of the database at one moment, as ``db.snapshot()`` returns it."""

    def __init__(self, client: SyncRunner, at: datetime | int | None, timeout: Timeout) -> None:
        """See Database.snapshot."""
        core = txn_core(client._core)
        super().__init__(client, TxnOperations(core, False, timeout, past_ts=timestamp_at(at), has_cache=False))
        self._operations.txn.is_snapshot = True
        self._operations.ticket = core.ticket(is_single=False, until_ms=None)
        self._definitions: dict[bytes, bytes | None] = {}
        """The definitions of tables that its queries have read, by their keys."""

    @property
    def ts(self) -> int:
        """The snapshot's timestamp. It is 0 until its ``with`` block starts, or else until the first read."""
        view = self._operations.txn.view
        return view.ts if view is not None else 0

    @refuses_lone_bound
    def scan_with_expiry(
        self,
        start: Buffer | None = None,
        end: Buffer | None = None,
        *,
        prefix: Buffer | None = None,
        reverse: bool = False,
        limit: int | None = None,
    ) -> Iterator[tuple[bytes, bytes, float | None]]:
        """Like scan, but yields (key, value, expiry), where expiry is a Unix time in seconds, or None for never."""
        spec = check_scan(start, end, prefix, self._operations.options, limit=limit, reverse=reverse, keys_only=False)
        cursor = self._operations.cursor(spec)
        return SyncScan(lambda: self._begin(self._operations.page_with_expiry(cursor)), cursor)

    def __enter__(self) -> Snapshot:
        """Errors: SnapshotTooOldError; ValueError for a time that has not come yet."""
        self._run(self._operations.open_snapshot())
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        if kind is None:
            self._client._run(self._operations.roll_back(), self._operations.seconds_for(None))
        else:
            self._end_after_error()


class UncheckedReads(SyncReads, Paging, DictReads):
    """The reads of ``txn.unchecked``, which cause no conflicts."""

    _operations: TxnOperations

    def __init__(self, txn: Transaction) -> None:
        self._txn = txn
        self._client = txn._client
        self._operations = txn._operations.unchecked()

    def _run[T](self, plan: Plan[T], timeout: Timeout = None) -> T:
        return self._txn._run(plan, timeout)

    def _begin[T](self, plan: Plan[T], timeout: Timeout = None) -> Pending[T]:
        return self._txn._begin(plan, timeout)


class Transaction(_Reads, DictCalls, DictWrites):
    """One transaction, from ``db.transaction()`` or ``db.run_transaction()``.

    It has the calls of a database. Others see its writes from the commit on, and a ``ttl`` counts from then; its own
    reads see them at once. A call that modifies a value, such as increment, reads it as get_for_update does. A call's
    ``timeout`` overrides the transaction's. Calls that are made at the same time, as by asyncio.gather, take effect one
    after the other.

    Errors of writes: TransactionTooLargeError; NotSupportedError for a ttl on TiKV; in a
    pessimistic transaction also those of get_for_update.
    """

    def __init__(
        self,
        client: SyncRunner,
        pessimistic: bool,
        timeout: Timeout,
        until_ms: int | None = None,
        serializable: bool = False,
        _retries: RetryPolicy | None = None,
    ) -> None:
        """See Database.transaction."""
        core, limit = txn_core(client._core), None if _retries is None else _retries.deadline
        if until_ms is not None:
            limit = Deadline(core.now_ms, until_ms - core.now_ms(), is_fixed=True)
        super().__init__(client, TxnOperations(core, pessimistic, timeout, limit, None, serializable, _retries))
        if _retries is None:
            self._operations.ticket = core.ticket(is_single=False, until_ms=None)
        self._block = BegunWork()
        self._order = SyncCallOrder(client, self._operations)
        self._participation = Participation(core, self._operations.txn, self._order)

    def __del__(self) -> None:
        joined = getattr(self, "_participation", None)
        if joined is None:
            return
        operations = self._operations
        is_forgotten = operations.is_open and not operations.txn.is_abandoned and joined.has_work
        operations.abandon()
        if is_forgotten:
            with suppress(ForkError):
                operations.core.now_ms()  # raises in a forked child, whose parent may still commit it
                warnings.warn(_NOT_COMMITTED, ResourceWarning, 2, source=self)

    def _run[T](self, plan: Plan[T], timeout: Timeout = None) -> T:
        return self._order.read(plan, timeout)

    def _change[T](self, plan: Plan[T], timeout: Timeout = None) -> T:
        check_write(self._operations.core, self._operations.txn)
        return self._order.change(plan, timeout)

    def join(self) -> Participation[SyncCallOrder]:
        """Internal: what a recipe needs to take part in this transaction. Errors: ClosedError."""
        self._operations.txn.check_open()
        return self._participation

    @property
    def start_ts(self) -> int:
        """The timestamp that identifies the transaction; 0 before its first read or lock."""
        return self._operations.txn.start_ts

    @property
    def commit_ts(self) -> int:
        """The timestamp from which others see its writes; 0 if it is not committed or has written nothing."""
        return self._operations.txn.commit_ts

    # ------------------------------------------------------------ writes

    def insert(self, key: Buffer, value: Buffer, *, ttl: float | timedelta | None = None) -> None:
        """Write a pair whose key must not have a value. Errors: KeyExistsError."""
        self._change(self._operations.insert(key, value, ttl))

    # ------------------------------------------------------------ ways not to conflict

    def add(
        self, key: Buffer, amount: int = 1, *, ttl: float | timedelta | None = None, timeout: Timeout = None
    ) -> None:
        """Add to a counter without reading it, so that transactions that add to it do not conflict.

        The commit adds to the value that the key has then. Values and ``ttl`` are as for increment, but it is the
        commit that raises RequestRefusedError. Reads of the key see the sum, and are checked like any other.
        """
        self._change(self._operations.add(key, amount, ttl, timeout), timeout)

    def new_id(self, *, timeout: Timeout = None) -> int:
        """A unique, increasing number, as from Database.new_id. It uses no key, so it causes no conflict."""
        return self._run(self._operations.new_id(timeout), timeout)

    @property
    def unchecked(self) -> UncheckedReads:
        """Reads that the commit does not check, as in ``txn.unchecked.get(key)``. They see the same snapshot.

        An optimistic commit still fails if a key that it writes has changed. A pessimistic transaction locks such a key
        whether it has changed or not, so use get_for_update for a value that you will modify.
        """
        return UncheckedReads(self)

    # ------------------------------------------------------------ locks

    def get_for_update(self, key: Buffer) -> bytes | None:
        """Read a key, and make sure that no other transaction changes it before this one commits.

        A pessimistic transaction locks the key now, and gets its newest value. Errors then: LockTimeoutError,
        DeadlockError, and ConflictError if it had already read the key with get and another transaction has changed it
        since. An optimistic one reads the key as get does, and its commit fails if another transaction has changed it.
        """
        return self._order.change(self._operations.get_for_update(key))

    def lock(self, *keys: Buffer) -> None:
        """Like get_for_update, for any number of keys whose values are not needed."""
        self._order.change(self._operations.lock(keys))

    # ------------------------------------------------------------ end

    def commit(self) -> None:
        """Apply all writes together. ``with`` does it at the end of its block.

        Errors: ConflictError, LockTimeoutError, TimeoutError and others: nothing was applied. UndeterminedError: the
        cluster did not respond, and either everything was applied or nothing.
        """
        try:
            if self._participation.has_work:
                check_write(self._operations.core, self._operations.txn)
            with self._order.alone():  # no recipe can join after the others are prepared
                for participant in self._participation.close():
                    with BegunWork():
                        participant.prepare(self)
                self._order.change(self._operations.commit())
        except BaseException:
            if self._operations.txn.commit_awaits_lock:
                with suppress(ClientError):
                    self._client._run(self._operations.withdraw())
            self._end_after_error()
            raise

    def rollback(self) -> None:
        """Discard all writes and release all locks. Does nothing if the transaction has already ended."""
        self._client._run(self._operations.roll_back(), self._operations.seconds_for(None))

    def __enter__(self) -> Transaction:
        self._block.__enter__()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        try:
            if kind is not None:
                self._end_after_error()
            elif self._operations.is_open:
                self.commit()
        finally:
            self._operations.leave()
            self._block.__exit__()


def run[T](
    client: SyncRunner,
    work: Callable[[Transaction], T],
    pessimistic: bool,
    timeout: Timeout,
    serializable: bool = False,
    retries: RetryPolicy | None = None,
) -> T:
    """See Database.run_transaction. ``retries``: those of a call that has begun with a guess."""
    core = txn_core(client._core)
    if retries is None:
        retries = RetryPolicy()
        retries.start(core, run_deadline(core, timeout))
    deadline = retries.deadline
    ticket = core.ticket(is_single=False, until_ms=deadline.ms)
    while True:
        txn = Transaction(client, pessimistic, None, None, serializable, retries)
        state = txn._operations.txn
        txn._operations.ticket = ticket
        retries.keep_place(True)
        function_run = FunctionRun(core, state)
        try:
            with txn:
                if retries.needs_locks:  # with all of its time: a waiter that gave up earlier would lose its place
                    locking = txn._operations.admitted(retries.take_locks(core, state))
                    client._run(locking, (deadline.ms - core.now_ms()) / 1000)
                with function_run:
                    result = _finished(work(txn))
            if ticket is not None:
                ticket.note_success(core.now_ms())
            return result
        except (ClientError, ExceptionGroup) as error:
            if ticket is not None and state.phase is Phase.ROLLED_BACK and ticket.asks_again(error):
                continue
            failure = retries.check_rerun(state, error)
        finally:  # an interruption can come before the first line of __exit__
            function_run.end()
            txn._operations.leave()
        client._run(retries.pause(core, state, failure))


def run_deadline(core: TxnCore, timeout: Timeout) -> Deadline:
    """The deadline of all attempts of a transaction that is run again after conflicts."""
    return Deadline(core.now_ms, RUN_MS, is_fixed=False) if timeout is None else core.deadline(timeout)


def _finished[T](result: T) -> T:
    """Errors: TypeError for a coroutine, whose writes the commit would lack."""
    if isinstance(result, CoroutineType):
        result.close()
        raise TypeError(
            f"the work of this transaction returned {result.__qualname__}(), which was not awaited: nothing was "
            "applied; coroutines need flaredb.aio, and have to be awaited inside the work"
        )
    return result
