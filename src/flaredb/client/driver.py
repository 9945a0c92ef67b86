"""Runs plans on an asyncio event loop: sends requests to stores and PD, and keeps time.

For speed, a step needs neither a task nor a future.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from flaredb.client.clock import now_ms
from flaredb.client.core.errors import BusyError, ClosedError, NotSupportedError
from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import AnyOf, AskPd, AskStore, Group, Plan, Together, Wait
from flaredb.client.lookups import Lookups
from flaredb.client.options import tls_of
from flaredb.client.rescue import Rescue
from flaredb.client.runs import Answer, Run
from flaredb.model.commands import Write
from flaredb.model.errors import FlareDBError
from flaredb.model.ids import StoreId
from flaredb.rpc.kv import KvLinks
from flaredb.rpc.pd import PdClient, PdClientTimes, PdUnavailable
from flaredb.rpc.pd_errors import not_sent
from flaredb.wire.raw_client import context_of, encode_request

if TYPE_CHECKING:
    from flaredb.client.txn.performer import TxnPerformer

CF_DEFAULT = 0
TIKV_FAMILIES = (
    "TiKV keeps its transactions in the column families lock and write, and its stores crash on anything else there: "
    "write to the default one; only FlareDB takes raw values in all three"
)

PD_TIMES = PdClientTimes(call_timeout_ms=1_500, retry_window_ms=0, connect_window_ms=0, refresh_ms=3_000)
"""One attempt per request: the plans decide whether to retry."""


class PlanRun(Run):
    """One plan that is running."""

    __slots__ = ("_answer", "_driver", "_plan")

    def __init__(self, driver: Driver, plan: Plan, answer: Answer) -> None:
        self._driver = driver
        self._plan = plan
        self._answer = answer

    def answered(self, outcome: Any) -> None:
        """Send the step's outcome to the plan, and carry out the step that it yields next."""
        answer = self._answer
        if answer.done():
            self._plan.close()
            self._driver.ended()
            return
        try:
            step = self._plan.send(outcome)
        except StopIteration as stop:
            self._driver.ended()
            answer.set_result(stop.value)
        except Exception as error:
            if self._is_strict() and not hasattr(answer, "is_callers") and not _is_ours(error):
                raise
            self._driver.ended()
            error.__suppress_context__ = True  # hides the driver's own errors: the message describes them
            answer.set_exception(error)
        else:
            self.go_on(step)

    def go_on(self, step: Any) -> None:
        """Carry out the step that the plan has yielded, unless the client is closed."""
        if self._driver.closed:
            self._interrupt(closed_error())
        else:
            try:
                self.take(step)
            except Exception as error:
                if self._is_strict():
                    raise
                self.end(error)  # nothing else would answer the caller

    def _is_strict(self) -> bool:
        """Whether an error may come from a signal handler, and must reach the caller that runs the loop (runner.py)."""
        return getattr(self._driver.loop, "is_strict", False)

    def _interrupt(self, error: Exception) -> None:
        """Raise ``error`` inside the plan and stop it. Only the plan knows whether a write was applied, or may be."""
        try:
            self._plan.throw(error)
        except StopIteration as stop:
            self._driver.ended()
            self._answer.set_result(stop.value)
            return
        except Exception as told:
            error = told
        self.end(error)

    def is_given_up(self) -> bool:
        """True if the caller does not wait for the plan any more."""
        return self._answer.done()

    def end(self, error: Exception) -> None:
        """Stop the plan; the caller gets ``error``."""
        self._plan.close()
        self._driver.ended()
        if not self._answer.done():
            self._answer.set_exception(error)

    def take(self, step: Any) -> None:
        """Carry out one step of the plan."""
        driver = self._driver
        if type(step) is AskStore:
            route = step.route
            if type(step.command) is Write and step.command.operations[0][1] != CF_DEFAULT:
                if route.store_id not in driver.flaredb_stores:
                    driver.check_store(route.store_id, step, self)
                    return
            context = route.context or context_of(route, driver.pd.cluster_id)
            self.method, self.request = encode_request(step.command, context, driver.core.options.atomic)
            self.step, self.due_ms = step, step.due_ms
            driver.links.send(route.store_id, self)
        elif type(step) is AskPd:
            driver.lookups.ask(step, self.answered)
        elif type(step) is Wait:
            asyncio.get_running_loop().call_later(step.duration_ms / 1000, self.answered, None)
        elif type(step) is AnyOf:
            driver.await_any(step, self.answered)
        elif type(step) is Together:
            _ParallelPlans(driver, step, self._answer, self).start()
        else:
            driver.transactional().take(step, self)


