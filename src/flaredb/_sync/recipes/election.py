"""Generated from recipes/aio/election.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta

from flaredb._sync.recipes.calls import DbOrView, Key
from flaredb._sync.recipes.lock import Lock
from flaredb.recipes.threads import Event


class Election:
    """An election between all candidates that use the same ``key``. The one that has waited longest leads next."""

    def __init__(self, db: DbOrView, key: Key, name: str, *, ttl: float | timedelta = 10) -> None:
        """``name`` is that of this candidate. A leader that has died is replaced after ``ttl`` seconds."""
        self._lock = Lock(db, key, ttl=ttl, name=name)

    def leader(self) -> str | None:
        """The name of the leader; None while there is none."""
        return self._lock.holder()

    def run(self, lead: Callable[[Lock], None], stop: Event) -> None:
        """Stand for election until ``stop`` is set, and call ``lead`` each time this candidate is elected.

        ``lead`` gets the lock that makes it the leader: ``token`` is the number of its term. It must return soon after
        ``lost`` is set, and when ``stop`` is. If it returns earlier, another candidate may be elected.
        """
        while not stop.is_set():
            if self._lock._acquire(None, stop) is not None:
                try:
                    lead(self._lock)
                finally:
                    self._lock.release()
