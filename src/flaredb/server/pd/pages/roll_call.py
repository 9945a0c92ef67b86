"""Holds the roll calls (server/roll_call/) for PD's record of health."""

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
        self._last: dict[bool, tuple[float, list[Outcome]]] = {}
        """By whether it has trusted recent results: when the last one began, and its result."""

    def routes(self) -> Iterator[web.RouteDef]:
        """All routes."""
        yield web.get(f"{API}/roll-call", self.show)

    async def stop(self, _app: web.Application) -> None:
        """Close the connections to the servers."""
        self._caller.close()

    async def call(self, trusts_recent: bool) -> list[Outcome]:
        """The outcomes of a roll call that has begun since now. Errors: LeadershipLost."""
        arrived_s = time.monotonic()
        async with self._calling:
            began_s, outcomes = self._last.get(trusts_recent, (-math.inf, []))
            if began_s <= arrived_s:
                began_s, called = time.monotonic(), await self._caller.call(trusts_recent=trusts_recent)
                if not self._api.loop.serves:
                    raise LeadershipLost
                outcomes = [self._with_connection(outcome) for outcome in called]
                self._last[trusts_recent] = began_s, outcomes
        return outcomes

    def _with_connection(self, outcome: Outcome) -> Outcome:
        server = outcome.target.server
        return outcome._replace(is_connected=not server.is_member and self._api.is_connected(StoreId(server.id)))

    async def show(self, request: web.Request) -> web.Response:
        """What each server has said, or why it could not be asked. Only the commands of 0.11 read this page."""
        shown: dict[str, Any] = {"stores": [], "members": []}
        for outcome in await self.call("recent" in request.query):
            shown["members" if outcome.target.server.is_member else "stores"].append(_shape(outcome))
        return web.Response(body=msgspec.json.encode(shown) + b"\n", content_type="application/json")


def _shape(outcome: Outcome) -> dict[str, Any]:
    server, report = outcome.target.server, outcome.report
    if report is None:
        assert outcome.failure is not None
        return {
            "id": server.id,
            "failure": _failure_shape(outcome.failure, server.is_member),
            "answers_peers": outcome.answers_peers,
            "is_connected": outcome.is_connected,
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
            "unreached": [],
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
