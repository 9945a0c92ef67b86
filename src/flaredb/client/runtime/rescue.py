"""Ends requests that wait for a store which no longer leads their region (docs/design/clients.md#failures).

Time alone never ends a request before its deadline: it only decides when to ask who leads. A request with a try
(AskStore.try_ms) also ends if its store has given no sign of life for that long.
"""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from flaredb.client.core.region_cache import Route
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import AskStore, Plan
from flaredb.client.core.successor import leader_by_replicas
from flaredb.model.errors import FlareDBError
from flaredb.model.ids import RegionId
from flaredb.model.region import Peer
from flaredb.rpc.background import Background
from flaredb.rpc.kv import KvCall, KvLink, KvLinks
from flaredb.rpc.pd import PdClient

POLL_MS = 250

OVERDUE_MS = 2_750
"""How long a store that responds to other requests has for this one. A write that cannot be repeated gives a silent
store as long: if it was only held up, it still reports the outcome."""

REGIONS_MAX = 1_024
"""Most regions of one store that are asked about at a time, and in a second while none has a new leader."""

log = logging.getLogger("flaredb.client.rescue")


class RoutedCall(KvCall):
    """A call that knows the step that it carries out."""

    __slots__ = ("step",)

    step: AskStore

    @property
    def is_extended(self) -> bool:
        """See KvCall."""
        return self.step.is_extended


_Stuck = list[tuple[RoutedCall, AskStore]]


class Rescue:
    """Looks after the waiting requests of one client."""

    def __init__(
        self, core: Core, links: KvLinks, pd: PdClient, begin: Callable[[Plan[object], asyncio.Future[Any]], object]
    ) -> None:
        """``begin`` runs a plan."""
        self._core = core
        self._links = links
        self._pd = pd
        self._begin = begin
        self._elapsed_ms = 0
        self._asking: set[int] = set()
        """Stores whose regions are being asked about."""

        self._background = Background(log)

    async def close(self) -> None:
        """Stop asking."""
        await self._background.stop()

    def poll(self, elapsed_ms: int) -> None:
        """Note that requests have waited for ``elapsed_ms`` more, and ask about the regions of those that are stuck."""
        for link in self._links.all():
            if link.pulse.is_silent:
                _end_tries(link)
        self._elapsed_ms += elapsed_ms
        if self._elapsed_ms < POLL_MS:
            return
        elapsed_ms, self._elapsed_ms = self._elapsed_ms, 0
        for link in self._links.all():
            stuck = _stuck_on(link, elapsed_ms)
            if stuck and link.store_id not in self._asking:
                self._asking.add(link.store_id)
                self._background.run("looking for new leaders", self._rescue(link, stuck))

    async def _rescue(self, link: KvLink, stuck: _Stuck) -> None:
        try:
            by_region = {step.route.region.id: step for _, step in stuck}
            steps = self._core.rng.sample(list(by_region.values()), min(len(by_region), REGIONS_MAX))
            moved: dict[RegionId, Peer | None] = {}
            await asyncio.gather(*(self._ask(step, moved) for step in steps))
            if not moved:
                await asyncio.sleep(len(steps) / REGIONS_MAX + link.pulse.slowdown_ms / 1000)
                await self._spare_queue(link)
        finally:
            self._asking.discard(link.store_id)
        # An answer says nothing about a request that was made after the check began, or whose store has come back.
        asked = {id(step) for _, step in stuck if step.route.region.id in moved}
        calls = [call for call, step in _stuck_on(link, 0) if id(step) in asked]
        for call in calls:
            self._redirect(call.step.route, moved[call.step.route.region.id])
        link.abandon(set(calls), "another store leads the region now")

    async def _spare_queue(self, link: KvLink) -> None:
        """Pause while a store holds new work back. Its waiters look stuck, and questions would add to the overload."""
        for _ in range(OVERDUE_MS // POLL_MS):
            if link.store_id in self._links.holding and self._links.delay_ms(link.store_id):
                await asyncio.sleep(POLL_MS / 1000)

    async def _ask(self, step: AskStore, moved: dict[RegionId, Peer | None]) -> None:
        """Put the region into ``moved`` with its leader if that is on another store, or with None if it is gone."""
        route, answer = step.route, asyncio.get_running_loop().create_future()
        self._begin(leader_by_replicas(step, self._core.now_ms), answer)
        with suppress(FlareDBError):
            leader = await answer
            if leader is None:  # the replicas may all have moved since the route was cached
                found = await self._pd.get_region_by_id(route.region.id)
                if found is None:
                    moved[route.region.id] = None
                    return
                leader = found.leader
            if leader is not None and leader.store_id not in (0, route.store_id):
                moved[route.region.id] = leader

    def _redirect(self, route: Route, leader: Peer | None) -> None:
        """Correct the cache that the route is from; the other one ignores it."""
        for core in filter(None, (self._core, self._core.txn)):
            if leader is None or not core.cache.switch(route, leader):
                core.cache.drop(route)


def _end_tries(link: KvLink) -> None:
    """Leave a silent store also if neither the other replicas nor PD can say who leads."""
    quiet_ms = link.pulse.quiet_ms - link.upload_ms()
    link.abandon({call for call in link.sent() if isinstance(call, RoutedCall) and 0 < call.step.try_ms <= quiet_ms})


def _stuck_on(link: KvLink, elapsed_ms: int) -> _Stuck:
    stuck: _Stuck = []
    is_silent, receiving = link.pulse.is_silent, link.receiving()
    for calls, is_sent in ((link.sent(), True), (link.unsent() if is_silent else (), False)):
        for call in calls:
            assert isinstance(call, RoutedCall)
            step = call.step
            if not step.route.expires_ms:
                continue  # a request of leader_by_replicas
            if call in receiving:
                continue  # its response is valid, whoever leads by now
            if not call.method.waits:
                step.waited_ms += elapsed_ms
            is_overdue = step.waited_ms >= min(step.try_ms or OVERDUE_MS, OVERDUE_MS)
            if is_overdue or (is_silent and not (is_sent and step.is_once)):
                stuck.append((call, step))
    return stuck
