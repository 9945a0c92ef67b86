"""The referee of each store in virtual time, as server/kv/referrals.py runs it. It dies with its store."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.referee import Referee
from flaredb.client.core.txn.regions import TxnCore
from flaredb.model.errors import StaleCommand
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.sim.world import MS
from flaredb.store.messages import RequestsReceived
from flaredb.txn.doubts import InDoubt

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster
    from flaredb.sim.machines.store_node import StoreNode


class Referees:
    """The referees of the stores that have needed one since they started."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._running: dict[str, tuple[Referee, TxnDriver]] = {}

    def take(self, node: StoreNode, doubt: InDoubt) -> None:
        """Give the request to the store again once the doubt is settled."""

        def done(error: Any) -> None:
            if error is None:
                node.submit(RequestsReceived([doubt.request]))
            else:
                self._cluster.deliver_answers(node, [(doubt.request.token, StaleCommand(str(error)))])

        self.run(node, lambda referee: referee.hear(doubt), done)

    def run(self, node: StoreNode, plan: Callable[[Referee], Plan[None]], done: Callable[[Any], None]) -> None:
        """Run a plan of a store's referee. ``done`` gets its error, or None."""
        cluster, world = self._cluster, self._cluster.world
        if node.name not in self._running:
            rng = world.rng(f"{node.name}/referee/{node.incarnation}")
            core = TxnCore(Core(ClientOptions(), lambda: world.now_us // MS, rng))
            self._running[node.name] = Referee(core), TxnDriver(cluster, node.name, core)
        referee, driver = self._running[node.name]
        driver.start(plan(referee), done)

    def after_death(self, node: StoreNode) -> None:
        """End the plans of a store that has ended."""
        if node.name in self._running:
            self._running.pop(node.name)[1].steps_left = 0
