"""Locks, elections, queues and more, on a database or on raw data.

docs/reference/recipes.md says what each guarantees. ``flaredb.recipes.aio`` has the same for asyncio; the classes
here are generated from those.
"""

import importlib
from typing import TYPE_CHECKING

from flaredb.recipes.errors import LeaseLostError
from flaredb.recipes.queue_stats import QueueStats

if TYPE_CHECKING:
    from flaredb._sync.recipes.cache import Cache
    from flaredb._sync.recipes.counter import Counter
    from flaredb._sync.recipes.election import Election
    from flaredb._sync.recipes.lock import Lock
    from flaredb._sync.recipes.queue import Job, Queue
    from flaredb._sync.recipes.rate_limiter import RateLimiter
    from flaredb._sync.recipes.semaphore import Semaphore
    from flaredb.recipes import aio as aio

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

_TWINS = {
    "Cache": "cache",
    "Counter": "counter",
    "Election": "election",
    "Job": "queue",
    "Lock": "lock",
    "Queue": "queue",
    "RateLimiter": "rate_limiter",
    "Semaphore": "semaphore",
}
"""Their modules import this package, so they are loaded when first used."""

if not TYPE_CHECKING:  # or type checkers would accept any name

    def __getattr__(name: str) -> object:
        if name == "aio":
            return importlib.import_module("flaredb.recipes.aio")
        if name not in _TWINS:
            raise AttributeError(f"module 'flaredb.recipes' has no attribute {name!r}")
        value = globals()[name] = getattr(importlib.import_module(f"flaredb._sync.recipes.{_TWINS[name]}"), name)
        return value

    def __dir__() -> list[str]:
        return [*__all__, *(name for name in globals() if name.startswith("__"))]
