"""The most contended keys that the caller may read. Every member answers itself, because it knows who is asking."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator

from aiohttp import web

from flaredb.model.contention import KeyContention
from flaredb.pd.cluster.policies import UNSURE
from flaredb.rpc.channels import address_of_url
from flaredb.server.listener_access import Security
from flaredb.server.pd.pages.answers import API, json_answer, refusal
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.rights.at_pd import PdRights
from flaredb.status.contention import SHOWN_MAX, ask_all_stores, contended_keys, contention_json
from flaredb.status.pd_http import Pd

FRESH_S = 2.0
"""The stores are asked at most once in this time, however many callers there are."""


class ContentionPages:
    """One method per page."""

    def __init__(self, api: PdApi, security: Security) -> None:
        self._api, self._security = api, security
        self._rights = PdRights(api.loop)
        self._asking = asyncio.Lock()
        self._keys: list[KeyContention] = []
        self._fresh_until_s = 0.0

    def routes(self) -> Iterator[web.RouteDef]:
        """All routes."""
        yield web.get(f"{API}/contention", self.show)

    async def show(self, request: web.Request) -> web.Response:
        """Those of the last minutes, the most contended first."""
        async with self._asking:
            if time.monotonic() >= self._fresh_until_s:
                self._keys = await asyncio.to_thread(self._gather)
                self._fresh_until_s = time.monotonic() + FRESH_S
        caller = None if request.transport is None else self._security.caller_of(request.transport)
        if caller is None or (caller.is_client and self._rights.is_unsure()):
            return refusal(503, UNSURE)
        access = self._rights.access_of(caller)
        visible = [each for each in self._keys if access is None or access.readable.has(each.key)]
        return json_answer([contention_json(each) for each in visible[:SHOWN_MAX]])

    def _gather(self) -> list[KeyContention]:
        pd = Pd(address_of_url(self._api.client_url), tls=self._security.outgoing)
        return contended_keys(ask_all_stores(pd, "/contention?all"))
