"""Garbage collection in virtual time, round after round, as server/pd/gc_worker.py runs it.

Versions live for seconds here. So transactions are ended by it, and reads at old timestamps refused, while stores crash
and regions move; the accounts must keep their sum.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.txn.old_locks import finish_old_locks
from flaredb.client.core.txn.regions import TxnCore
from flaredb.pd.cluster.messages import AdvancedSafePoint, BeginGc, FinishGc
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.sim.workloads.old_readers import OldReader
from flaredb.sim.world import MS

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

LOOK_MS = 500
CALL_TIMEOUT_MS = 2_000
REGION_MS = 4_000


class SimGcWorker:
    """Runs the rounds that PD finds due. Rounds whose calls fail are taken up by the next one."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self.collected_ts = 0
        """Up to here versions may be gone: the highest GC safe point that PD was asked to set."""

    def start(self) -> None:
        """Begin to look whether a round is due."""
        rng = self._world.rng("garbage")
        self._core = TxnCore(Core(ClientOptions(), lambda: self._world.now_us // MS, rng))
        self._driver = TxnDriver(self._cluster, "gc", self._core)
        self._look()
        OldReader(self._cluster).take_turn()

    def _look(self) -> None:
        self._cluster.pd.call("gc", BeginGc(), self._on_begun, CALL_TIMEOUT_MS)

    def _on_begun(self, begun: Any) -> None:
        if isinstance(begun, AdvancedSafePoint):
            self._driver.start(
                finish_old_locks(self._core, begun.new, REGION_MS), lambda result: self._on_finished(begun.new, result)
            )
        else:
            self._again()

    def _on_finished(self, safe_point: int, result: Any) -> None:
        if not isinstance(result, int):
            self._again()
            return
        self.collected_ts = max(self.collected_ts, safe_point)
        self._world.trace("gc", "collects", f"below {safe_point}, after {result} locks")
        self._cluster.pd.call("gc", FinishGc(safe_point), lambda _: self._again(), CALL_TIMEOUT_MS)

    def _again(self) -> None:
        self._world.after(LOOK_MS * MS, self._look)
