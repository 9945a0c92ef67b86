"""Generated from txn/aio_runner.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan, T
from flaredb.client.sync_scan import Pending


class SyncRunner:
    """Runs plans: on connections, or in memory."""

    _core: Core

    def _run(self, plan: Plan[T]) -> T:
        raise NotImplementedError

    def _begin(self, plan: Plan[T]) -> Pending[T]:
        raise NotImplementedError
