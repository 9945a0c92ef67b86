"""The state of the cluster for the console, collected as by ``flaredb top`` while a page is open."""

import asyncio
import time
from collections.abc import Callable
from typing import Any

from flaredb.status.json_view import json_of_view
from flaredb.status.pd_http import Pd
from flaredb.status.poller import Poller, PollingThread

INTERVAL_S = 2.0
IDLE_S = 30.0
"""Stop collecting when no page has asked for this long."""

_FIRST_POLL_S = 0.02


class Overview:
    """Collects the state once for all open pages. Use it on the event loop's thread only."""

    def __init__(self, make_pd: Callable[[], Pd]) -> None:
        """``make_pd`` makes a client of this very member."""
        self._make_pd = make_pd
        self._polling: PollingThread | None = None
        self._asked_s = 0.0

    async def read(self) -> dict[str, Any]:
        """The newest view, with its age. The first call waits for it."""
        self._asked_s = time.monotonic()
        if self._polling is None:
            self._polling = PollingThread(Poller(self._make_pd()), INTERVAL_S)
            self._polling.__enter__()
            asyncio.get_running_loop().call_later(IDLE_S, self._end_if_idle)
        polling = self._polling
        while (view := polling.view) is None:
            await asyncio.sleep(_FIRST_POLL_S)
        return json_of_view(view) | {"age_s": round(max(0.0, time.time() - view.at_s), 3)}

    def stop(self) -> None:
        """Stop collecting."""
        if self._polling is not None:
            self._polling.__exit__()
            self._polling = None

    def _end_if_idle(self) -> None:
        left_s = self._asked_s + IDLE_S - time.monotonic()
        if self._polling is None:
            return
        if left_s <= 0:
            self.stop()
        else:
            asyncio.get_running_loop().call_later(left_s, self._end_if_idle)
