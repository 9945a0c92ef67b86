"""The store of a directory gets its timestamps from the PD on its own event loop, by a function call.

See docs/design/deploy.md#directories.
"""

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster.messages import GetGcSafePoint, TakeTimestamps, Timestamps
from flaredb.server.pd.loop import PdLoop
from flaredb.store.messages import AskTimestamp, TimestampGranted

Submit = Callable[[TimestampGranted], None]


class OwnTimestamps:
    """Answers as GetMinTS does. If PD refuses, the store's core asks again."""

    def __init__(self, loop: PdLoop, signing_key: bytes) -> None:
        self._loop, self._signing_key = loop, signing_key

    def ask(self, request: AskTimestamp, submit: Submit) -> None:
        """Submit the answer; usually before this returns."""
        asked = self._loop.begin(TakeTimestamps(1, time.time_ns() // 1_000))
        if asked.done():
            self._take(request, submit, asked)
        else:
            asked.add_done_callback(partial(self._take, request, submit))

    def _take(self, request: AskTimestamp, submit: Submit, asked: asyncio.Future[Any]) -> None:
        if type(stamp := asked.result()) is not Timestamps:
            return

        def grant(safe_point: object) -> None:
            if type(safe_point) is int:
                ts = stamp.physical_ms << LOGICAL_BITS | stamp.logical
                submit(TimestampGranted(request.number, ts, safe_point, self._signing_key, stamp.spare))

        if request.is_brief:
            grant(0)
        else:
            self._loop.begin(GetGcSafePoint()).add_done_callback(lambda told: grant(told.result()))
