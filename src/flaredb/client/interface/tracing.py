"""Wrappers that turn calls into the spans of a trace. integrations/opentelemetry.py chooses the public methods."""

import sys
import weakref
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from functools import partial
from inspect import iscoroutinefunction
from types import FrameType
from typing import Any

from opentelemetry.trace import Tracer, use_span

from flaredb.client.call_spans import TRANSACTIONS, CallSpan, TracedPlan
from flaredb.client.core.errors import ClientError, ConflictError
from flaredb.client.core.limits import Timeout
from flaredb.client.core.one_request import OneRequest
from flaredb.client.core.steps import Immediate, Plan
from flaredb.client.core.txn.commit.conditional import Declined
from flaredb.client.core.txn.commit.retries import RetryPolicy
from flaredb.client.core.txn.state.transaction import TxnState
from flaredb.client.raw import aio_client
from flaredb.client.raw.sync_client import Client

Method = Callable[..., Any]
Replacement = tuple[type, str, Callable[[Method], Method]]
"""A class, the name of its method, and what wraps that method."""

SCANS = ("scan", "scan_with_expiry", "keys", "values", "items")

_current: ContextVar[CallSpan | None] = ContextVar("flaredb_call", default=None)


def inner_replacements(tracer: Tracer) -> Iterator[Replacement]:
    """The client's private methods that show a call's requests and attempts."""
    for cls in (aio_client.Client, Client):
        yield cls, "_run", partial(_traced_run, tracer)
        yield cls, "_begin", _traced_begin
    yield Client, "_fetch_events", partial(_traced_run, tracer)
    yield RetryPolicy, "__init__", _remembering_call
    yield RetryPolicy, "prepare", _traced_retry
    yield RetryPolicy, "pause", _traced_retry


# ---------------------------------------------------------------- calls


def _running_call() -> CallSpan | None:
    """A task may have inherited a call that is over."""
    call = _current.get()
    return None if call is None or call.has_returned else call


def _is_internal(name: str, caller: FrameType) -> bool:
    """True if the client makes this call itself, as a part of the running one."""
    if (outer := _running_call()) is None:
        return False
    package = caller.f_globals.get("__name__", "").partition(".")[0]
    if outer.name in TRANSACTIONS:
        return package == "flaredb" and caller.f_code.co_name == name == outer.name  # a view passes it on
    # The standard library calls what was made a task: by a recipe, or by the program's cached function.
    return package == "flaredb" or (package in sys.stdlib_module_names and outer.name != "Cached.__call__")


def _retries_of(subject: Any) -> RetryPolicy | None:
    """Those of a transaction, or of the one that a view or table is within."""
    for link in ("_source", "_calls", "_operations"):
        subject = getattr(subject, link, subject)
    return getattr(subject, "_retries", None)


def _transaction_of(subject: Any) -> CallSpan | None:
    call: CallSpan | None = getattr(_retries_of(subject), "_call", None)
    return call if call is not None and call.name in TRANSACTIONS and not call.has_returned else None


def _new_call(tracer: Tracer, name: str, subject: Any) -> CallSpan:
    txn, declared = _transaction_of(subject), getattr(subject, "_declared", None)
    if declared is None:
        return CallSpan(tracer, name, txn=txn)
    return CallSpan(tracer, name, declared.layout.name, txn, getattr(subject, "_index", None) or "")


@contextmanager
def _running(call: CallSpan) -> Iterator[None]:
    call.start()
    outer, failure = _current.get(), None
    _current.set(call)
    try:
        with use_span(call.span, record_exception=False, set_status_on_exception=False):
            yield
    except BaseException as error:
        failure = error
        raise
    finally:
        if _current.get() is call:  # the collector closes a forgotten coroutine in any context
            _current.set(outer)
        call.finish(failure)
        if call.name in ("commit", "rollback") and call.txn is not None and call.txn.name == "transaction":
            call.txn.finish(failure)
        failure = None  # its traceback refers to this frame


