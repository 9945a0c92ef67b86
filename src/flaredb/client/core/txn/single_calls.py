"""The single calls of a database as plans: each is one transaction. Arguments are checked at once."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.errors import ClientError
from flaredb.client.core.limits import (
    check_deleted_range,
    check_family,
    check_key,
    check_number,
    check_pair,
    check_range,
    check_timeout,
)
from flaredb.client.core.modifying import as_number
from flaredb.client.core.results import RangeSize, Row, SwapResult
from flaredb.client.core.scans import Cursor
from flaredb.client.core.steps import Plan, T, shielded
from flaredb.client.core.txn import conditional, protocol, reads, tallies
from flaredb.client.core.txn.adds import Summing, decimal_sum
from flaredb.client.core.txn.attempt import Attempt
from flaredb.client.core.txn.features import probe_features
from flaredb.client.core.txn.key_ranges import NO_RANGES
from flaredb.client.core.txn.operations import TxnOperations, from_commit
from flaredb.client.core.txn.outside_writes import outside_call
from flaredb.client.core.txn.regions import TxnCore
from flaredb.client.core.txn.retries import RetryPolicy
from flaredb.client.core.txn.state import TxnState
from flaredb.client.core.txn.view import Expiry, ReadView
from flaredb.client.core.txn.write_buffer import PAIR_OVERHEAD_BYTES
from flaredb.model.features import Feature
from flaredb.model.modify import Action
from flaredb.txn.answers import GetAnswer
from flaredb.txn.commands import MAX_TS, Isolation, KvGet, Mutation, Op
from flaredb.txn.terms import Change, Terms

BATCH_KEYS = 1_000
"""Keys that one transaction of a range delete in batches takes."""

_CHECKING = Isolation.RC_CHECK_TS
_OVERWRITE = Change()

Call = Callable[[TxnOperations], Plan[T]]


class SingleCalls:
    """The calls of one database. Each method is that of TxnOperations, in a transaction of its own."""

    __slots__ = ("_core",)

    def __init__(self, core: TxnCore) -> None:
        self._core = core

    def core(self, cf: str | None = None) -> TxnCore:
        """The core for a call. Errors: ValueError for a column family."""
        if cf is not None:
            check_family(cf)
        return self._core

    def get(self, key: Any, cf: str | None, timeout: float | None) -> Plan[bytes | None]:
        """Read a value."""
        return get(self.core(cf), key, timeout)

    def ttl(self, key: Any, timeout: float | None) -> Plan[float | None]:
        """Read how many seconds a value has left."""
        return once(self.core(), lambda txn: txn.ttl(key), timeout)

    def get_many(self, keys: Iterable[Any], cf: str | None, timeout: float | None) -> Plan[list[bytes | None]]:
        """Read values, in the order of ``keys``."""
        return once(self.core(cf), lambda txn: txn.get_many(keys), timeout)

    def get_dict(self, keys: Iterable[Any], cf: str | None, timeout: float | None) -> Plan[dict[bytes, bytes]]:
        """Read the pairs that exist."""
        return once(self.core(cf), lambda txn: txn.get_dict(keys), timeout)

    def count(self, start: Any, end: Any, prefix: Any, cf: str | None, timeout: float | None) -> Plan[int]:
        """Count the keys of a range."""
        return once(self.core(cf), lambda txn: txn.count(start, end, prefix), timeout)

    def estimate_size(self, start: Any, end: Any, prefix: Any, timeout: float | None) -> Plan[RangeSize]:
        """Estimate the keys and bytes of a range."""
        core = self._core
        low, high = check_range(start, end, prefix, core.options)
        return tallies.estimate(core, low, high, core.deadline(timeout))

    def scan(self, *arguments: Any) -> tuple[Cursor, Callable[[], Plan[list[Row]]]]:
        """A cursor, and what makes the plan of its next page."""
        *wanted, cf, timeout = arguments
        scanning = _Scanning(self.core(cf), timeout, wanted)
        return scanning.cursor, scanning.page

    def put(
        self, key: Any, value: Any, ttl: Any, _idempotent: object, cf: str | None, timeout: float | None
    ) -> Plan[None]:
        """Write a pair."""
        return put(self.core(cf), key, value, timeout, ttl)

    def put_many(self, pairs: Any, ttl: Any, _idempotent: object, cf: str | None, timeout: float | None) -> Plan[None]:
        """Write many pairs."""
        return once(self.core(cf), lambda txn: txn.put_many(pairs, ttl), timeout)

    def delete(self, key: Any, _idempotent: object, cf: str | None, timeout: float | None) -> Plan[None]:
        """Remove a key."""
        return delete(self.core(cf), key, timeout)

    def delete_many(self, keys: Any, _idempotent: object, cf: str | None, timeout: float | None) -> Plan[None]:
        """Remove many keys."""
        return once(self.core(cf), lambda txn: txn.delete_many(keys), timeout)

    def delete_range(
        self,
        start: Any,
        end: Any,
        prefix: Any,
        _idempotent: object,
        cf: str | None,
        timeout: float | None,
        everything: bool,
    ) -> Plan[None]:
        """Remove the keys of a range."""
        return repeated(
            self.core(cf), lambda txn: txn.delete_range(start, end, prefix, everything=everything), timeout, False
        )

    def delete_in_batches(
        self,
        start: Any,
        end: Any,
        prefix: Any,
        _idempotent: object,
        cf: str | None,
        timeout: float | None,
        everything: bool,
    ) -> Iterator[Plan[None]]:
        """Plans that remove the keys which a range has now, to be run one after the other. Each has ``timeout``."""
        low, high = check_deleted_range(start, end, prefix, everything, self._core.options)
        return _BatchedDelete(self.core(cf), low, high, timeout).plans()

    def compare_and_swap(
        self, key: Any, old: Any, new: Any, ttl: Any, cf: str | None, timeout: float | None
    ) -> Plan[SwapResult]:
        """Write ``new`` if the value is ``old``."""
        core, expiry = self.core(cf), from_commit(ttl)
        key = check_key(key, core.options)
        old, new = (None if each is None else check_pair(key, each, core.options)[1] for each in (old, new))
        mutation = Mutation(Op.DELETE, key) if new is None else Mutation(Op.PUT, key, new)
        call = _KeyCall(core, mutation, Change(expected=(old,)), expiry, timeout)
        return call.run(
            lambda was: SwapResult(was == old, was), lambda txn: txn.compare_and_swap(key, old, new, expiry)
        )

    def change(
        self, action: Action, key: Any, operand: Any, ttl: Any, cf: str | None, timeout: float | None
    ) -> Plan[bytes | None]:
        """Change a value, and return the action's answer."""
        core, expiry = self.core(cf), from_commit(ttl)
        key, operand = check_pair(key, operand, core.options)
        mutation = Mutation(Op.DELETE if action == Action.REMOVE else Op.PUT, key, operand)
        change = Change(action, None, core.options.write_size_bytes_max - len(key))
        call = _KeyCall(core, mutation, change, expiry, timeout)
        return call.run(lambda answer: answer, lambda txn: txn.change(action, key, operand, expiry))

    def count_with(
        self,
        action: Action,
        key: Any,
        by: int,
        ttl: Any,
        cf: str | None,
        timeout: float | None,
        _idempotent: object = None,
    ) -> Plan[int]:
        """Change a counter, and return its value afterwards."""
        return as_number(self.change(action, key, check_number(by), ttl, cf, timeout))

    def add(self, key: Any, amount: int, ttl: Any, timeout: float | None, summing: Summing = decimal_sum) -> Plan[None]:
        """Add to a counter without reading it."""
        return once(self.core(), lambda txn: txn.add(key, amount, ttl, None, summing), timeout)

    def new_id(self, timeout: float | None) -> Plan[int]:
        """Get a timestamp that nobody else gets."""
        return self._core.timestamp(self._core.now_ms() + check_timeout(timeout, self._core.options))

    def append(self, key: Any, value: Any, ttl: Any, cf: str | None, timeout: float | None) -> Plan[int]:
        """Append to a value, and return its new length."""
        return as_number(self.change(Action.APPEND, key, value, ttl, cf, timeout))

    def set_ttl(self, key: Any, ttl: Any, timeout: float | None) -> Plan[bool]:
        """Let a value expire after ``ttl``; None: never."""
        key, expiry = check_key(key, self._core.options), from_commit(ttl)
        call = _KeyCall(self._core, Mutation(Op.PUT, key), Change(Action.EXPIRE), expiry, timeout)
        return call.run(lambda answer: answer is not None, lambda txn: txn.set_ttl(key, expiry))


