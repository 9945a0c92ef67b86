"""The verdict of ``flaredb status`` as a metric of PD's leader, so that alerts have the same definition of health."""

import asyncio
import math
import time

from flaredb.server.observe.prometheus import Metric
from flaredb.server.pd.console.looking import Looker
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.pd.pages.metrics import verdict_metrics
from flaredb.status.pd_http import PdRefused
from flaredb.status.verdict import Level

PAUSE_S = 10.0
"""The least time between two checks, however many clients ask."""

VALID_S = 300.0


class HealthMetric:
    """A check can take longer than a scrape may, so each scrape gets the result of the previous one."""

    def __init__(self, api: PdApi, looker: Looker) -> None:
        self._api = api
        self._looker = looker
        self._checking: asyncio.Task[None] | None = None
        self._result = Level.UNAVAILABLE, -math.inf

    def scrape(self) -> list[Metric]:
        """The metric, if this member leads and has a recent verdict. Call it on the event loop's thread."""
        if not self._api.loop.serves:
            return []
        level, at_s = self._result
        age_s = time.monotonic() - at_s
        if age_s >= PAUSE_S and (self._checking is None or self._checking.done()):
            self._checking = asyncio.create_task(self._check())
        return verdict_metrics(int(level)) if age_s < VALID_S else []

    async def _check(self) -> None:
        try:
            level = Level(int(await self._looker.look("health")))
        except PdRefused:
            level = Level.UNAVAILABLE
        self._result = level, time.monotonic()
