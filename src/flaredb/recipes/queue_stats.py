"""What ``Queue.stats`` returns."""

from __future__ import annotations

from typing import NamedTuple


class QueueStats(NamedTuple):
    """The jobs of a queue at one moment."""

    ready: int
    """Jobs that are due, including those whose worker has missed its deadline."""
    delayed: int
    """Jobs that wait for the end of a ``delay``, or for their retry."""
    running: int
    """Jobs that a worker has claimed."""
    dead: int
    """Dead letters."""
    oldest_age: float
    """For how many seconds the oldest ready job has been due; 0 if there is none."""
