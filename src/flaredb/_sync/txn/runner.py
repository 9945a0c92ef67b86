"""Generated from client/txn/aio_runner.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

from flaredb._sync.calls.scan import Pending
from flaredb.client.core.limits import Timeout
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan


class SyncRunner:
    """Runs plans: on connections, or in memory."""

    _core: Core

    def _run[T](self, plan: Plan[T], timeout: Timeout = None) -> T:
        """The plan keeps its own deadline. ``timeout`` repeats it for a caller whose plans run in another thread."""
        raise NotImplementedError

    def _begin[T](self, plan: Plan[T], timeout: Timeout = None) -> Pending[T]:
        raise NotImplementedError

    def _fetch_events(self, plan: Plan[None], _timeout: Timeout) -> None:
        """Run a plan of a watch, which goes on with plans that earlier ones have left. A timeout of None is endless."""
        self._run(plan)
