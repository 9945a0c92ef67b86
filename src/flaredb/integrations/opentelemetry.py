"""Traces of the client's calls by OpenTelemetry (``pip install opentelemetry-api``):

    from flaredb.integrations.opentelemetry import FlareDBInstrumentor

    FlareDBInstrumentor().instrument()

From then on each call of every client, synchronous or asyncio, is a span: get, put, scan, commit. The program
``opentelemetry-instrument`` does the same without a change of code.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from types import GeneratorType
from typing import Any, cast

from opentelemetry.trace import Span, SpanKind, StatusCode, TracerProvider, get_tracer

from flaredb import __version__, aio
from flaredb.client.core.limits import Timeout
from flaredb.client.core.steps import AskStore, Plan, Together, Wait
from flaredb.client.sync_client import Client
from flaredb.model.outcomes import FAILURES

IDS_MAX = 16
"""A span names at most this many regions and stores."""

_METHODS = ((Client, "_begin"), (Client, "_run"), (aio.Client, "_begin"), (aio.Client, "_run"))
"""The methods that start the plans of calls. They run in the caller's context, which has the parent span."""

_SHARED_BY_CALLS = (
    "AsyncRunner._",
    "_Client._",
    "Database._",
    "_Reads._",
    "Transaction._run",
    "Transaction._change",
    "AsyncWrites._",
    "SyncWrites._",
    "AsyncCallOrder.",
    "SyncCallOrder.",
)
"""Methods through which calls of many names pass."""

_originals: dict[tuple[type, str], Callable[..., Any]] = {}


class FlareDBInstrumentor:
    """Switches tracing on and off for all clients of this process.

    It replaces methods of the clients, so that calls cost nothing more while it is off.
    """

    def instrument(self, tracer_provider: TracerProvider | None = None, **_: Any) -> None:
        """Trace all calls from now on. Without a provider, the global one is used. Doing it twice changes nothing."""
        tracer = get_tracer("flaredb", __version__, tracer_provider)

        def traced(start: Callable[..., Any]) -> Callable[..., Any]:
            def start_traced(client: Any, plan: Plan[object], timeout: Timeout = None) -> Any:
                name = _name_of_call(plan)
                if name:
                    span = tracer.start_span(name, kind=SpanKind.CLIENT)
                    if span.is_recording():
                        plan = cast("Plan[object]", _TracedCall(plan, span, name))
                return start(client, plan, timeout)

            return start_traced

        if not _originals:
            for owner, name in _METHODS:
                _originals[owner, name] = getattr(owner, name)
                setattr(owner, name, traced(getattr(owner, name)))

    def uninstrument(self, **_: Any) -> None:
        """Trace no further calls."""
        while _originals:
            (owner, name), original = _originals.popitem()
            setattr(owner, name, original)


def _name_of_call(plan: Plan[object]) -> str:
    """The name of the client's method that the program has called, such as "get"; "" if the client itself made the
    call."""
    caller = sys._getframe(2)  # behind this function and start_traced
    while caller.f_back is not None and caller.f_code.co_qualname.startswith(_SHARED_BY_CALLS):
        caller = caller.f_back
        if caller.f_code.co_name == "_exchange" and caller.f_back is not None:  # of a view
            caller = caller.f_back
    owner, _, method = caller.f_code.co_qualname.partition(".")
    if owner.endswith("Watch"):
        return ""  # it waits for changes for as long as there are none
    method = method.partition(".")[0]
    if method.startswith("_"):
        return cast("GeneratorType[Any, Any, Any]", plan).__name__.strip("_")
    return method


class _TracedPart:
    """A plan whose requests are noted. It stands in for the plan where plans are run."""

    def __init__(self, plan: Plan[object], notes: _Notes) -> None:
        self._plan = plan
        self._notes = notes
        self._step: Any = None

    def send(self, outcome: Any) -> Any:
        """Pass an outcome to the plan. Returns its next step."""
        if isinstance(self._step, AskStore) and type(outcome) in FAILURES:
            self._notes.failed(self._step, outcome)
        step = self._step = self._plan.send(outcome)
        if isinstance(step, AskStore):
            self._notes.asked(step)
        elif isinstance(step, Wait):
            self._notes.waited_ms += step.duration_ms
        elif isinstance(step, Together):
            step.plans = cast("Sequence[Plan[object]]", [_TracedPart(plan, self._notes) for plan in step.plans])
        return step

    def throw(self, error: BaseException) -> Any:
        """Raise an error in the plan. Returns its next step."""
        self._step = None
        return self._plan.throw(error)

    def close(self) -> None:
        """Give the plan up."""
        self._plan.close()


class _TracedCall(_TracedPart):
    """The plan of a whole call. Its end is the end of the span."""

    def __init__(self, plan: Plan[object], span: Span, name: str) -> None:
        super().__init__(plan, _Notes(span))
        span.set_attributes({"db.system.name": "flaredb", "db.operation.name": name})

    def send(self, outcome: Any) -> Any:
        """Pass an outcome to the plan. Returns its next step."""
        try:
            return super().send(outcome)
        except StopIteration:
            self._notes.end()
            raise
        except Exception as error:
            self._notes.end(error)
            raise

    def close(self) -> None:
        """Give the plan up: the caller does not wait any more, or the client is closed."""
        super().close()
        self._notes.end()


class _Notes:
    """Collects the attributes of a call's span."""

    def __init__(self, span: Span) -> None:
        self._span = span
        self._requests = 0
        self._regions: dict[int, None] = {}
        self._stores: dict[int, None] = {}
        self.waited_ms = 0

    def asked(self, step: AskStore) -> None:
        self._requests += 1
        if len(self._regions) < IDS_MAX:
            self._regions[step.route.region.id] = None
        if len(self._stores) < IDS_MAX:
            self._stores[step.route.store_id] = None

    def failed(self, step: AskStore, failure: Any) -> None:
        cause = str(getattr(failure, "cause", "")) or type(failure).__name__
        ids = {"flaredb.region": step.route.region.id, "flaredb.store": step.route.store_id}
        self._span.add_event("request failed", {"error.type": cause, **ids})

    def end(self, error: Exception | None = None) -> None:
        if not self._span.is_recording():
            return
        self._span.set_attributes(
            {
                "flaredb.requests": self._requests,
                "flaredb.regions": [*self._regions],
                "flaredb.stores": [*self._stores],
                "flaredb.backoff_ms": self.waited_ms,
            }
        )
        if error is not None:
            self._span.set_attribute("error.type", type(error).__name__)
            self._span.record_exception(error)
            self._span.set_status(StatusCode.ERROR, str(error))
        self._span.end()
