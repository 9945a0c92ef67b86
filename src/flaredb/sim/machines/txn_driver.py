"""The real driver of transactions, in a client that may die between two steps, or behave like one of TiKV's."""

from typing import TYPE_CHECKING, Any

from flaredb.client.core.steps import AskStore, AskTimestamp, KeepVersions
from flaredb.client.core.txn.reads.replica_reads import ReplicaReads
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.runtime.plan_driver import PlanRun
from flaredb.sim.machines.client import Driver, Relay
from flaredb.sim.machines.eager_choice import EagerChoice
from flaredb.sim.optimisations import switch_client
from flaredb.sim.system.process import Process
from flaredb.sim.world import MS, SECOND
from flaredb.wire.raw_client import context_of
from flaredb.wire.txn_client import encode_txn_request

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

NEVER = 1 << 62


class _MortalRun(PlanRun):
    """A plan that stands still once its client has died."""

    __slots__ = ()
    _driver: TxnDriver

    def answered(self, outcome: Any) -> None:
        if self._driver.steps_left:
            self._driver.steps_left -= 1
            super().answered(outcome)


class TxnDriver(Driver):
    """Drives the plans of one client's transactions."""

    run_type = _MortalRun
    follows_rule = True
    """False: stores take the client for one of TiKV's."""
    forged_ts: bytes | None = None
    """What it sends in place of PD's signed timestamp."""
    sets_barriers = False
    """Without them, as for official clients, garbage collection meets transactions that are still open."""

    def __init__(self, cluster: SimCluster, name: str, core: TxnCore, process: Process | None = None) -> None:
        core.txn = core
        super().__init__(cluster, name, core, process)
        with self.process.loop.entered():
            self.transactional()
        switch_client(core, cluster.options.optimisations)
        self._steps_left = NEVER

    def with_drawn_replica_reads(self) -> TxnDriver:
        """Let the client read from all replicas, if the seed has that option."""
        if self._cluster.options.replica_reads:
            ReplicaReads(EagerChoice(lambda: self._cluster.world.now_us / SECOND)).turn_on(self.core)
        return self

    @property
    def steps_left(self) -> int:
        """After so many steps the client is dead: none of its plans goes on, and then its connections close."""
        return self._steps_left

    @steps_left.setter
    def steps_left(self, steps: int) -> None:
        self._steps_left = steps
        if not steps:
            self.process.later(MS, self.process.kill)

    def perform(self, step: Any, run: Any) -> None:
        """See PlanDriver."""
        if isinstance(step, AskStore) and step.route.expires_ms:  # the others are the driver's own requests
            self._ask_store(step, run)
        elif isinstance(step, KeepVersions) and not self.sets_barriers:
            run.answered(0)
        elif isinstance(step, AskTimestamp) and self._cluster.options.timestamp_proxies:
            checked: Any = Relay(run, self._cluster.pd_clients.checking(self.process.name, run.answered))
            super().perform(step, checked)
        else:
            super().perform(step, run)

    def _ask_store(self, step: AskStore, run: Any) -> None:
        if self.follows_rule and self.forged_ts is None:
            super().perform(step, run)
            return
        context = context_of(step.route, self.pd.cluster_id)
        run.method, run.request = encode_txn_request(step.command, context, self.follows_rule, self.forged_ts or b"")
        run.step, run.due_ms = step, step.due_ms
        self.links.send(step.route.store_id, run, step.is_limited)
