"""The single calls of a database as plans: each is one transaction. Arguments are checked at once."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from flaredb.client.core.errors import ClientError, TransactionError
from flaredb.client.core.history import History
from flaredb.client.core.limits import check_key, check_pair, check_timeout
from flaredb.client.core.results import Row
from flaredb.client.core.retry import AnswerTooLarge
from flaredb.client.core.steps import AnyOf, Background, Group, Plan, T
from flaredb.client.core.txn import commit, reads
from flaredb.client.core.txn.features import ask_features
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.regions import TxnCore
from flaredb.client.core.txn.repeats import Repeats
from flaredb.client.core.txn.state import PAIR_OVERHEAD_BYTES
from flaredb.client.core.txn.view import ReadView
from flaredb.model.features import Feature
from flaredb.txn.answers import GetAnswer
from flaredb.txn.commands import MAX_TS, Isolation, KvGet, Mutation, Op, Prewrite

PROBE_AGAIN_MS = 10_000
_CHECKING = Isolation.RC_CHECK_TS

Call = Callable[[TxnOperations], Plan[T]]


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
    elif core.now_ms() >= core.next_probe_ms:
        core.next_probe_ms = core.now_ms() + PROBE_AGAIN_MS
        yield Background(ask_features(core, key, deadline_ms), is_finished=False)
    view = ReadView((yield from core.timestamp(deadline_ms)))
    return (yield from reads.get(core, view, key, deadline_ms))


def put(core: TxnCore, key: Any, value: Any, timeout: float | None) -> Plan[None]:
    """Write a pair."""
    mutation = Mutation(Op.PUT, *check_pair(key, value, core.options))
    return _write(core, mutation, core.now_ms() + check_timeout(timeout, core.options))


def delete(core: TxnCore, key: Any, timeout: float | None) -> Plan[None]:
    """Remove a key."""
    mutation = Mutation(Op.DELETE, check_key(key, core.options))
    return _write(core, mutation, core.now_ms() + check_timeout(timeout, core.options))


def _write(core: TxnCore, mutation: Mutation, deadline_ms: int) -> Plan[None]:
    """Commit one key by one request. If that does not succeed at once, the general commit takes over."""
    key, tried_ts = mutation.key, 0
    size_bytes = len(key) + len(mutation.value) + PAIR_OVERHEAD_BYTES
    if core.options.one_phase_commit and size_bytes < min(commit.LARGE_BYTES, core.options.transaction_bytes_max):
        ts = yield from core.timestamp(deadline_ms)
        command = Prewrite([mutation], key, ts, commit.TTL_MS_MIN, 1, ts + 1, try_one_pc=True)
        history = History(core.now_ms())
        try:
            answer = yield from core.call_with_retry(key, lambda _region: command, deadline_ms, history=history)
        except AnswerTooLarge:
            answer = None
        except ClientError as error:
            if history.has(*commit.MAYBE_DONE):
                raise commit.undetermined(ts, key, error) from error
            raise
        if answer is not None and answer.one_pc_commit_ts:
            return
        if history.has(*commit.MAYBE_DONE) or (answer is not None and not answer.errors):
            tried_ts = ts
    operations = TxnOperations(core, False, None, deadline_ms)
    operations.txn.write(key, mutation.value if mutation.op == Op.PUT else None)
    operations.txn.tried_ts = tried_ts
    yield from operations.commit()


def once(core: TxnCore, call: Call[T], timeout: float | None) -> Plan[T]:
    """Run a call that only reads or only writes. Its commit repeats what conflicts."""
    until_ms = core.now_ms() + check_timeout(timeout, core.options)
    operations = TxnOperations(core, False, timeout, until_ms)
    return _attempt(operations, call(operations))


def repeated(core: TxnCore, call: Call[T], timeout: float | None, then_locks: bool = True) -> Plan[T]:
    """Run a call that writes what depends on its reads, again after each conflict.

    ``then_locks``: attempts after the first are pessimistic, so that the callers on a hot key take turns.
    """
    repeats = Repeats(core, core.now_ms() + check_timeout(timeout, core.options))

    def attempt(is_pessimistic: bool) -> Plan[T]:
        operations = TxnOperations(core, is_pessimistic, timeout, repeats.until_ms, is_serializable=True)
        operations.txn.lock_ttl_ms = commit.TTL_MS_MIN  # if the caller dies, others wait for less than their timeout
        return _attempt(operations, call(operations))

    def attempts(plan: Plan[T]) -> Plan[T]:
        while True:
            try:
                return (yield from plan)
            except TransactionError as error:
                yield from repeats.pause(error)
            except ClientError as error:
                raise repeats.explain(error) from error.__cause__
            plan = _to_its_end(attempt(True)) if then_locks else attempt(False)

    return attempts(attempt(False))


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


def _to_its_end(plan: Plan[T]) -> Plan[T]:
    """Run a plan that goes on if the caller gives up, because others would have to wait until its locks expire."""
    group = Group()
    yield AnyOf(group, (plan,))
    outcome: T | Exception = group.ended[0]
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


class Scanning:
    """A scan with a snapshot of its own, which lasts until its last page, or until nobody refers to this."""

    def __init__(self, core: TxnCore, timeout: float | None, arguments: Iterable[Any]) -> None:
        """``arguments``: those of TxnOperations.cursor."""
        self._operations = TxnOperations(core, False, timeout)
        self.cursor = self._operations.cursor(*arguments)

    def __del__(self) -> None:
        if hasattr(self, "_operations"):
            self._operations.abandon()

    def page(self) -> Plan[list[Row]]:
        """Result: [] at the end."""
        if self.cursor.is_over:
            return []
        rows = yield from self._operations.page(self.cursor)
        if self.cursor.is_over:
            self._operations.abandon()
        return rows
