"""What transactions need of a client."""

from __future__ import annotations

from flaredb.client.calls.aio_scan import Pending
from flaredb.client.core.limits import Timeout
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan


class AsyncRunner:
    """Runs plans: on connections, or in memory."""

    _core: Core

    async def _run[T](self, plan: Plan[T], timeout: Timeout = None) -> T:
        """The plan keeps its own deadline. ``timeout`` repeats it for a caller whose plans run in another thread."""
        raise NotImplementedError

    def _begin[T](self, plan: Plan[T], timeout: Timeout = None) -> Pending[T]:
        raise NotImplementedError

    async def _fetch_events(self, plan: Plan[None], _timeout: Timeout) -> None:
        """Run a plan of a watch, which goes on with plans that earlier ones have left. A timeout of None is endless."""
        await self._run(plan)
