"""Waiting for a cluster, and keeping it as it is."""

import threading
import time
from collections.abc import Callable

from flaredb.status.pd_http import Pd


def hold_still(pd: Pd) -> None:
    """PD moves nothing by itself from now on."""
    pd.post("/config", {"leader-schedule-limit": 0, "region-schedule-limit": 0})


def pause(seconds: float) -> None:
    """Let time pass: what is measured takes it."""
    threading.Event().wait(seconds)


def await_true(condition: Callable[[], bool], seconds_max: float, what: str) -> None:
    """Wait for a condition. Errors: SystemExit naming ``what`` after ``seconds_max``."""
    end = time.monotonic() + seconds_max
    while not condition():
        if time.monotonic() > end:
            raise SystemExit(f"{what}: not within {seconds_max:g} s")
        pause(0.05)