def get(core: TxnCore, key: Any, timeout: float | None) -> Plan[bytes | None]:
    """Read a value."""
    return _get(core, check_key(key, core.options), core.now_ms() + check_timeout(timeout, core.options))


def _get(core: TxnCore, key: bytes, deadline_ms: int) -> Plan[bytes | None]:
    if core.features.has(Feature.SINGLE_GETS):
        command = KvGet(key, MAX_TS, isolation=_CHECKING)
        answer = yield from core.call_with_retry(key, lambda _region: command, deadline_ms)
        if type(answer) is not GetAnswer:
            return answer
        if answer.error is None:
            return answer.value
    else:
        yield from probe_features(core, key, deadline_ms)
    view = ReadView((yield from core.timestamp(deadline_ms)))
    return (yield from reads.get(core, view, key, deadline_ms))


def put(core: TxnCore, key: Any, value: Any, timeout: float | None, ttl: Any = None) -> Plan[None]:
    """Write a pair."""
    (key, value), expiry = check_pair(key, value, core.options), from_commit(ttl)
    call = _KeyCall(core, Mutation(Op.PUT, key, value), _OVERWRITE, expiry, timeout)
    return call.run(lambda _: None, lambda txn: txn.put(key, value, expiry))


def delete(core: TxnCore, key: Any, timeout: float | None) -> Plan[None]:
    """Remove a key."""
    key = check_key(key, core.options)
    call = _KeyCall(core, Mutation(Op.DELETE, key), _OVERWRITE, None, timeout)
    return call.run(lambda _: None, lambda txn: txn.delete(key))


