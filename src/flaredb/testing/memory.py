"""Clients that need no server: they run the real clients' plans on rows in this process's memory."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable, Generator, Iterator
from contextlib import suppress
from datetime import timedelta
from types import TracebackType
from typing import Any
from weakref import WeakKeyDictionary

from flaredb.client.core.limits import ClientOptions, Timeout, in_seconds
from flaredb.client.core.operations import Operations
from flaredb.client.core.retry import Core, has_ttl
from flaredb.client.core.steps import (
    AnyOf,
    AskPd,
    AskStore,
    AskTimestamp,
    AskTxnPd,
    AskTxnStore,
    Background,
    GivenUp,
    Group,
    KeepVersions,
    Plan,
    Shield,
    Together,
    Wait,
)
from flaredb.client.options import client_options
from flaredb.client.raw.aio_calls import AsyncCalls
from flaredb.client.raw.sync_client import MappingCalls
from flaredb.client.runtime.clock import wall_s
from flaredb.client.runtime.driver import make_core
from flaredb.client.runtime.pending import AsyncPending, SyncPending
from flaredb.client.runtime.plan_driver import closed_error
from flaredb.client.txn.cores import txn_core
from flaredb.model.cluster import RegionRoute
from flaredb.model.commands import (
    Write,
)
from flaredb.model.errors import TTL_FAMILY
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.outcomes import Rejected
from flaredb.model.region import INITIAL_EPOCH, Peer, Region
from flaredb.model.watch import Changes, Watch
from flaredb.testing.memory_raw import MemoryRaw
from flaredb.testing.memory_txn import MemoryTransactions
from flaredb.txn.commits import AwaitCommits, Commits

WATCH_POLL_MS = 5
"""How often a watch looks for changes."""

CLOCK_POLL_MS = 50
"""How often a watch of a database reads although nothing was written: a test may have set the clock."""

ROUND_TRIP_S = 0.0001
"""After a call, a thread waits this long for a call of another, if several use the store."""

_PEER = Peer(PeerId(1), StoreId(1))
_REGION = Region(RegionId(1), b"", b"", INITIAL_EPOCH, (_PEER,))


def _servers_clock() -> Callable[[], float]:
    """A clock of Unix time that freezegun and time-machine do not move, as they do not move that of servers."""
    leap_s = round(wall_s() - time.time())
    return (lambda: wall_s() - leap_s) if 0 < leap_s < 60 else wall_s


_SERVERS_CLOCK = _servers_clock()


class _Cancelled(BaseException):
    """Thrown into the steps of a call whose caller has stopped waiting."""


def _end(running: Generator[int, None, Any]) -> None:
    with suppress(_Cancelled):
        running.throw(_Cancelled())


class _Kept:
    """A plan in the background that waits until ``due_ms``."""

    def __init__(self, due_ms: int, running: Generator[int, None, Any]) -> None:
        self.due_ms = due_ms
        self.running = running


class MemoryStore:
    """The rows of memory clients. Several clients can share one store. Thread-safe."""

    def __init__(self, clock: Callable[[], float] = _SERVERS_CLOCK) -> None:
        """``clock`` returns the seconds by which values and locks expire; a test can pass its own, to let time pass."""
        self._clock = clock
        self._advanced_s = 0.0
        self._raw = MemoryRaw(_REGION, self.now)
        self._txns = MemoryTransactions(self.now)
        self._requests = 0
        self._only_thread: int | None = threading.get_ident()
        self._changed = threading.Condition()
        self._kept: list[_Kept] = []
        self._interrupted: WeakKeyDictionary[Group, list[Generator[int, None, Any]]] = WeakKeyDictionary()
        self._keeping = threading.Lock()

    def now(self) -> float:
        """The store's Unix time in seconds."""
        return self._clock() + self._advanced_s

    def advance(self, by: float | timedelta) -> None:
        """Move the store's time forward, as if all clients had been paused. Errors: ValueError."""
        if not 0 <= (seconds := in_seconds(by)) < float("inf"):
            raise ValueError(f"time only moves forward, and by a finite amount: {by} is not allowed")
        self._advanced_s += seconds

    def run[T](self, core: Core, plan: Plan[T], check_open: Callable[[], None]) -> T:
        """Internal: run a plan. Errors: the plan's; those of ``check_open``, called when it has waited."""
        running, requests = self._drive(core, plan), self._requests
        try:
            while True:
                wait_ms = next(running)
                with self._changed:
                    self._changed.wait(wait_ms / 1000)
                check_open()
        except StopIteration as stop:
            return stop.value  # type: ignore[no-any-return]
        finally:
            _end(running)
            if self._only_thread != threading.get_ident() and self._requests != requests:
                self._only_thread = None
                with self._changed:
                    self._changed.wait(ROUND_TRIP_S)

    async def run_async[T](self, core: Core, plan: Plan[T], check_open: Callable[[], None]) -> T:
        """Internal: like run, for an event loop. Other tasks run during every call that would wait for a server."""
        requests = self._requests
        try:
            result = await self._complete(core, plan, check_open)
        except Exception:
            await self._respond(requests)
            raise
        await self._respond(requests)
        return result

    async def _respond(self, requests_before: int) -> None:
        """This comes after the call's effect, which a cancellation therefore does not undo."""
        if self._requests != requests_before:
            await asyncio.sleep(0)

    async def _complete[T](self, core: Core, plan: Plan[T], check_open: Callable[[], None]) -> T:
        running = self._drive(core, plan)
        try:
            while True:
                await asyncio.sleep(next(running) / 1000)
                check_open()
        except StopIteration as stop:
            return stop.value  # type: ignore[no-any-return]
        finally:
            _end(running)

    def _drive(self, core: Core, plan: Plan[object], due_ms: int | None = None) -> Generator[int, None, Any]:
        """Carry out a plan's steps. Yields how many milliseconds to wait; only transactions and watches do.

        ``due_ms``: when a watch returns in any case. Errors: the plan's.
        """
        try:
            return (yield from self._take_steps(core, plan, due_ms))
        except _Cancelled:
            with suppress(GivenUp, StopIteration):
                step = plan.throw(GivenUp())
                while isinstance(step, Background):
                    self._kept.append(_Kept(0, self._try(core, step.plan)))
                    step = plan.send(None)
            raise

    def _take_steps(self, core: Core, plan: Plan[object], due_ms: int | None) -> Generator[int, None, Any]:
        outcome: Any = None
        while True:
            try:
                step = plan.send(outcome)
            except StopIteration as stop:
                return stop.value
            if isinstance(step, Wait):
                outcome = yield step.duration_ms
            elif isinstance(step, Together):
                outcome = []
                for part in step.plans:
                    outcome.append((yield from self._try(core, part)))
            elif isinstance(step, AnyOf):
                outcome = None
                yield from self._await_any(core, step)
            elif isinstance(step, AskStore) and isinstance(step.command, Watch):
                outcome = yield from self._watch(core, step.command, due_ms)
            elif isinstance(step, AskStore) and isinstance(step.command, AwaitCommits):
                outcome = yield from self._await_commits(core, step.command, due_ms)
            elif isinstance(step, Background):
                outcome = None
                if step.is_finished:
                    yield from self._try(core, step.plan)
                else:
                    self._kept.append(_Kept(core.now_ms(), self._try(core, step.plan)))
            else:
                self._requests += 1
                outcome = self._outcome(core, step)

    def _await_any(self, core: Core, step: AnyOf) -> Generator[int]:
        """Run a group's plans in turn. If the caller is cancelled, the group's next step goes on with them.

        A shielded plan, such as a commit, goes on in the background instead.
        """
        earlier = self._interrupted.pop(step.group, [])
        members = earlier + [self._try(core, plan, step.due_ms) for plan in step.plans]
        if not members:
            self._go_on(core.now_ms())  # it waits for a plan in the background
        try:
            while members:
                try:
                    wait_ms = next(members[0])
                except StopIteration as stop:
                    step.group.end(stop.value)
                    del members[0]
                    continue
                if members[0] in earlier and step.due_ms is not None and core.now_ms() >= step.due_ms:
                    return
                yield wait_ms
        except _Cancelled:
            while members and isinstance(step.group, Shield):
                self._kept.append(_Kept(0, members.pop()))
            raise
        finally:
            if members:
                self._interrupted[step.group] = members

    def _try(self, core: Core, plan: Plan[object], due_ms: int | None = None) -> Generator[int, None, Any]:
        try:
            return (yield from self._drive(core, plan, due_ms))
        except Exception as error:
            return error

    def _watch(self, core: Core, watch: Watch, due_ms: int | None) -> Generator[int, None, Changes]:
        end_ms = core.now_ms() + watch.wait_ms
        if due_ms is not None:
            end_ms = min(end_ms, due_ms)
        while True:
            changes: Changes | None = self._raw.answer(watch)
            if changes is not None:
                return changes
            if core.now_ms() >= end_ms:
                assert watch.after is not None, "a watch that begins is answered at once"
                return Changes([], watch.after)
            yield WATCH_POLL_MS

    def _await_commits(self, core: Core, command: AwaitCommits, due_ms: int | None) -> Generator[int, None, Commits]:
        end_ms = core.now_ms() + min(command.wait_ms, CLOCK_POLL_MS)
        while not self._txns.has_news(command) and core.now_ms() < (end_ms if due_ms is None else min(end_ms, due_ms)):
            yield WATCH_POLL_MS
        return Commits()

    def _outcome(self, core: Core, step: Any) -> Any:
        if isinstance(step, AskTxnStore):
            self._go_on(core.now_ms())
            answer = self._txns.answer(step.command)
            with self._changed:
                self._changed.notify_all()
            return answer
        if isinstance(step, AskStore):
            command = step.command
            if isinstance(command, Write) and has_ttl(command):
                _, cf, *_, ttl_ms = command.operations[0]
                if cf and ttl_ms:
                    return Rejected(TTL_FAMILY)
            return self._raw.answer(command)
        if isinstance(step, AskTimestamp):
            return self._txns.timestamp()
        if isinstance(step, KeepVersions):
            return 0  # versions are never removed
        if isinstance(step, AskPd):
            asking = txn_core(core) if isinstance(step, AskTxnPd) else core
            asking.learn([RegionRoute(_REGION, _PEER)])
        return None

    def _go_on(self, now_ms: int) -> None:
        """Continue with plans in the background, such as heartbeats. Nobody can tell that they wait for this call."""
        if self._kept and self._keeping.acquire(blocking=False):
            try:
                for kept in [kept for kept in self._kept if kept.due_ms <= now_ms]:
                    try:
                        kept.due_ms = now_ms + next(kept.running)
                    except StopIteration:
                        self._kept.remove(kept)
            finally:
                self._keeping.release()


