"""The page that holds a roll call (server/roll_call/), for the health verdict."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Iterator
from typing import Any

from aiohttp import web

from flaredb.model.ids import RegionId, StoreId
from flaredb.security.tls import Tls
from flaredb.server.pd.pages.answers import API, json_answer
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.roll_call.leader import Outcome, call_roll
from flaredb.wire.roll_call import Failure

RECENT_MS = 30_000
"""With ?recent, links and addresses that have worked within this time are not tried again between the servers."""


class RollCallPages:
    """One roll call runs at a time. Those who arrive meanwhile share the next one."""

    def __init__(self, api: PdApi, tls: Tls) -> None:
        self._loop = api.loop
        self._is_connected = api.is_connected
        self._tls = tls
        self._calling = asyncio.Lock()
        self._last: dict[int, tuple[float, dict[str, Any]]] = {}
        """By its ``max_age_ms``: when the last one began, and its result."""

    def routes(self) -> Iterator[web.RouteDef]:
        """All routes."""
        yield web.get(f"{API}/roll-call", self.show)

    async def show(self, request: web.Request) -> web.Response:
        """What each server has said, or why it could not be asked. Not in PD."""
        arrived_s, max_age_ms = time.monotonic(), RECENT_MS if "recent" in request.query else 0
        async with self._calling:
            began_s, shown = self._last.get(max_age_ms, (-math.inf, {}))
            if began_s <= arrived_s:
                began_s, shown = time.monotonic(), await self._call(max_age_ms)
                self._last[max_age_ms] = began_s, shown
        return json_answer(shown)

    async def _call(self, max_age_ms: int) -> dict[str, Any]:
        earlier_regions = {record.region.id for record in self._loop.core.regions}
        shown: dict[str, Any] = {"stores": [], "members": []}
        for outcome in await call_roll(self._loop, self._tls, max_age_ms):
            kind = "members" if outcome.target.server.is_member else "stores"
            shown[kind].append(self._shape(outcome, earlier_regions))
        return shown

    def _shape(self, outcome: Outcome, earlier_regions: set[RegionId]) -> dict[str, Any]:
        """A store cannot lack a region that a split has made since the roll call began."""
        server, report = outcome.target.server, outcome.report
        if outcome.failure is not None:
            return {
                "id": server.id,
                "failure": _failure_shape(outcome.failure),
                "answers_peers": outcome.answers_peers,
                "is_connected": not server.is_member and self._is_connected(StoreId(server.id)),
            }
        if report is None:
            return {"id": server.id}
        lacking: set[RegionId] = set()
        if not server.is_member:
            tally = self._loop.core.regions.tallies.of(StoreId(server.id))
            lacking = {*tally.leaders, *tally.followers}.difference(report.sound_regions) & earlier_regions
        return {
            "id": server.id,
            "report": {
                "heard": report.heard,
                "unheard": report.unheard,
                "lacking_regions": sorted(lacking),
                "behind_regions": report.behind_regions,
                "lagging": report.lagging,
                "is_stopping": report.is_stopping,
                "failures": [_failure_shape(failure) for failure in report.failures],
            },
        }


def _failure_shape(failure: Failure) -> dict[str, Any]:
    target = failure.target
    return {
        "id": target.server.id,
        "is_member": target.server.is_member,
        "address": target.address,
        "is_peer_address": target.is_peer_address,
        "kind": failure.kind,
        "reason": failure.reason,
    }