def _around(method: Method, context_of: Callable[..., Any]) -> Method:
    """``context_of`` takes the caller's frame and the arguments. It returns a context manager for the call, or None."""

    def called(*arguments: Any, **named: Any) -> Any:
        with context_of(sys._getframe(1), *arguments, **named) or nullcontext():
            return method(*arguments, **named)

    async def awaited(*arguments: Any, **named: Any) -> Any:
        with context_of(sys._getframe(1), *arguments, **named) or nullcontext():
            return await method(*arguments, **named)

    return awaited if iscoroutinefunction(method) else called


def traced_call(tracer: Tracer, name: str, method: Method) -> Method:
    """Make each call of ``method`` a span, unless it is a part of another call."""

    def context_of(caller: FrameType, subject: Any, /, *_arguments: Any, **named: Any) -> Any:
        if _is_internal(name, caller):
            return None
        return _running(_new_call(tracer, name, subject if named.get("txn") is None else named["txn"]))

    return _around(method, context_of)


# ---------------------------------------------------------------- transactions


def traced_block(tracer: Tracer, begin: Method) -> Method:
    """Its span is never the current one, because another task or thread may end the transaction."""

    def transaction(*arguments: Any, **named: Any) -> Any:
        txn = begin(*arguments, **named)
        caller = sys._getframe(1)
        is_passed_on = caller.f_code.co_qualname == "View.transaction"
        if not is_passed_on and not _is_internal("transaction", caller):
            call = vars(retries := _retries_of(txn))["_call"] = CallSpan(tracer, "transaction")
            call.start()
            weakref.finalize(retries, call.finish).atexit = False  # one that only reads may just be dropped
        return txn

    return transaction


def ending_block(leave: Method) -> Method:
    """End the span of a transaction with its block."""

    @contextmanager
    def ending(call: CallSpan, error: BaseException | None) -> Iterator[None]:
        with _running(call):
            yield
            call.finish(error)

    def context_of(_caller: FrameType, txn: Any, _kind: object, error: BaseException | None, _at: object) -> Any:
        call = _transaction_of(txn)
        return ending(call, error) if call is not None and call.name == "transaction" else None

    return _around(leave, context_of)


def _remembering_call(init: Method) -> Method:
    """The policy is made in the caller's context, and later runs on the I/O thread."""

    def remember(retries: RetryPolicy, *arguments: Any, **named: Any) -> None:
        init(retries, *arguments, **named)
        call = _running_call()
        # Later policies within run_transaction are those of the program's snapshots.
        is_foreign = call is not None and call.name in TRANSACTIONS and sys._getframe(1).f_code.co_name != "run"
        vars(retries)["_call"] = None if is_foreign else call

    return remember


def _traced_retry(decide: Method) -> Method:
    """For the plans that take an attempt's error, and return only if another attempt follows. One may run the other."""

    def retry(retries: RetryPolicy, core: Any, txn: TxnState, error: Exception, *more: Any) -> Plan[Any]:
        call: CallSpan | None = vars(retries).get("_call")
        if call is None or isinstance(error, Declined):  # the same attempt goes on in another form
            return (yield from decide(retries, core, txn, error, *more))
        is_guess = txn.reads is not None and txn.reads.has_guesses and txn.reads.is_outdated
        call.note_conflict(error, "wrong guess" if is_guess else "conflict")
        attempts = call.attempts
        result = yield from decide(retries, core, txn, error, *more)
        call.attempts = attempts + 1
        return result

    return retry


def traced_lost_swap(note_lost: Method) -> Method:
    """Count a view's failed compare-and-swap as a conflict and an attempt."""

    def lost(attempts: Any) -> None:
        call, key = None if attempts.needs_transaction else _running_call(), attempts._name
        if call is not None:
            call.note_conflict(ConflictError("the key has changed", key=key))
        note_lost(attempts)
        if call is not None:
            call.attempts += 1

    return lost


# ---------------------------------------------------------------- scans


