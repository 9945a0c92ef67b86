"""What transactions need of a client. ``sync_runner.py`` is generated from this file: scripts/gen_sync_calls.py."""

from __future__ import annotations

from flaredb.client.aio_scan import Pending
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan, T


class AsyncRunner:
    """Runs plans: on connections, or in memory."""

    _core: Core

    async def _run(self, plan: Plan[T]) -> T:
        raise NotImplementedError

    def _begin(self, plan: Plan[T]) -> Pending[T]:
        raise NotImplementedError