class _ParallelPlans:
    """Plans that run in parallel as one step of another plan."""

    def __init__(self, driver: Driver, step: Together, waiter: Answer, run: PlanRun) -> None:
        self._driver = driver
        self._plans = step.plans
        self._at_once = step.at_once
        self._waiter = waiter
        self._run = run
        self._outcomes: list[Any] = [None] * len(step.plans)
        self._begun = 0
        self._left = len(step.plans)

    def start(self) -> None:
        for _ in range(min(self._at_once, len(self._plans))):
            self._begin()

    def _begin(self) -> None:
        number = self._begun
        self._begun += 1
        self._driver.begin(self._plans[number], _Part(self, number))

    def finish(self, number: int, outcome: Any) -> None:
        self._outcomes[number] = outcome
        self._left -= 1
        if not self._left:
            self._run.answered(self._outcomes)
        elif self._begun < len(self._plans):
            self._begin()

    def is_given_up(self) -> bool:
        return self._waiter.done()


class _Part:
    """Receives the result of one of the parallel plans."""

    __slots__ = ("_group", "_number")

    def __init__(self, group: _ParallelPlans, number: int) -> None:
        self._group = group
        self._number = number

    def done(self) -> bool:
        return self._group.is_given_up()

    def set_result(self, result: Any, /) -> None:
        self._group.finish(self._number, result)

    def set_exception(self, error: Exception, /) -> None:
        self._group.finish(self._number, error)


class _Member:
    """Receives the result of a plan that runs beside the one that waits for it."""

    __slots__ = ("_group",)

    def __init__(self, group: Group) -> None:
        self._group = group

    def done(self) -> bool:
        return False

    def set_result(self, result: Any, /) -> None:
        self._group.end(result)

    def set_exception(self, error: Exception, /) -> None:
        self._group.end(error)


