"""Clients of the simulator: the real client core, and two kinds of simple clients.

The plans of the real core (flaredb.client.core) run on the real driver (client/plan_driver.py), in virtual time.
Their requests and responses pass through the real encoders. Simple clients find bugs that the core's retries hide:
pinned readers ask only one store, because a retry at the leader hides stale reads, and once-only clients never retry.
No client repeats a write with an unknown outcome.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from flaredb.client.core.retry import Core
from flaredb.client.core.steps import AskPd, AskStore, Plan
from flaredb.client.plan_driver import Answer, PlanDriver, PlanRun
from flaredb.model.cluster import RegionRoute
from flaredb.model.commands import Command, Request, Write
from flaredb.model.errors import FlareDBError, RegionError, UndeterminedResult
from flaredb.model.ids import StoreId
from flaredb.model.outcomes import Cause, NotSent, ResponseLost
from flaredb.model.region import Peer
from flaredb.pd.cluster.messages import Call, GetPrevRegion, GetRegion, KeyRange, ScanRegions
from flaredb.sim.world import MS
from flaredb.wire.raw_calls import RAW_CALLS, RawCall
from flaredb.wire.raw_client import RawMethod, context_of, encode_request
from flaredb.wire.requests import Immediate, RequestRules, RouteReader, WriteParts

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

PD_TIMEOUT_MS = 1_500
TRY_TIMEOUT_MS = 2_000
BACKOFF_MS = 50

Finish = Callable[[Any], None]
"""Takes an operation's result, or the error that ended it."""


def raise_error(outcome: Any) -> None:
    """A Finish for plans that must not fail."""
    if isinstance(outcome, Exception):
        raise outcome


class NoAnswer:
    """No answer came in time. The request may have been carried out."""


class NotTaken:
    """The store refused the connection, so the request had no effect."""


NO_ANSWER = NoAnswer()
NOT_TAKEN = NotTaken()


@dataclass(frozen=True, slots=True)
class Refused:
    """Result of a simple client's operation that had no effect."""

    why: str


@dataclass(frozen=True, slots=True)
class Unknown:
    """Result of a simple client's write that may have been carried out, or still be."""


# ---------------------------------------------------------------- the real core


class _Told:
    """Passes a plan's result, or the error that it raised, to a function."""

    def __init__(self, finish: Finish) -> None:
        self._finish = finish

    def done(self) -> bool:
        return False

    def set_result(self, result: Any, /) -> None:
        self._finish(result)

    def set_exception(self, error: Exception, /) -> None:
        self._finish(error)


class Driver(PlanDriver):
    """The client's own driver, with I/O in virtual time."""

    def __init__(self, cluster: SimCluster, name: str, core: Core) -> None:
        super().__init__(core)
        self._cluster = cluster
        self._name = name
        self._routes = RouteReader(1)
        self._rules = RequestRules(rows_at_once=cluster.options.store.apply_operations_max)

    def start(self, plan: Plan[object], answer: Answer | Finish) -> None:
        """Run ``plan``. ``answer`` may be a function, which gets its result or the error that it raised."""
        super().start(plan, _Told(answer) if callable(answer) else answer)

    def perform(self, step: Any, run: PlanRun) -> None:
        """See PlanDriver."""
        if isinstance(step, AskStore):
            self._ask_store(step, run.answered)
        else:
            assert isinstance(step, AskPd), f"unknown step {step!r}"
            self._ask_pd(step, run.answered)

    def call_later(self, delay_ms: int, callback: Callable[[None], None]) -> None:
        """See PlanDriver."""
        self._cluster.world.after(delay_ms * MS, lambda: callback(None))

    def must_raise(self, error: Exception, answer: Answer | None) -> bool:
        """Whatever is no documented outcome of a call ends the run, also in the background."""
        return answer is None or not isinstance(error, FlareDBError)

    def _encode(self, step: AskStore) -> tuple[RawMethod, bytes, RawCall]:
        """The request of a step, and the call on both sides."""
        method, data = encode_request(step.command, context_of(step.route))
        return method, data, RAW_CALLS[method.name]

    def _ask_store(self, step: AskStore, done: Finish) -> None:
        """Encode and decode request and response, as rpc/kv.py and server/kv/unary.py do, but without a connection."""
        method, data, call = self._encode(step)
        message: Any = call.request.FromString(data)
        command: Any = call.read(message, self._rules)
        if isinstance(command, Immediate):
            done(command.result)
            return
        if isinstance(command, WriteParts):
            parts = command
            while (command := parts.read()) is None:
                pass

        def answered(result: Any) -> None:
            if result is NO_ANSWER:
                done(ResponseLost("no answer came"))
            elif result is NOT_TAKEN:
                done(NotSent("nobody takes the connection"))
            else:
                done(method.decode(call.answer(result)))

        request = Request(None, command, *self._routes.read(message.context))
        left_ms = max(step.due_ms - self.core.now_ms(), 0)
        self._cluster.call_store(self._name, request, answered, min(left_ms, step.try_ms or left_ms))

    def _ask_pd(self, step: AskPd, done: Finish) -> None:
        """Look regions up, as client/lookups.py and rpc/pd.py do."""

        def ask(call: Call) -> None:
            timeout_ms = min(PD_TIMEOUT_MS, max(step.due_ms - self.core.now_ms(), 0))
            self._cluster.pd.call(self._name, call, answered, timeout_ms)

        def answered(found: Any) -> None:
            if isinstance(found, RegionRoute):
                if step.below and found.region.start_key == step.key:
                    ask(GetPrevRegion(step.key))
                    return
                self.core.learn([found])
            elif isinstance(found, tuple):
                self.core.learn(list(found))
            elif found is not None:
                done(NotSent(f"PD: {found}", Cause.PD_UNREACHABLE))
                return
            done(None)

        ask(GetRegion(step.key) if step.below else ScanRegions((KeyRange(step.key, b""),), limit=step.count))


