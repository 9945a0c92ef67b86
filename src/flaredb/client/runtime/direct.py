"""Lets a synchronous caller send the request of a OneRequest itself, which saves two changes of thread.

The caller runs the call's own plan up to its first step, and gives it the store's response. It handles nothing else:
at any other step or outcome the plan moves to the I/O thread, and goes on there from where it is.
See docs/design/clients.md#direct-calls.
"""

import math
from collections.abc import Callable
from functools import partial
from typing import Any

from flaredb.client.core.limits import Timeout
from flaredb.client.core.one_request import UNDECIDED, Ended, OneRequest
from flaredb.client.core.steps import AskTxnStore
from flaredb.client.runtime.io_thread import DirectPath, IoThread, SubmittedPlan
from flaredb.client.runtime.runner import Runner
from flaredb.model.outcomes import FAILURES, ResponseLost
from flaredb.rpc.direct_links import UNSENT

BESIDE_MAX = 16
"""With more calls on the I/O thread, a request is cheaper in one of their frames."""

_UNHEARD = ResponseLost("its caller has stopped waiting for the response")


def run_directly[T](runner: Runner, request: OneRequest[T], timeout: Timeout) -> T:
    """Like Runner.run."""
    thread = runner.only_thread()
    if thread is None or (path := thread.direct) is None or not _may_begin(runner, thread, path, request):
        return runner.run(request.general(), timeout)
    step = request.begin()
    while type(step) is AskTxnStore and path.links.has_link(step.route.store_id):
        if request.settles:
            outcome, moved = _write(runner, thread, path, request, step, timeout)
            if moved is not None:
                return moved.result() if outcome is None else request.conclude(outcome)
        elif type(outcome := _ask(path, request, step, runner.is_open)) in FAILURES:
            return runner.run(request.continued(partial(request.advance, outcome)), timeout)
        if outcome is not UNSENT:
            step = request.advance(outcome)
        if outcome is UNSENT or not request.is_series:
            break
    if type(step) is Ended and (result := request.conclude(step.result)) is not UNDECIDED:
        return result
    return runner.run(request.continued(lambda: step), timeout)


def _may_begin[T](runner: Runner, thread: IoThread, path: DirectPath, request: OneRequest[T]) -> bool:
    """A write must follow abandoned ones (locking/abandoned.py), and only an I/O thread can wait for them."""
    core: Any = path.driver.core
    if request.settles and not (
        runner.outer_call() is None and thread.known_given_up is core.last_given_up and core.txn.running.is_empty()
    ):
        return False
    return path.driver.calls() <= BESIDE_MAX


def _write[T](
    runner: Runner, thread: IoThread, path: DirectPath, request: OneRequest[T], step: AskTxnStore, timeout: Timeout
) -> tuple[Any, SubmittedPlan | None]:
    """Returns a response that settles the write, or UNSENT, or None; and its call, if an I/O thread has taken that.

    Before the request leaves, there is a call that goes on as if the response were lost. Whoever takes its plan
    decides the write: the caller once it has such a response, or else an I/O thread. One takes it as soon as the
    caller gives up, or makes another call from a signal handler. The write is then among the running commits.
    """
    assert request.settles is not None
    heard = _UNHEARD
    call = runner.new_call(request.continued(lambda: request.advance(heard)))
    call.offered_to, call.is_in_flight, call.due_ms, token = thread, True, step.due_ms, None
    try:
        token = runner.current.set(call)  # first, or a handler would overlook a write that goes on after it
        runner.in_flight[call] = None
        outcome = _ask(path, request, step, call.unstarted.__len__) if runner.is_open() else UNSENT
        if outcome is not UNSENT and not request.settles(outcome):
            call.due_ms, heard = math.inf, outcome  # a commit in another form may follow
        elif call.take() is not None:
            call.is_over = True
            runner.in_flight.pop(call, None)
            request.continued(None)  # or it would refer to itself, and wait for the garbage collector
            return outcome, None
        elif outcome is not UNSENT and outcome.one_pc_commit_ts:  # a handler has had it taken, and that will find this
            call.is_given_up = True
            return outcome, call
        runner.finish(call, timeout)
        runner.in_flight.pop(call, None)
        return None, call
    except BaseException:
        call.is_given_up = True
        path.driver.core.last_given_up = call.lock  # any new object; making one would let a second signal in
        thread.wake()
        raise
    finally:
        if token is not None:
            runner.current.reset(token)


def _ask[T](path: DirectPath, request: OneRequest[T], step: AskTxnStore, is_wanted: Callable[[], object]) -> Any:
    ticket = None if request.ticket is None or request.ticket.is_admitted else request.ticket
    call = path.driver.transactional().direct_call(step, ticket)
    outcome = path.links.ask(step.route.store_id, call, is_write=request.settles is not None, is_wanted=is_wanted)
    if ticket is not None and outcome is not UNSENT:
        outcome = call.heard(outcome)
    if request.on_outcome is not None and outcome is not UNSENT:
        request.on_outcome(step, outcome)
    return outcome
