"""Runs the client's own run_transaction in virtual time, without an event loop."""

from collections.abc import Generator
from contextlib import suppress
from contextvars import Context
from types import coroutine
from typing import Any

from flaredb.client.core.limits import Timeout
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.single_calls import Call
from flaredb.client.runtime.plan_driver import closed_error
from flaredb.client.txn.aio_runner import AsyncRunner
from flaredb.client.txn.aio_transaction import run


class _Client(AsyncRunner):
    """Hands each plan to whoever drives the coroutine, which is its only task."""

    def __init__(self, core: TxnCore) -> None:
        self._core = core.txn = core

    def _current_task(self) -> object:
        return self

    async def _run[T](self, plan: Plan[T], _timeout: Timeout = None) -> T:
        return await _outcome_of(plan)


@coroutine
def _outcome_of[T](plan: Plan[T]) -> Generator[Plan[T], T, T]:
    return (yield plan)


def run_transaction[T](core: TxnCore, work: Call[T], is_pessimistic: bool, is_serializable: bool) -> Plan[T]:
    """As ``db.run_transaction``, with the timeout of a call. ``work`` makes the plan of each run."""
    client, context, timeout = _Client(core), Context(), core.options.timeout_ms / 1000
    running = run(client, lambda txn: client._run(work(txn._operations)), is_pessimistic, timeout, is_serializable)
    resume: Any = running.send
    outcome: Any = None
    try:
        while True:
            plan = context.run(resume, outcome)
            try:
                resume, outcome = running.send, (yield from plan)
            except Exception as error:
                resume, outcome = running.throw, error
    except StopIteration as stop:
        return stop.value  # type: ignore[no-any-return]
    finally:
        with suppress(Exception):  # a client that has died runs no plan any more, not even its rollback
            while True:
                context.run(running.throw, closed_error())
