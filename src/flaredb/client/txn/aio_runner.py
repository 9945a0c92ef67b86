"""What transactions need of a client. ``sync_runner.py`` is generated from this file: scripts/gen_sync_calls.py."""

from __future__ import annotations

from typing import Any

from flaredb.client.aio_scan import Pending
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan


class AsyncRunner:
    """Runs plans: on connections, or in memory."""

    _core: Core

    async def _run(self, plan: Plan) -> Any:
        raise NotImplementedError

    def _begin(self, plan: Plan) -> Pending:
        raise NotImplementedError
