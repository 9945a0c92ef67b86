"""The verdict of ``flaredb status`` as a metric of PD's leader, so that alerts have the same definition of health."""

from __future__ import annotations

import asyncio
import math
import threading
import time

from flaredb.security.tls import Tls
from flaredb.server.observe.prometheus import Metric
from flaredb.server.pd.console.own_pd import OwnPd
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.pd.pages.metrics import verdict_metrics
from flaredb.status.gather import gather
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable
from flaredb.status.verdict import Level, judge

PAUSE_S = 10.0
"""The least time between two checks, however many clients ask."""

VALID_S = 300.0


class HealthMetric:
    """A check can take longer than a scrape may, so each scrape gets the result of the previous one."""

    def __init__(self, api: PdApi, tls: Tls) -> None:
        self._api = api
        self._tls = tls
        self._thread: threading.Thread | None = None
        self._result = Level.UNAVAILABLE, -math.inf

    def scrape(self) -> list[Metric]:
        """The metric, if this member leads and has a recent verdict. Call it on the event loop's thread."""
        if not self._api.loop.serves:
            return []
        level, at_s = self._result
        age_s = time.monotonic() - at_s
        if age_s >= PAUSE_S and not (self._thread and self._thread.is_alive()):
            pd = OwnPd(self._api, self._tls, asyncio.get_running_loop())
            self._thread = threading.Thread(target=self._check, args=(pd,), name="flaredb-health", daemon=True)
            self._thread.start()
        return verdict_metrics(int(level)) if age_s < VALID_S else []

    def _check(self, pd: Pd) -> None:
        try:
            level = judge(gather(pd, trusts_recent=True)).level
        except (PdUnreachable, PdRefused, TimeoutError):
            level = Level.UNAVAILABLE
        self._result = level, time.monotonic()
