"""Region lookups at PD. Few run at a time, and one answer serves all waiting calls whose key it covers."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any

from flaredb.client.core.retry import Core
from flaredb.client.core.steps import AskPd
from flaredb.model.cluster import RegionRoute
from flaredb.model.errors import FlareDBError
from flaredb.model.outcomes import Cause, NotSent
from flaredb.rpc.pd import PdClient
from flaredb.rpc.pd_errors import not_sent

LOOKUPS_MAX = 4
"""Lookups that may run at a time. Others wait in a queue, or for an answer that covers their key."""

Callback = Callable[[Any], None]


class _Lookup:
    """One call that waits for PD. Its callback is called once."""

    __slots__ = ("callback", "step")

    def __init__(self, step: AskPd, callback: Callback) -> None:
        self.step = step
        self.callback: Callback | None = callback

    def finish(self, outcome: NotSent | None) -> None:
        callback, self.callback = self.callback, None
        if callback is not None:
            callback(outcome)


class Lookups:
    """The lookups of one client. The outcome None means that the cache has PD's answer."""

    def __init__(self, pd: PdClient, core: Core, now_ms: Callable[[], int]) -> None:
        self._pd = pd
        self._core = core
        self._now_ms = now_ms
        self._waiting: deque[_Lookup] = deque()
        self._failure: NotSent | None = None
        """Why the last request to PD failed; None if it succeeded."""

        self._tasks: dict[asyncio.Task[None], _Lookup] = {}

    def ask(self, step: AskPd, callback: Callback) -> None:
        """Look up the regions of ``step``. Calls ``callback`` with the outcome, ``step.due_ms`` at the latest."""
        loop = asyncio.get_running_loop()
        lookup = _Lookup(step, callback)
        timer = loop.call_later(max(0, step.due_ms - self._now_ms()) / 1000, lambda: lookup.finish(self._late()))

        def finish_once(outcome: Any) -> None:
            timer.cancel()
            callback(outcome)

        lookup.callback = finish_once
        self._waiting.append(lookup)
        self._begin()

    def close(self) -> None:
        """Cancel all lookups; their callers get NotSent."""
        closed = NotSent("the client was closed", Cause.PD_UNREACHABLE)
        for task, lookup in list(self._tasks.items()):
            task.cancel()
            lookup.finish(closed)
        self._finish_all(closed)

    def _late(self) -> NotSent:
        """The outcome of a lookup that has run out of time."""
        addresses = ", ".join(self._core.options.endpoints)
        return self._failure or NotSent(f"PD at {addresses} did not answer in time", Cause.PD_UNREACHABLE)

    def _begin(self) -> None:
        while self._waiting and len(self._tasks) < LOOKUPS_MAX:
            lookup = self._waiting.popleft()
            if lookup.callback is None:
                continue
            task = asyncio.get_running_loop().create_task(self._ask_pd(lookup))
            self._tasks[task] = lookup
            task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        self._begin()

    async def _ask_pd(self, lookup: _Lookup) -> None:
        try:
            routes = await self._find_routes(lookup.step)
        except (FlareDBError, MemoryError) as error:
            failure = self._failure = not_sent(error)
            lookup.finish(failure)
            # The waiting lookups would fail at the same PD.
            self._finish_all(failure)
        else:
            self._failure = None
            self._core.cluster_id = self._pd.cluster_id
            self._core.learn(routes)
            lookup.finish(None)
            self._finish_covered()

    async def _find_routes(self, step: AskPd) -> list[RegionRoute]:
        if not step.below:
            return await self._pd.scan_regions(step.key, b"", step.count)
        found = await self._pd.get_region_below(step.key)
        return [found] if found is not None else []

    def _finish_covered(self) -> None:
        """Finish the lookups whose key is in the cache by now."""
        waiting, self._waiting = self._waiting, deque()
        now_ms = self._now_ms()
        cache = self._core.cache
        for lookup in waiting:
            step = lookup.step
            known = cache.find_below(step.key, now_ms) if step.below else cache.find(step.key, now_ms)
            if known is not None:
                lookup.finish(None)
            else:
                self._waiting.append(lookup)

    def _finish_all(self, outcome: NotSent) -> None:
        waiting, self._waiting = self._waiting, deque()
        for lookup in waiting:
            lookup.finish(outcome)