class _Scan:
    """Stands in for an iterator. A step that fetches rows is a span, so a scan that is dropped leaves none open."""

    def __init__(self, new_call: Callable[[], CallSpan]) -> None:
        self._new_call, self._call = new_call, new_call()
        self._rows: Any = None

    def __getattr__(self, name: str) -> Any:
        return getattr(vars(self).get("_rows"), name)

    def _enter(self) -> CallSpan | None:
        outer = _current.get()
        _current.set(self._call)
        return outer

    def _leave(self, outer: CallSpan | None, error: BaseException | None = None) -> None:
        if _current.get() is self._call:
            _current.set(outer)
        if self._call.is_started:
            self._call.finish(None if isinstance(error, StopIteration | StopAsyncIteration) else error)
            self._call = self._new_call()

    def _step(self, step: Callable[[], Any]) -> Any:
        outer = self._enter()
        try:
            result = step()
        except BaseException as error:
            self._leave(outer, error)
            raise
        self._leave(outer)
        return result


class _SyncScan(_Scan, Iterator[Any]):
    def __next__(self) -> Any:
        return self._step(self._rows.__next__)


class _AsyncScan(_Scan, AsyncIterator[Any]):
    async def __anext__(self) -> Any:
        outer = self._enter()
        try:
            row = await anext(self._rows)
        except BaseException as error:
            self._leave(outer, error)
            raise
        self._leave(outer)
        return row


def traced_scan(tracer: Tracer, name: str, method: Method) -> Method:
    """Make each step of a scan that fetches rows a span."""

    def scan(subject: Any, /, *arguments: Any, **named: Any) -> Any:
        if _is_internal(name, sys._getframe(1)):
            return method(subject, *arguments, **named)
        new_call = partial(_new_call, tracer, name, subject)
        rows = _Scan(new_call)._step(partial(method, subject, *arguments, **named))
        if not isinstance(rows, Iterator | AsyncIterator):
            return rows
        traced = (_SyncScan if isinstance(rows, Iterator) else _AsyncScan)(new_call)
        traced._rows = rows
        return traced

    return scan


# ---------------------------------------------------------------- plans


def _counted(plan: Plan[object], holds_span: bool = False) -> Plan[object]:
    if (call := _running_call()) is None or type(plan) is Immediate:
        return plan
    call.start()
    if not call.span.is_recording():
        return plan
    if type(plan) is OneRequest:
        whole = plan.whole
        plan.whole, plan.on_outcome = lambda begun: TracedPlan(whole(begun), call), call.note_request
        return plan
    return TracedPlan(plan, call, holds_span and call.name in SCANS)


def _traced_run(tracer: Tracer, run: Method) -> Method:
    def called(client: Any, plan: Plan[object], timeout: Timeout = None) -> Any:
        return run(client, _counted(plan), timeout)

    async def awaited(client: Any, plan: Plan[object], timeout: Timeout = None) -> Any:
        return await run(client, _counted(plan), timeout)

    def context_of(caller: FrameType, _client: Any, plan: Plan[object], *_timeout: Timeout) -> Any:
        name = _running_call() is None and _name_of_plan(plan, caller)
        return _running(CallSpan(tracer, name)) if name else None

    return _around(awaited if iscoroutinefunction(run) else called, context_of)


def _name_of_plan(plan: Plan[object], caller: FrameType | None) -> str:
    """For one outside all traced calls: the ends of a snapshot, or a method that was bound before tracing began."""
    name = "_"
    while caller is not None and caller.f_globals.get("__name__", "").startswith("flaredb."):
        if caller.f_code.co_qualname.partition(".")[0].endswith("Watch"):
            return ""  # it waits for changes for as long as there are none
        if caller.f_code.co_qualname in ("Snapshot.__exit__", "Snapshot.__aexit__"):
            return "close_snapshot"
        name, caller = caller.f_code.co_name, caller.f_back
    return str(getattr(plan, "__name__", "")).strip("_") if name.startswith("_") else name


def _traced_begin(begin: Method) -> Method:
    def begun(client: Any, plan: Plan[object], timeout: Timeout = None) -> Any:
        plan = _counted(plan, holds_span=True)
        try:
            return begin(client, plan, timeout)
        except ClientError:  # it was not started
            plan.close()
            raise

    return begun
