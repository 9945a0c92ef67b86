"""Generated from recipes/aio/rate_limiter.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

import math
from datetime import timedelta

from flaredb._sync.recipes.calls import DbOrView, Key, locate
from flaredb.recipes.arguments import check_at_least, encoded_name, seconds_of


class RateLimiter:
    """Allows each name ``limit`` calls in a window of ``per`` seconds. A window starts with its first call."""

    def __init__(self, db: DbOrView, prefix: Key, limit: int, per: float | timedelta) -> None:
        per = seconds_of(per)
        check_at_least(0, limit=limit)
        check_at_least(1, per=per)
        self._db, self._prefix = locate(db, prefix, "the prefix")
        self._limit = limit
        self._per = per

    def allow(self, name: str) -> bool:
        """Count one call, and return whether it is within this window's ``limit``."""
        tries = self._db.increment(self._key(name), ttl=self._per, idempotent=False)
        return tries <= self._limit

    def wait(self, name: str) -> float:
        """Seconds until the next call will be allowed; 0 if it would be allowed now."""
        key = self._key(name)
        if int(self._db.get(key) or 0) < self._limit:
            return 0.0
        left = self._db.ttl(key)
        return 0.0 if left is None or left == math.inf else left

    def _key(self, name: str) -> bytes:
        return self._prefix + encoded_name(name)