class _KeyCall:
    """A call that changes one key: by a conditional write, or else in a transaction."""

    __slots__ = ("_command", "_core", "_deadline", "_outside", "_size_bytes", "_timeout")

    def __init__(
        self, core: TxnCore, mutation: Mutation, change: Change, expiry: Expiry | None, timeout: float | None
    ) -> None:
        self._core, self._timeout, self._deadline, self._outside = core, timeout, core.deadline(timeout), outside_call()
        expiries = {} if expiry is None else {mutation.key: expiry}
        self._command = conditional.write_of([mutation], expiries, Terms({0: change}, wants_result=change.reads))
        expected = (change.expected and change.expected[0]) or b""
        self._size_bytes = len(mutation.key) + len(mutation.value) + len(expected) + PAIR_OVERHEAD_BYTES

    def run(self, from_result: Callable[[bytes | None], T], in_transaction: Call[T]) -> Plan[T]:
        """Result: that of one of the two functions."""
        core, command, deadline = self._core, self._command, self._deadline
        if conditional.is_possible(core, self._size_bytes):
            attempt = Attempt()
            try:
                answer = yield from conditional.send(core, attempt, command, deadline.ms)
            except ClientError as error:
                told = attempt.error_for(error)
                raise told from told.__cause__
            if attempt.commit_ts and self._outside is not None:
                self._outside.note_commit(core, [command.primary], NO_RANGES, attempt.commit_ts)
            if attempt.commit_ts or answer.is_unchanged:
                return from_result(answer.result)
        retries = RetryPolicy(self._outside, then_locks=command.terms.wants_result)
        if command.terms.wants_result:
            return (yield from _repeated(core, in_transaction, self._timeout, retries, deadline))
        operations = TxnOperations(core, False, self._timeout, deadline, retries=retries)
        return (yield from _attempt(operations, in_transaction(operations)))


def once(core: TxnCore, call: Call[T], timeout: float | None, retries: RetryPolicy | None = None) -> Plan[T]:
    """Run a call that only reads or only writes. Its commit repeats what conflicts."""
    operations = TxnOperations(core, False, timeout, core.deadline(timeout), retries=retries)
    return _attempt(operations, call(operations))


