"""Locks, elections, queues and more, on a database or on raw data.

docs/reference/recipes.md says what each guarantees. ``flaredb.recipes.aio`` has the same for asyncio; the classes
here are generated from those.
"""

import importlib
from typing import TYPE_CHECKING

from flaredb.recipes.cache import Cache
from flaredb.recipes.counter import Counter
from flaredb.recipes.election import Election
from flaredb.recipes.errors import LeaseLostError
from flaredb.recipes.lock import Lock
from flaredb.recipes.queue import Job, Queue
from flaredb.recipes.queue_stats import QueueStats
from flaredb.recipes.rate_limiter import RateLimiter
from flaredb.recipes.semaphore import Semaphore

__all__ = [
    "Cache",
    "Counter",
    "Election",
    "Job",
    "LeaseLostError",
    "Lock",
    "Queue",
    "QueueStats",
    "RateLimiter",
    "Semaphore",
]

if TYPE_CHECKING:
    from flaredb.recipes import aio as aio
else:

    def __getattr__(name: str) -> object:
        if name == "aio":  # synchronous programs start without it
            return importlib.import_module("flaredb.recipes.aio")
        raise AttributeError(f"module 'flaredb.recipes' has no attribute {name!r}")
