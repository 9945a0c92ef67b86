"""A client that relies on old versions: in turns it leaves a snapshot idle, and collects garbage itself."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import AskStore
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.model.outcomes import NotSent, Rejected
from flaredb.pd.cluster.gc import GC_WORKER
from flaredb.pd.cluster.messages import (
    AdvancedSafePoint,
    AdvanceTxnSafePoint,
    Call,
    DeleteGcBarrier,
    GcState,
    GetGcState,
    PdError,
    UpdateGcSafePoint,
)
from flaredb.sim.machines.client import Finish, Relay
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.sim.workloads.official_clients import resolve_old_locks
from flaredb.sim.world import MS, Violation

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

LIFE_MS_MIN = 4_000
"""With a shorter life of versions, a round may come before the snapshot's barrier."""

QUICK_MS = 300
CALL_TIMEOUT_MS = 2_000


class OldReader(TxnDriver):
    """Checks that the txn safe point stays where the client needs it, as long as PD answers it quickly."""

    sets_barriers = True

    def __init__(self, cluster: SimCluster, name: str = "old", options: ClientOptions | None = None) -> None:
        world = cluster.world
        self._reader_rng = world.rng(f"{name} reader")
        self.txn_core = TxnCore(Core(options or ClientOptions(), lambda: world.now_us // MS, self._reader_rng))
        super().__init__(cluster, name, self.txn_core)
        self._life_ms = cluster.options.pd.schedule.gc_life_time_ms
        self._was_hindered = False

    def run_round(self) -> None:
        """Run one round. Garbage is collected as usual before and after it."""
        if not self._cluster.options.faults.pd_copy_ms:  # an old copy of PD has forgotten this client
            is_idle = self._life_ms >= LIFE_MS_MIN and self._reader_rng.random() < 0.7
            self._cluster.world.after(
                self._reader_rng.randrange(6_000) * MS, self._idle if is_idle else self._take_over
            )

    def _idle(self) -> None:
        snapshot = TxnOperations(self.txn_core, False, None)

        def close() -> None:
            self.start(snapshot.roll_back(), lambda _: None)

        self.start(snapshot.open_snapshot(), lambda _: self._rely(snapshot.txn.start_ts, "an open snapshot", close))

    def _take_over(self) -> None:
        def begin(ts: Any) -> None:
            self._ask(UpdateGcSafePoint(1), lambda _: self._ask(GetGcState(), lambda state: rely(state, ts)))

        def rely(state: Any, ts: Any) -> None:
            who, target = "a client that collects garbage itself", ts if isinstance(ts, int) else 1
            self._rely(getattr(state, "txn_safe_point", 0), who, lambda: self._collect(target))

        self.start(self.txn_core.timestamp(self.core.now_ms() + CALL_TIMEOUT_MS), begin)

    def _collect(self, target: int) -> None:
        """Collect in client-go's order, but raise the GC safe point even if some locks could not be resolved."""

        def resolve(advanced: Any) -> None:
            ts = advanced.new if isinstance(advanced, AdvancedSafePoint) else 1
            limit, by_keys = self._reader_rng.choice((1, 3, 1_024)), self._reader_rng.random() < 0.5
            plan = resolve_old_locks(self.txn_core, ts, limit, by_keys, self.core.now_ms() + CALL_TIMEOUT_MS)
            self.start(plan, lambda _: self._ask(UpdateGcSafePoint(ts), lambda _: self._hand_back()))

        self.follows_rule = False
        self._ask(AdvanceTxnSafePoint(target), resolve)

    def _hand_back(self) -> None:
        def again(answer: Any) -> None:
            if isinstance(answer, str):
                self._hand_back()
            elif self._was_hindered:  # a request that begins the round may still arrive
                self._cluster.world.after(5_000 * MS, self._hand_back)

        self._ask(DeleteGcBarrier(GC_WORKER), again)

    def _rely(self, ts: int, who: str, then: Callable[[], None]) -> None:
        def check(state: Any) -> None:
            if isinstance(state, GcState) and state.txn_safe_point > ts and not self._was_hindered:
                raise Violation(f"the txn safe point {state.txn_safe_point} has passed {who}, at {ts}")
            then()

        self._cluster.world.after((2 * self._life_ms + 1_000) * MS, lambda: self._ask(GetGcState(), check))

    def perform(self, step: Any, run: Any) -> None:
        """See PlanDriver."""
        super().perform(step, run if isinstance(step, AskStore) else Relay(run, self._timed(run.answered)))

    def _ask(self, call: Call, answered: Finish) -> None:
        self._cluster.pd.call(self.process.name, call, self._timed(answered), CALL_TIMEOUT_MS)

    def _timed(self, answered: Finish) -> Finish:
        began_ms = self.core.now_ms()

        def finish(answer: Any) -> None:
            has_failed = isinstance(answer, str | PdError | NotSent | Rejected)
            self._was_hindered |= has_failed or self.core.now_ms() - began_ms > QUICK_MS
            answered(answer)

        return finish
