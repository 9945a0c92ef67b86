"""The span of one call or transaction, and the stand-in for its plans that counts their requests.

See docs/design/deploy.md#traces.
"""

from collections.abc import Generator
from typing import Any

from opentelemetry.context import _SUPPRESS_INSTRUMENTATION_KEY, get_value
from opentelemetry.trace import (
    INVALID_SPAN,
    Link,
    NonRecordingSpan,
    Span,
    SpanKind,
    StatusCode,
    Tracer,
    get_current_span,
    set_span_in_context,
)

from flaredb.client.core.errors import ConflictError, DeadlockError, LockTimeoutError
from flaredb.client.core.steps import AnyOf, AskStore, Background, Plan, Shield, Step, Together, Wait
from flaredb.model.outcomes import FAILURES
from flaredb.model.table_keys import table_of
from flaredb.txn.answers import Locked, LockInfo, PairsAnswer

IDS_MAX = 16
"""A span names at most this many regions, stores and holders of locks."""

TRANSACTIONS = ("transaction", "run_transaction")


class CallSpan:
    """Collects what the client does for one call of the program. Its caller and the I/O thread both use it."""

    def __init__(
        self, tracer: Tracer, name: str, table: str = "", txn: CallSpan | None = None, index: str = ""
    ) -> None:
        """``txn``: the transaction that the call is part of."""
        self._tracer, self._table, self._index = tracer, table, index
        self.name, self.txn = name, txn
        self.span: Span = INVALID_SPAN
        self._outer: Span = INVALID_SPAN
        self.is_started = self.has_returned = False
        self.attempts = 1
        self._requests = self._waited_ms = 0
        self._regions: dict[int, None] = {}
        self._stores: dict[int, None] = {}
        self._lock_holders: set[int] = set()
        self._awaited: set[object] = {"its caller"}
        self._unended: dict[str, Span] = {}
        """Whichever thread pops the span ends it."""

    def start(self) -> None:
        """Start the span, unless that is done."""
        if self.is_started:
            return
        attributes: dict[str, str | int] = {"db.system.name": "flaredb", "db.operation.name": self.name}
        if self._table:
            attributes["db.collection.name"] = self._table
        if self._index:
            attributes["flaredb.index"] = self._index
        parent = self._outer = get_current_span()
        links = []
        if self.txn is not None:
            attributes["flaredb.attempt"] = self.txn.attempts
            if parent in (INVALID_SPAN, self.txn._outer, self.txn.span):
                parent = self.txn.span
            else:  # the program has begun a span of its own since
                links.append(Link(self.txn.span.get_span_context()))
        self.is_started = True
        # Instrumentations that are older than the key use its plain name.
        if get_value(_SUPPRESS_INSTRUMENTATION_KEY) or get_value("suppress_instrumentation"):
            self.span = NonRecordingSpan(parent.get_span_context())
            return
        self.span = self._unended["span"] = self._tracer.start_span(
            self.name, set_span_in_context(parent), SpanKind.CLIENT, attributes, links
        )

    def finish(self, error: BaseException | None = None) -> None:
        """Note that the call has returned or raised."""
        if not self.has_returned:
            self.has_returned = True
            if isinstance(error, Exception) and self.span.is_recording():
                (self.txn or self).note_conflict(error)
                self.span.set_attribute("error.type", type(error).__name__)
                self.span.set_status(StatusCode.ERROR)  # without the message, which may have keys and values
            self.release("its caller")

    def hold(self, plan: object) -> None:
        """Keep the span open for a plan that may outlast the call."""
        self._awaited.add(plan)

    def release(self, plan: object) -> None:
        """End the span if it has waited only for this."""
        self._awaited.discard(plan)
        if self._awaited or (span := self._unended.pop("span", None)) is None:
            return
        if self.txn is None:
            span.set_attribute("flaredb.attempts", self.attempts)
        span.set_attributes(
            {
                "flaredb.requests": self._requests,
                "flaredb.regions": [*self._regions],
                "flaredb.stores": [*self._stores],
                "flaredb.backoff_ms": self._waited_ms,
            }
        )
        span.end()

    def note_step(self, step: AskStore | Wait) -> None:
        """Count a request or a pause, also for the call's transaction."""
        if isinstance(step, Wait):
            self._waited_ms += step.duration_ms
        else:
            self._requests += 1
            if len(self._regions) < IDS_MAX:
                self._regions[step.route.region.id] = None
            if len(self._stores) < IDS_MAX:
                self._stores[step.route.store_id] = None
        if self.txn is not None:
            self.txn.note_step(step)

    def note_outcome(self, step: AskStore, outcome: Any) -> None:
        """Add an event if the request has failed, or has met the lock of a new holder."""
        ids = {"flaredb.region": step.route.region.id, "flaredb.store": step.route.store_id}
        if type(outcome) in FAILURES:
            cause = str(getattr(outcome, "cause", "")) or type(outcome).__name__
            self._add_event("request failed", None, {"error.type": cause, **ids})
        elif (lock := _lock_in(outcome)) and lock.start_ts not in self._lock_holders:
            if len(self._lock_holders) < IDS_MAX:
                self._lock_holders.add(lock.start_ts)
                holder = {"flaredb.lock.start_ts": lock.start_ts, "flaredb.lock.holder": lock.holder}
                self._add_event("lock wait", lock.key, {**holder, **ids})

    def note_request(self, step: AskStore, outcome: Any) -> None:
        """Count a request that the caller has sent itself."""
        self.note_step(step)
        self.note_outcome(step, outcome)

    def note_conflict(self, error: Exception, name: str = "conflict") -> None:
        """Add an event if ``error`` is a conflict that has none yet."""
        if isinstance(error, ConflictError | DeadlockError | LockTimeoutError) and "_is_traced" not in vars(error):
            vars(error)["_is_traced"] = True
            self._add_event(name, error.key, {"flaredb.attempt": self.attempts, "error.type": type(error).__name__})

    def _add_event(self, name: str, key: bytes | None, attributes: dict[str, Any]) -> None:
        if self.span.is_recording():
            if key and (table := table_of(key)):
                attributes["db.collection.name"] = table
            self.span.add_event(name, attributes)


