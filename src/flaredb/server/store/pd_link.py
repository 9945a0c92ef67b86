"""Runs the plans of a store's link to PD (store/pd_link/) on asyncio."""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress

from flaredb.rpc.background import Background
from flaredb.rpc.outage import Outage
from flaredb.server.observe.logs import log_event
from flaredb.store.messages import Note
from flaredb.store.pd_link.ports import Plan

log = logging.getLogger(__name__)


class _Signal(asyncio.Event):
    async def take(self, timeout_ms: int | None = None) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1000):
                await self.wait()
        self.clear()


class AsyncioDriver:
    """Implements ports.Driver."""

    def __init__(self) -> None:
        self.tasks = Background(log)

    async def stop(self) -> None:
        """End all plans."""
        await self.tasks.stop()

    def now_ms(self) -> int:
        return int(asyncio.get_running_loop().time() * 1000)

    async def sleep(self, duration_ms: int) -> None:
        await asyncio.sleep(duration_ms / 1000)

    def signal(self) -> _Signal:
        return _Signal()

    def run(self, name: str, plan: Plan) -> None:
        self.tasks.run(name, plan)

    def keep_up(self, name: str, plan: Callable[[], Plan]) -> None:
        self.tasks.keep_up(name, plan)

    def outage(self, what: str) -> Outage:
        return Outage(log, what)

    def note(self, note: Note) -> None:
        log_event(log, getattr(logging, note.level), note.event, **dict(note.fields))
