"""The recipes for asyncio, on ``flaredb.aio.open`` or ``flaredb.aio.connect``."""

from flaredb.recipes.aio.cache import Cache
from flaredb.recipes.aio.counter import Counter
from flaredb.recipes.aio.election import Election
from flaredb.recipes.aio.lock import Lock
from flaredb.recipes.aio.queue import Job, Queue
from flaredb.recipes.aio.rate_limiter import RateLimiter
from flaredb.recipes.aio.semaphore import Semaphore
from flaredb.recipes.errors import LeaseLostError
from flaredb.recipes.queue_stats import QueueStats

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