class Driver:
    """The connections of one client. Everything happens on one event loop."""

    def __init__(self, core: Core, loop: asyncio.AbstractEventLoop) -> None:
        """``loop``: the event loop on which all methods will be called. Does not connect yet."""
        self.core = core
        self.loop = loop
        tls = tls_of(core.options)
        self.pd = PdClient(core.options.endpoints, PD_TIMES, tls=tls)
        self._addresses: dict[int, str] = {}
        self._last_addresses: dict[int, str] = {}
        """Kept when a connection fails, for use while PD is away."""

        self.links = KvLinks(self._address_of, now_ms, tls=tls)
        self._rescue = Rescue(core, self.links, self.pd, self.begin)
        self.links.on_sweep = self._rescue.look
        self.lookups = Lookups(self.pd, core, now_ms)
        self.flaredb_stores: set[int] = set()
        """Ids of stores that are known to be FlareDB's rather than TiKV's."""

        self._transactional: TxnPerformer | None = None
        self._checks: set[asyncio.Task[None]] = set()
        self._under_way = 0
        self.closed = False
        self._closing: asyncio.Task[None] | None = None
        core.on_drop_store = self._forget_address

    def start(self, plan: Plan, answer: Answer) -> None:
        """Run ``plan``. ``answer`` receives its result, at once or later on the loop."""
        if self.closed:
            plan.close()
            answer.set_exception(closed_error())
        elif self._under_way >= self.core.options.calls_max:
            plan.close()
            answer.set_exception(
                BusyError(
                    f"this client has {self._under_way} calls under way, the most it may (client option calls_max); "
                    "await some before you start more"
                )
            )
        else:
            self.begin(plan, answer)

    def begin(self, plan: Plan, answer: Answer) -> None:
        """Like start, for a part of a running plan: ``calls_max`` does not apply."""
        self._under_way += 1
        PlanRun(self, plan, answer).answered(None)

    def adopt(self, plan: Plan, step: Any, answer: Answer) -> None:
        """Like begin, for a plan that has yielded its first step already."""
        self._under_way += 1
        PlanRun(self, plan, answer).go_on(step)

    def take_over_from(self, former: Driver) -> None:
        """Go on with the same cluster, in place of a driver whose connections have ended."""
        self.links.take_over_from(former.links)
        self._last_addresses = former._last_addresses
        if former.pd.tracker.members:
            self.pd.learn_from(former.pd)

    def admits(self, more: int) -> bool:
        """Whether ``start`` would run a plan, after ``more`` others."""
        return not self.closed and self._under_way + more < self.core.options.calls_max

    def await_any(self, step: AnyOf, answered: Callable[[None], None]) -> None:
        """Carry out an AnyOf. A plan that waited for the group before has been given up, and ends."""
        group = step.group
        group.wake()
        for plan in step.plans:
            self.begin(plan, _Member(group))
        if group.ended:
            answered(None)
            return
        group.waiter = answered
        if step.due_ms is not None:

            def give_up() -> None:
                if group.waiter is answered:
                    group.wake()

            self.loop.call_later(max(step.due_ms - now_ms(), 0) / 1000, give_up)

    def ended(self) -> None:
        """Count a plan as ended."""
        self._under_way -= 1

    def transactional(self) -> TxnPerformer:
        """What carries out the steps of transactions. Its code is loaded with the first one."""
        if self._transactional is None:
            from flaredb.client.txn.performer import TxnPerformer

            self._transactional = TxnPerformer(self.core, self.pd, self.links, self.begin)
        return self._transactional

    async def close(self) -> None:
        """Close all connections; calls under way end with an error."""
        if self._transactional is not None:
            await self._transactional.close()
        self.closed = True
        for check in list(self._checks):
            check.cancel()
        await self.links.close()
        await self._rescue.close()
        self.lookups.close()
        await self.pd.close()

    def check_store(self, store_id: int, step: AskStore, run: PlanRun) -> None:
        """Continue a write to a column family that TiKV reserves, if the store turns out not to be TiKV's."""
        check = self.loop.create_task(self._check_store(store_id, step, run))
        self._checks.add(check)
        check.add_done_callback(self._checks.discard)

    async def _check_store(self, store_id: int, step: AskStore, run: PlanRun) -> None:
        try:
            store = await self.pd.get_store(StoreId(store_id))
        except FlareDBError as error:
            run.answered(not_sent(error))
        except asyncio.CancelledError:
            run.end(closed_error())
            raise
        except Exception as error:
            run.end(error)
        else:
            if store.git_hash:
                run.end(NotSupportedError(TIKV_FAMILIES))
            else:
                self.flaredb_stores.add(store_id)
                run.take(step)

    def begin_close(self) -> None:
        """Start to close, without waiting for the end. Pre: on the event loop."""
        self._closing = self.loop.create_task(self.close())

    async def _address_of(self, store_id: int) -> str:
        address = self._addresses.get(store_id)
        if address is None:
            address = self._addresses[store_id] = await self._ask_address(store_id)
        return address

    async def _ask_address(self, store_id: int) -> str:
        """Ask PD for a store's address, or use the last known one while PD is away. The first call fetches all."""
        try:
            async with asyncio.timeout(PD_TIMES.call_timeout_ms / 1000 * 2):
                if self._last_addresses:
                    store = await self.pd.get_store(StoreId(store_id))
                    self._last_addresses[store_id] = store.address
                else:
                    stores = await self.pd.get_all_stores(exclude_tombstones=True)
                    self._last_addresses = {store.id: store.address for store in stores}
        except (PdUnavailable, TimeoutError):
            if not self._last_addresses.get(store_id):
                raise
        address = self._last_addresses.get(store_id)
        if not address:
            raise ConnectionError(f"PD knows no address of store {store_id}")
        return address

    def _forget_address(self, store_id: int) -> None:
        self._addresses.pop(store_id, None)


def _is_ours(error: Exception) -> bool:
    return type(error).__module__.startswith("flaredb.")


def closed_error() -> ClosedError:
    """The error for any use after close."""
    return ClosedError("this client is closed; get a new one as before, by flaredb.open() or flaredb.connect()")


def no_copy_error() -> TypeError:
    """The error for a client that is pickled or copied, as multiprocessing does with arguments."""
    return TypeError("a client cannot be pickled or copied: pass the address, and connect in the other process")


def make_core(options: ClientOptions) -> Core:
    """A core on this machine's clock."""
    return Core(options, now_ms, random.Random())