# ---------------------------------------------------------------- simple clients


@dataclass(frozen=True, slots=True)
class _Find:
    key: bytes


@dataclass(frozen=True, slots=True)
class _Pause:
    duration_ms: int


_PlainPlan = Generator[_Find | _Pause | Request, Any, Any]


class PlainClient:
    """A simple client: asks PD for the region before every try. The module describes its two kinds."""

    def __init__(self, cluster: SimCluster, name: str, only_store: StoreId | None, replica_read: bool) -> None:
        """``only_store``: ask only this store, and retry until the deadline. ``replica_read``: followers may answer."""
        self._cluster = cluster
        self._name = name
        self._only_store = only_store
        self._replica_read = replica_read

    def start(self, key: bytes, command: Command, deadline_ms: int, finish: Finish) -> None:
        """Start one operation on the region that holds ``key``. ``finish`` gets its result, Refused or Unknown."""
        self._advance(self._plan(key, command, deadline_ms), None, finish)

    def _plan(self, key: bytes, command: Command, deadline_ms: int) -> _PlainPlan:
        why = "no time"
        while self._cluster.world.now_us // MS < deadline_ms:
            route = yield _Find(key)
            peer = self._peer_of(route) if isinstance(route, RegionRoute) else None
            if peer is None:
                outcome: Any = NOT_TAKEN
            else:
                region = route.region
                outcome = yield Request(
                    None,
                    command,
                    region.id,
                    region.epoch.version,
                    peer.id,
                    peer.store_id,
                    replica_read=self._replica_read,
                )
            if isinstance(command, Write) and (outcome is NO_ANSWER or isinstance(outcome, UndeterminedResult)):
                return Unknown()
            if not isinstance(outcome, NoAnswer | NotTaken | RegionError):
                return outcome
            why = type(outcome).__name__
            if self._only_store is None:
                break
            yield _Pause(4 * BACKOFF_MS)
        return Refused(why)

    def _peer_of(self, route: RegionRoute) -> Peer | None:
        if self._only_store is not None:
            return route.region.peer_on(self._only_store)
        return route.leader or route.region.peers[0]

    def _advance(self, plan: _PlainPlan, outcome: Any, finish: Finish) -> None:
        try:
            step = plan.send(outcome)
        except StopIteration as done:
            finish(done.value)
            return

        def go_on(result: Any) -> None:
            self._advance(plan, result, finish)

        if isinstance(step, _Find):
            self._cluster.pd.call(self._name, GetRegion(step.key), go_on, PD_TIMEOUT_MS)
        elif isinstance(step, _Pause):
            self._cluster.world.after(step.duration_ms * MS, lambda: go_on(None))
        else:
            self._cluster.call_store(self._name, step, go_on, TRY_TIMEOUT_MS)