def repeated(core: TxnCore, call: Call[T], timeout: float | None, then_locks: bool = True) -> Plan[T]:
    """Run a call that writes what depends on its reads, again after each conflict.

    ``then_locks``: attempts after the first are pessimistic, so that the callers on a hot key take turns.
    """
    return _repeated(core, call, timeout, RetryPolicy(outside_call(), then_locks), core.deadline(timeout))


def _repeated(core: TxnCore, call: Call[T], timeout: float | None, retries: RetryPolicy, deadline: Deadline) -> Plan[T]:
    retries.start(core, deadline)

    def begin() -> tuple[TxnState, Plan[T]]:
        operations = TxnOperations(core, retries.is_pessimistic, timeout, retries.deadline, None, True, retries)
        txn, plan = operations.txn, call(operations)
        txn.attempt.limit_locks(protocol.TTL_MS_MIN)  # if the caller dies, others wait for less than their timeout
        if txn.is_pessimistic:  # or others would have to wait until the locks of a caller who gives up expire
            return txn, shielded(_attempt(operations, plan))
        return txn, _attempt(operations, in_turn(txn, plan) if retries.needs_turn else plan)

    def in_turn(txn: TxnState, plan: Plan[T]) -> Plan[T]:
        yield from retries.take_turn(core, txn)
        return (yield from plan)

    def attempts(txn: TxnState, plan: Plan[T]) -> Plan[T]:
        while True:
            try:
                return (yield from plan)
            except ClientError as error:
                yield from retries.pause(core, txn, retries.check_rerun(txn, error))
            txn, plan = begin()

    return attempts(*begin())


def _attempt(operations: TxnOperations, plan: Plan[T]) -> Plan[T]:
    try:
        try:
            result = yield from plan
        except Exception:
            yield from operations.roll_back()
            raise
        yield from operations.commit()
        return result
    finally:
        operations.abandon()


class _Scanning:
    """A scan with a snapshot of its own, which lasts until its last page, or until nobody refers to this."""

    def __init__(self, core: TxnCore, timeout: float | None, arguments: Iterable[Any]) -> None:
        """``arguments``: those of TxnOperations.cursor."""
        self._operations = TxnOperations(core, False, None).for_call(None, timeout)
        self.cursor = self._operations.cursor(*arguments)

    def __del__(self) -> None:
        if hasattr(self, "_operations"):
            self.close()

    def close(self) -> None:
        """Give the snapshot up."""
        self._operations.abandon()

    def page(self) -> Plan[list[Row]]:
        """Result: [] at the end. The plan does not refer to this, or the traceback of its error would keep it."""
        return _own_page(self._operations, self.cursor)


def _own_page(operations: TxnOperations, cursor: reads.TxnCursor) -> Plan[list[Row]]:
    if cursor.is_over:
        return []
    rows = yield from operations.page(cursor)
    if cursor.is_over:
        operations.abandon()
    return rows


class _BatchedDelete:
    """Deletes the keys of one scan in many transactions, so it ends even if others keep adding keys."""

    def __init__(self, core: TxnCore, low: bytes, high: bytes, timeout: float | None) -> None:
        self._core, self._timeout = core, timeout
        self._scanning = _Scanning(core, timeout, (low, high, None, False, True, None))
        self._keys: list[bytes] = []
        self._deleted = 0

    def plans(self) -> Iterator[Plan[None]]:
        while self._keys or not self._scanning.cursor.is_over:
            yield self._step(RetryPolicy(outside_call()))

    def _step(self, retries: RetryPolicy) -> Plan[None]:
        try:
            if not self._keys:
                self._keys = [key for key, _ in (yield from self._scanning.page())]
                return
            fitting = self._core.options.transaction_bytes_max // (max(map(len, self._keys)) + PAIR_OVERHEAD_BYTES)
            batch = self._keys[: max(1, min(BATCH_KEYS, fitting))]
            yield from once(self._core, lambda txn: txn.delete_many(batch), self._timeout, retries)
        except ClientError as error:
            self._scanning.close()
            error.args = (f"{error}; stopped after {self._deleted:,} keys: delete the range again",)
            raise
        del self._keys[: len(batch)]
        self._deleted += len(batch)
