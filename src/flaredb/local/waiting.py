"""Waiting for a condition with a deadline, in the main thread of a command."""

import time
from collections.abc import Callable

POLL_S = 0.005
POLL_S_MAX = 0.1


def pause(duration_s: float = POLL_S) -> None:
    """Sleep. A signal handler runs at once and may raise an exception here."""
    time.sleep(duration_s)  # noqa: TID251  # the one place that may


def wait_until(condition: Callable[[], bool], deadline_s: float) -> bool:
    """True as soon as the condition holds, False if it does not within ``deadline_s`` seconds."""
    began_s = time.monotonic()
    while not condition():
        if (waited_s := time.monotonic() - began_s) >= deadline_s:
            return False
        pause(min(POLL_S + waited_s / 100, POLL_S_MAX))  # a condition may cost a server's CPU time
    return True
