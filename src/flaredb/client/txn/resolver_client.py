"""The client by which a store reaches the other regions of its cluster."""

import asyncio
from collections.abc import Callable

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.resolving.store_resolver import LockResolver
from flaredb.client.runtime.driver import Driver, make_core
from flaredb.client.txn.cores import txn_core
from flaredb.rpc.pd import PdClient
from flaredb.security.tls import Tls


class LockResolverClient:
    """A lock resolver and its connections. Unlike a user's client, it takes nothing from the environment."""

    def __init__(self, pd: PdClient, tls: Tls) -> None:
        """``pd``: the store's own connection, which knows the cluster and PD's members."""
        self._pd = pd
        core = make_core(ClientOptions(endpoints=pd.endpoints, ca=tls.files.ca, cert=tls.files.cert, key=tls.files.key))
        self._driver = Driver(core, asyncio.get_running_loop())
        self._resolver = LockResolver(txn_core(core))

    async def run(self, plan: Callable[[LockResolver], Plan[None]]) -> None:
        """Run one of the lock resolver's plans. Errors: ClientError."""
        self._driver.pd.learn_from(self._pd)
        ended = self._driver.loop.create_future()
        self._driver.start(plan(self._resolver), ended)
        await ended

    async def close(self) -> None:
        """Close the connections."""
        await self._driver.close()