class _Ended:
    """A plan that has already ended."""

    def __init__(self, result: Any, error: Exception | None) -> None:
        self._result = result
        self._error = error
        self.has_failed = error is not None

    def result(self) -> Any:
        if self._error is not None:
            raise self._error
        return self._result


class _Begun:
    """A plan that runs when it is waited for. It can be waited for again only if it has got its result."""

    has_failed = True

    def __init__(self, run: Callable[[], Awaitable[Any]]) -> None:
        self._run = run

    async def result(self) -> Any:
        if self.has_failed:
            self._result, self.has_failed = await self._run(), False
            await asyncio.sleep(0)
        return self._result


class _OnStore:
    """What both memory clients have."""

    def __init__(self, store: MemoryStore | None = None, *, options: ClientOptions | None = None) -> None:
        """``store``: rows to share with other memory clients. Errors: ConfigError for options that cannot work."""
        self.options = client_options(None, None, None, None, options or ClientOptions())
        self.store = store or MemoryStore()
        self._core = make_core(self.options)
        self._operations: Any = Operations(self._core)
        self._closed = False

    def _check_open(self) -> None:
        if self._closed:
            raise closed_error()


class MemoryClient(_OnStore, MappingCalls):
    """flaredb.Client without servers: the same calls, checks and errors. Its rows are lost with the process."""

    def close(self) -> None:
        """All later calls fail; the rows stay in the store."""
        self._closed = True

    def __enter__(self) -> MemoryClient:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.close()

    def __iter__(self) -> Iterator[bytes]:
        return super().__iter__()

    def _run[T](self, plan: Plan[T], _timeout: Timeout = None) -> T:
        self._check_open()
        return self.store.run(self._core, plan, self._check_open)

    def _begin[T](self, plan: Plan[T], _timeout: Timeout = None) -> SyncPending[T]:
        try:
            return _Ended(self._run(plan), None)
        except Exception as error:
            return _Ended(None, error)


class AsyncMemoryClient(_OnStore, AsyncCalls):
    """flaredb.aio.Client without servers: the same calls, checks and errors. Its rows are lost with the process."""

    async def close(self) -> None:
        """All later calls fail; the rows stay in the store."""
        self._closed = True

    async def __aenter__(self) -> AsyncMemoryClient:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        await self.close()

    async def _run[T](self, plan: Plan[T], _timeout: Timeout = None) -> T:
        self._check_open()
        return await self.store.run_async(self._core, plan, self._check_open)

    def _begin[T](self, plan: Plan[T], _timeout: Timeout = None) -> AsyncPending[T]:
        async def fetch() -> T:
            self._check_open()
            return await self.store._complete(self._core, plan, self._check_open)

        return _Begun(fetch)
