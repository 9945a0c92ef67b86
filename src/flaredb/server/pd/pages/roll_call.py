"""The page that holds a roll call (server/roll_call/), for the health verdict."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Iterator
from typing import Any

import msgspec
from aiohttp import web

from flaredb.model.ids import StoreId
from flaredb.security.tls import Tls
from flaredb.server.pd.loop import LeadershipLost
from flaredb.server.pd.pages.answers import API
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.roll_call.leader import Outcome, RollCaller
from flaredb.wire.roll_call import Failure


class RollCallPages:
    """One roll call runs at a time. Those who arrive meanwhile share the next one."""

    def __init__(self, api: PdApi, tls: Tls) -> None:
        self._api = api
        self._caller = RollCaller(api.loop, api.group_id, tls)
        self._calling = asyncio.Lock()
        self._last: dict[bool, tuple[float, bytes]] = {}
        """By whether it has trusted recent results: when the last one began, and its result."""

    def routes(self) -> Iterator[web.RouteDef]:
        """All routes."""
        yield web.get(f"{API}/roll-call", self.show)

    async def stop(self, _app: web.Application) -> None:
        """Close the connections to the servers."""
        self._caller.close()

    async def show(self, request: web.Request) -> web.Response:
        """What each server has said, or why it could not be asked. Not in PD."""
        arrived_s, trusts_recent = time.monotonic(), "recent" in request.query
        async with self._calling:
            began_s, shown = self._last.get(trusts_recent, (-math.inf, b""))
            if began_s <= arrived_s:
                began_s, shown = time.monotonic(), await self._call(trusts_recent)
                self._last[trusts_recent] = began_s, shown
        return web.Response(body=shown, content_type="application/json")

    async def _call(self, trusts_recent: bool) -> bytes:
        shown: dict[str, Any] = {"stores": [], "members": []}
        for outcome in await self._caller.call(trusts_recent=trusts_recent):
            shown["members" if outcome.target.server.is_member else "stores"].append(self._shape(outcome))
        if not self._api.loop.serves:
            raise LeadershipLost
        return msgspec.json.encode(shown) + b"\n"

    def _shape(self, outcome: Outcome) -> dict[str, Any]:
        server, report = outcome.target.server, outcome.report
        if report is None:
            assert outcome.failure is not None
            return {
                "id": server.id,
                "failure": _failure_shape(outcome.failure, server.is_member),
                "answers_peers": outcome.answers_peers,
                "is_connected": not server.is_member and self._api.is_connected(StoreId(server.id)),
            }
        return {
            "id": server.id,
            "report": {
                "heard": report.heard,
                "unheard": report.unheard,
                "lacking_regions": outcome.lacking_regions,
                "behind_regions": report.behind_regions,
                "lagging": report.lagging,
                "is_stopping": report.is_stopping,
                "has_raw": report.has_raw,
                "failures": [_failure_shape(failure, server.is_member) for failure in report.failures],
                "has_proof": report.has_proof,
                "unreached": [],  # the commands of the last release need this field
            },
        }


def _failure_shape(failure: Failure, is_of_member: bool) -> dict[str, Any]:
    """A member tries only the addresses of members."""
    target = failure.target
    return {
        "id": target.server.id,
        "is_member": target.server.is_member or is_of_member,
        "address": target.address,
        "is_peer_address": target.is_peer_address,
        "kind": failure.kind,
        "reason": failure.reason,
        "setting": target.setting,
    }
