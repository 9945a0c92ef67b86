"""The most contended keys that the caller may read. Every member answers itself, because it knows who is asking."""

import asyncio
import io
import json
import time
from collections.abc import Iterator
from itertools import islice

from aiohttp import web

from flaredb.pd.cluster.rule_sets import UNSURE
from flaredb.server.listener_access import Security
from flaredb.server.pd.console.looking import Looker
from flaredb.server.pd.pages.answers import API, json_answer, refusal
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.rights.at_pd import PdRights
from flaredb.status.contention import SHOWN_MAX

FRESH_S = 2.0
"""The stores are asked at most once in this time, however many callers there are."""


class ContentionPages:
    """One method per page."""

    def __init__(self, api: PdApi, security: Security, looker: Looker) -> None:
        self._looker, self._security = looker, security
        self._rights = PdRights(api.loop)
        self._asking = asyncio.Lock()
        self._lines = b""
        self._fresh_until_s = 0.0

    def routes(self) -> Iterator[web.RouteDef]:
        """All routes."""
        yield web.get(f"{API}/contention", self.show)

    async def show(self, request: web.Request) -> web.Response:
        """Those of the last minutes, the most contended first."""
        async with self._asking:
            if time.monotonic() >= self._fresh_until_s:
                self._lines = await self._looker.look("contention")
                self._fresh_until_s = time.monotonic() + FRESH_S
        caller = None if request.transport is None else self._security.caller_of(request.transport)
        if caller is None or (caller.is_client and self._rights.is_unsure()):
            return refusal(503, UNSURE)
        access = self._rights.access_of(caller)
        keys = map(json.loads, io.BytesIO(self._lines))
        visible = (each for each in keys if access is None or access.readable.has(bytes.fromhex(each["key_hex"])))
        return json_answer([*islice(visible, SHOWN_MAX)])
