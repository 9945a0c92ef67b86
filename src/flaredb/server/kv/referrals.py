"""Runs the lock resolver's plans on a client that the store opens when it first needs one.

The plans are in client/core/txn/resolving/store_resolver.py.
"""

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from flaredb.model.errors import FlareDBError, StaleCommand
from flaredb.rpc.background import Background
from flaredb.security.tls import Tls
from flaredb.store.messages import Input, RequestsReceived
from flaredb.txn.doubts import InDoubt

if TYPE_CHECKING:
    from flaredb.client.core.steps import Plan
    from flaredb.client.core.txn.resolving.store_resolver import LockResolver
    from flaredb.client.txn.resolver_client import LockResolverClient
    from flaredb.rpc.pd import PdClient

log = logging.getLogger(__name__)


class Referrals:
    """The requests of one store that wait for other regions. Use it on the event loop's thread only."""

    def __init__(self, submit: Callable[[Input], None], pd: PdClient, tls: Tls) -> None:
        self._submit = submit
        self._pd = pd
        self._tls = tls
        self._client: LockResolverClient | None = None
        self.hides_reasons = False
        """Set while rights by prefix are on: the lock resolver's errors can name any key."""
        self._background = Background(log)

    def take(self, doubt: InDoubt) -> None:
        """Give the request to the store again once the doubt is settled. Until then it counts as waiting."""

        def done(error: str) -> None:
            if error:
                sink, slot = doubt.request.token
                sink.answer(slot, StaleCommand(str(doubt) if self.hides_reasons else f"{doubt}: {error}"))
                sink.flush()
            else:
                self._submit(RequestsReceived([doubt.request]))

        self.run(lambda resolver: resolver.resolve(doubt), done)

    def run(self, plan: Callable[[LockResolver], Plan[None]], done: Callable[[str], None]) -> None:
        """Run a plan of the lock resolver. ``done`` gets the reason of its failure, or ""."""
        self._background.run("referee", self._run(plan, done))  # its name in the log

    async def _run(self, plan: Callable[[LockResolver], Plan[None]], done: Callable[[str], None]) -> None:
        reason = "the store was interrupted"
        try:
            if self._client is None:
                # A store starts faster without a client.
                from flaredb.client.txn.resolver_client import LockResolverClient

                self._client = LockResolverClient(self._pd, self._tls)
            await self._client.run(plan)
            reason = ""
        except FlareDBError as error:
            reason = str(error)
        finally:
            done(reason)

    async def stop(self) -> None:
        """Fail what is under way, and close the client."""
        await self._background.stop()
        if self._client is not None:
            await self._client.close()
