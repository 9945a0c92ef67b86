"""Clients of the simulator: the real client core, and two kinds of simple clients.

The plans of the real core (flaredb.client.core) run on the real driver (client/runtime/driver.py), in a process whose
work takes no time. Simple clients find bugs that the core's retries hide:
pinned readers ask only one store, because a retry at the leader hides stale reads, and once-only clients never retry.
No client repeats a write with an unknown outcome.
"""

from collections.abc import Callable, Generator
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan
from flaredb.client.runtime import driver
from flaredb.client.runtime.clock import now_ms
from flaredb.client.runtime.plan_driver import Answer
from flaredb.client.runtime.rescue import RoutedCall
from flaredb.model.cluster import RegionRoute
from flaredb.model.commands import Command, Request, Write
from flaredb.model.errors import FlareDBError
from flaredb.model.ids import StoreId
from flaredb.model.outcomes import Cause, NotSent, Refusal, ResponseLost
from flaredb.model.region import Peer, Region, RegionEpoch
from flaredb.pd.cluster.messages import GetRegion
from flaredb.rpc.kv import KvLinks
from flaredb.sim.system.process import Process
from flaredb.sim.world import MS
from flaredb.wire.raw_client import encode_context, encode_request, extend_context

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

PD_TIMEOUT_MS = 1_500
TRY_TIMEOUT_MS = 2_000
BACKOFF_MS = 50
STORE_PORT = 20160
_REPLICA_READ = b"\x60\x01"
"""The encoded field ``replica_read`` of a request's context."""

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


TIMED_OUT = "timed out"
"""The answer of PD that has not come."""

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


class Relay(RoutedCall):
    """Takes the outcome of a step in place of its plan, so that a workload can look at it, change it or delay it."""

    ticket = None

    def __init__(self, run: Any, take: Finish) -> None:
        self._run, self._take = run, take

    def answered(self, outcome: Any) -> None:
        """See KvCall."""
        self._take(outcome)

    @property
    def is_extended(self) -> bool:
        """See KvCall."""
        return self._run is not None and super().is_extended

    def is_given_up(self) -> bool:
        """See KvCall."""
        return self._run is not None and bool(self._run.is_given_up())

    def end(self, error: Exception | None) -> None:
        """See PlanRun."""
        self._run.end(error)


class Driver(driver.Driver):
    """The client's own driver, in a new process unless one is given. Its clock is the world's."""

    def __init__(self, cluster: SimCluster, name: str, core: Core, process: Process | None = None) -> None:
        self._cluster = cluster
        self.process = process or Process(cluster.network, name)
        if process is None:
            self.process.boot()
        core.options = replace(core.options, endpoints=cluster.pd.addresses)
        with self.process.loop.entered():
            super().__init__(core, self.process.loop)

    def start(self, plan: Plan[object], answer: Answer | Finish) -> None:
        """Run ``plan``. ``answer`` may be a function, which gets its result or the error that it raised."""
        with self.process.loop.entered():
            super().start(plan, _Told(self._cluster.world.guarded(answer)) if callable(answer) else answer)

    def must_raise(self, error: Exception, answer: Answer | None) -> bool:
        """Whatever is no documented outcome of a call ends the run, also in the background."""
        if answer is None or not isinstance(error, FlareDBError):
            self.process.loop.fail(error)
        return False


class StoreCalls:
    """A process that sends single requests to the stores that they name, on the real client's connections."""

    def __init__(self, cluster: SimCluster, name: str, beside: Process | None = None) -> None:
        """``beside``: a process on whose machine it runs."""
        self._cluster = cluster
        self._process = Process(cluster.network, name)
        if beside is not None:
            self._process.machine = beside.machine
            beside.neighbours.append(self._process)
        self._process.boot()
        self._links = KvLinks(self._address_of, now_ms)

    def send(self, request: Request, done: Finish, timeout_ms: int) -> None:
        """``done`` gets the result, a Refusal, NO_ANSWER or NOT_TAKEN."""

        def finish(outcome: Any) -> None:
            done({NotSent: NOT_TAKEN, ResponseLost: NO_ANSWER}.get(type(outcome), outcome))

        region = Region(request.region_id, b"", b"", RegionEpoch(request.version), ())
        context = encode_context(region, Peer(request.peer_id, request.store_id), 0)
        if request.replica_read:
            context = extend_context(context, _REPLICA_READ)
        call = Relay(None, self._cluster.world.guarded(finish))
        call.method, call.request = encode_request(request.command, context)
        with self._process.loop.entered():
            call.due_ms = now_ms() + timeout_ms
            self._links.send(request.store_id, call)

    async def _address_of(self, store_id: int) -> str:
        node = self._cluster.find(StoreId(store_id))
        if node is None:
            raise ConnectionError(f"there is no store {store_id}")
        return f"{node.name}:{STORE_PORT}"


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
            is_undetermined = isinstance(outcome, Refusal) and outcome.cause is Cause.UNDETERMINED_RESULT
            if isinstance(command, Write) and (outcome is NO_ANSWER or is_undetermined):
                return Unknown()
            if not isinstance(outcome, NoAnswer | NotTaken | Refusal):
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
