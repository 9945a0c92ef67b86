"""A client of this very member of PD, for the code of the commands that the console uses."""

from __future__ import annotations

import asyncio

from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.rpc.channels import address_of_url
from flaredb.security.tls import Tls
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.pd.pages.shapes import region_shape
from flaredb.status.pd_answers import (
    Region,
    decode_region,
)
from flaredb.status.pd_http import TIMEOUT_S, Pd


class OwnPd(Pd):
    """Calls PD by HTTP, like a command, but takes the list of all regions from memory.

    With 10,000 regions, decoding that list would stop the whole process for 0.1 s each time.
    """

    def __init__(self, api: PdApi, tls: Tls, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(address_of_url(api.client_url), tls=tls)
        self._api = api
        self._loop = loop

    def regions(self) -> list[Region]:
        """As a command's. Call it in another thread than the event loop's."""
        if not self._api.loop.serves:
            return super().regions()
        records = asyncio.run_coroutine_threadsafe(self._regions(), self._loop).result(TIMEOUT_S)
        return [decode_region(region_shape(record)) for record in records]

    async def _regions(self) -> list[RegionRecord]:
        return list(self._api.core.regions) if self._api.loop.serves else []
