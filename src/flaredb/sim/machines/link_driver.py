"""Runs the plans of a store's link to PD (store/pd_link/) in virtual time."""

from __future__ import annotations

from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from flaredb.engine.base import EngineError
from flaredb.sim.world import MS
from flaredb.store.messages import Note
from flaredb.store.pd_link.ports import Plan

if TYPE_CHECKING:
    from flaredb.sim.machines.store_node import StoreNode

Resume = Callable[[Any], None]


@dataclass(slots=True)
class Wait:
    """Suspends a plan. ``begin`` gets the function that resumes it with a result; only its first call counts."""

    begin: Callable[[Resume], None]

    def __await__(self) -> Generator[Wait, Any, Any]:
        return (yield self)


class _Signal:
    def __init__(self, node: StoreNode) -> None:
        self._node = node
        self._is_set = False
        self._resume: Resume = lambda _: None

    def set(self) -> None:
        self._is_set = True
        self._resume(None)

    async def take(self, timeout_ms: int | None = None) -> None:
        def begin(resume: Resume) -> None:
            self._resume = resume
            if timeout_ms is not None:
                self._node.later(timeout_ms * MS, lambda: resume(None))

        if not self._is_set:
            await Wait(begin)
        self._is_set = False


@dataclass(slots=True)
class _Outage:
    node: StoreNode
    what: str

    def failed(self, reason: object) -> None:
        self.node.world.trace(self.node.name, "note", f"{self.what} failed: {reason}")

    def recovered(self) -> None:
        pass


class SimDriver:
    """Implements ports.Driver for one process. Its plans stand still while it is paused, and end with it."""

    def __init__(self, node: StoreNode) -> None:
        self._node = node
        self._incarnation = node.incarnation

    def now_ms(self) -> int:
        return self._node.clock.now_ms()

    async def sleep(self, duration_ms: int) -> None:
        await self.signal().take(duration_ms)

    def signal(self) -> _Signal:
        return _Signal(self._node)

    def run(self, name: str, plan: Plan) -> None:
        del name
        self._advance(plan, None)

    def keep_up(self, name: str, plan: Callable[[], Plan]) -> None:
        """A plan that raises is not started again, but fails the run."""
        self.soon(lambda: self.run(name, plan()))

    def outage(self, what: str) -> _Outage:
        return _Outage(self._node, what)

    def note(self, note: Note) -> None:
        self._node.world.trace(self._node.name, "note", note.event)

    def soon(self, action: Callable[[], None]) -> None:
        """Run ``action`` as soon as the process can, unless it has ended."""
        self._node.world.after(0, action, self._node, self._incarnation)

    def _advance(self, plan: Plan, result: Any) -> None:
        try:
            wait: Wait = plan.send(result)
        except StopIteration:
            return
        except EngineError as error:
            self._node.die("synced", str(error))
            return
        is_resumed = False

        def resume(outcome: Any) -> None:
            nonlocal is_resumed
            if not is_resumed:
                is_resumed = True
                self.soon(lambda: self._advance(plan, outcome))

        if self._node.incarnation == self._incarnation:
            wait.begin(resume)
