"""The slowest requests of the last minutes. A few of each minute are kept, and logged if they took long."""

import logging
import time
from collections import deque
from typing import Any, NamedTuple

from flaredb.rpc.log_event import log_event

CONSOLE_AGENT = "flaredb-console"
"""Ends the console's user agent. On a quiet store, its scans would fill the list that it shows."""

MINUTES = 15
KEPT_PER_MINUTE = 8
_TIMES = ("took_ms", "steps_ms", "disk_ms")

log = logging.getLogger(__name__)


class SlowCall(NamedTuple):
    """Requests of one type that arrived and were answered together."""

    took_s: float
    at_s: int
    """Unix time of the answer."""

    type: str
    region_id: int
    requests: int
    steps_s: float = 0.0
    """Time that the store worked meanwhile, for these and other requests. Syncs that it waited for are included."""

    disk_s: float = 0.0
    """Time that syncs of the disk took meanwhile. The rest was spent on other stores, locks or in a queue."""

    client: str = ""
    busiest_client: str = ""
    """The client that caused the store the most work in the seconds before."""

    key: bytes = b""
    """The first key of the first request, in the form of a region's bound. It is not logged."""


class SlowCalls:
    """Keeps at most MINUTES * KEPT_PER_MINUTE calls.

    A call is worth a ``note`` if it took longer than ``least_s``, or if it is answered after ``until_s``, when a new
    minute begins. Callers check that themselves, because nearly no call is.
    """

    def __init__(self, log_from_s: float = float("inf")) -> None:
        """Calls that took this long are logged, if they are kept."""
        self._log_from_s = log_from_s
        self.least_s = 0.0
        self.until_s = 0.0
        """Time of the clock that ``note`` is given."""

        self._minutes: deque[list[SlowCall]] = deque(maxlen=MINUTES)
        """The calls of each minute, slowest first."""

    def note(self, now_s: float, call: SlowCall, user_agent: str = "") -> None:
        """Keep a call if it is among the slowest of this minute. ``now_s`` is monotonic time."""
        if user_agent.endswith(CONSOLE_AGENT) and call.took_s < self._log_from_s:
            return
        if now_s > self.until_s:
            self.until_s = now_s + 60
            self._minutes.append([])
        calls = self._minutes[-1]
        calls.append(call)
        calls.sort(reverse=True)
        del calls[KEPT_PER_MINUTE:]
        self.least_s = calls[-1].took_s if len(calls) == KEPT_PER_MINUTE else 0.0
        if call.took_s >= self._log_from_s:
            shown = dict(zip(_TIMES, _milliseconds(call), strict=True))
            fields = {"method": call.type, "region_id": call.region_id, "count": call.requests}
            clients = {"client": call.client, "busiest_client": call.busiest_client}
            log_event(log, logging.WARNING, "slow request", **fields, **shown, **clients)

    def recent(self) -> list[dict[str, Any]]:
        """The calls of the last MINUTES, slowest first."""
        since_s = time.time() - MINUTES * 60
        calls = sorted((call for calls in self._minutes for call in calls if call.at_s >= since_s), reverse=True)
        return [
            {
                "at": call.at_s,
                "type": call.type,
                **dict(zip(_TIMES, _milliseconds(call), strict=True)),
                "region_id": call.region_id,
                "requests": call.requests,
                "client": call.client,
                "busiest_client": call.busiest_client,
                "key_hex": call.key.hex(),
            }
            for call in calls
        ]


def _milliseconds(call: SlowCall) -> list[float]:
    return [round(seconds * 1_000, 3) for seconds in (call.took_s, call.steps_s, call.disk_s)]