def _lock_in(answer: Any) -> LockInfo | None:
    errors = [getattr(answer, "error", None), *getattr(answer, "errors", ())]
    if type(answer) is PairsAnswer:
        errors += [value for _, value in answer.pairs]
    return next((error.lock for error in errors if type(error) is Locked), None)


class TracedPlan(Generator[Step, Any, Any]):
    """Stands in for a plan, and for all plans that it starts."""

    def __init__(self, plan: Plan[object], call: CallSpan, holds_span: bool = False) -> None:
        """``holds_span``: it may go on after the call, as a scan's next page or a cancelled commit does."""
        self._plan, self._call, self._holds_span = plan, call, holds_span
        self._step: Step | None = None
        if holds_span:
            call.hold(self)

    def send(self, outcome: Any) -> Step:
        """Pass an outcome to the plan. Returns its next step."""
        if isinstance(self._step, AskStore):
            self._call.note_outcome(self._step, outcome)
        try:
            return self._followed(self._plan.send(outcome))
        except BaseException:
            self._release()
            raise

    def throw(self, error: Any, *_rest: Any) -> Step:
        """Raise an error in the plan. Returns its next step."""
        self._step = None
        try:
            return self._plan.throw(error)
        except BaseException:
            self._release()
            raise

    def close(self) -> None:
        """Give the plan up."""
        self._plan.close()
        self._release()

    def _release(self) -> None:
        if self._holds_span:
            self._call.release(self)

    def _followed(self, step: Step) -> Step:
        self._step, call = step, self._call
        if isinstance(step, AskStore | Wait):
            call.note_step(step)
        elif isinstance(step, Together):
            step.plans = [TracedPlan(plan, call) for plan in step.plans]
        elif isinstance(step, AnyOf):
            step.plans = [_Member(plan, call, self._holds_span or type(step.group) is Shield) for plan in step.plans]
        elif isinstance(step, Background) and step.is_finished:  # the others serve the whole client, or only wait
            step.plan = TracedPlan(step.plan, call)
        return step


class _Member(TracedPlan):
    """A plan of a group. It holds the span only once it runs, because a client that is closed never starts it."""

    def __init__(self, plan: Plan[object], call: CallSpan, holds_span: bool) -> None:
        super().__init__(plan, call)
        self._holds_span = holds_span

    def send(self, outcome: Any) -> Step:
        """Pass an outcome to the plan. Returns its next step."""
        if self._holds_span:
            self._call.hold(self)
        return super().send(outcome)
