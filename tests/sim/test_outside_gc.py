"""A committed range delete stays whole, whatever an outside collector misses while regions change under it."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn import single_calls
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.gc import GcSafePoints
from flaredb.pd.cluster.messages import UpdateGcSafePoint
from flaredb.rpc.kv import KvLinks
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.sim.options import SimOptions
from flaredb.sim.workloads.official_clients import ask, resolve_old_locks
from flaredb.sim.world import MS, SECOND, World
from flaredb.txn.commands import Commit, LockRange, Mutation, Op, Prewrite, RangeMode, ResolveLock
from flaredb.txn.rows import encode_key
from tests.marks import nightly_after

KEYS = [b"t/%02d" % number for number in range(40)]
PRIMARY = b"z"
CALL_MS = 60_000


class Abandoned:
    """A cluster with a range delete of which only the primary is committed. That key has been overwritten since."""

    def __init__(self, seed: int) -> None:
        pd = PdConfig(initial_stores=3, split_keys=(encode_key(b"u"),))
        options = SimOptions(seed, regions=2, regions_max=40, pd=pd)
        self.world = World(seed, options.events_max, None)
        self.rng = self.world.rng("test")
        self.cluster = SimCluster(self.world, options)
        self.cluster.start()
        self.wait(self.cluster.is_formed)
        self.core = TxnCore(Core(ClientOptions(timeout_ms=CALL_MS), lambda: self.world.now_us // MS, self.rng))
        self.driver = TxnDriver(self.cluster, "c", self.core)
        self.safe_point = self.run(self._abandon())

    def _abandon(self) -> Plan[int]:
        core, due_ms = self.core, self.core.now_ms() + CALL_MS
        yield from single_calls.once(core, lambda txn: txn.put_many(dict.fromkeys(KEYS, b"old")), None)
        ts = yield from core.timestamp(due_ms)
        yield from ask(core, PRIMARY, Prewrite([Mutation(Op.PUT, PRIMARY, b"1")], PRIMARY, ts, 100), due_ms)
        first = Mutation(Op.PESSIMISTIC_LOCK, b"t/")
        yield from ask(
            core, b"t/", LockRange([first], PRIMARY, ts, 100, ts, end_key=b"t0", mode=RangeMode.DELETE), due_ms
        )
        yield from ask(core, PRIMARY, Commit([PRIMARY], ts, (yield from core.timestamp(due_ms))), due_ms)
        yield from single_calls.put(core, PRIMARY, b"2", None)
        return (yield from core.timestamp(due_ms))

    def wait(self, condition: Callable[[], bool]) -> None:
        self.world.run_until(self.world.now_us + 120 * SECOND, condition)
        assert condition()

    def run(self, plan: Plan[Any]) -> Any:
        results: list[Any] = []
        self.driver.start(plan, results.append)
        self.wait(lambda: bool(results))
        assert not isinstance(results[0], Exception), results[0]
        return results[0]

    def change_regions_before_requests(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """For PD's worker too. The range splits before it is resolved; other requests meet merges, moves or crashes."""
        cluster, send, cuts = self.cluster, KvLinks.send, KEYS[3::3]

        def crash() -> None:
            if all(node.is_up for node in cluster.stores):
                self.rng.choice(cluster.stores).die("all", "killed")

        def send_late(links: KvLinks, store_id: int, call: Any, is_limited: bool = False) -> None:
            if cuts and isinstance(call.step.command, ResolveLock):
                cluster.admin.split_at([encode_key(cuts.pop(0))])
            elif cuts:
                self.world.after(
                    0, self.rng.choice((cluster.mover.merge, cluster.mover.merge, cluster.mover.act, crash))
                )
            asyncio.get_running_loop().call_later(0.2, send, links, store_id, call, is_limited)

        monkeypatch.setattr(KvLinks, "send", send_late)

    def rows_after_collecting(self, limit: int, by_keys: bool) -> int:
        cluster, core = self.cluster, self.core
        self.driver.follows_rule = False
        self.run(resolve_old_locks(core, self.safe_point, limit, by_keys, core.now_ms() + CALL_MS))
        cluster.pd.call("c", UpdateGcSafePoint(self.safe_point), lambda _: None, CALL_MS)
        self.wait(lambda: not any(self._has_history(node) for node in cluster.stores))
        return len(self.run(single_calls.once(core, lambda txn: txn.get_dict(KEYS), None)))

    def _has_history(self, node: Any) -> bool:
        return not node.is_up or any(node.disk.engine.scan("txn-history", encode_key(PRIMARY), None))


@pytest.mark.thorough
@pytest.mark.parametrize("by_keys", [False, True])
@pytest.mark.parametrize("limit", [1, 1_024])
@pytest.mark.parametrize("seed", nightly_after(1, range(3)))
def test_no_deleted_row_returns(seed: int, limit: int, by_keys: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    case = Abandoned(seed)
    case.change_regions_before_requests(monkeypatch)
    assert case.rows_after_collecting(limit, by_keys) == 0


@pytest.mark.thorough
def test_rows_return_if_pd_trusts_the_collector(monkeypatch: pytest.MonkeyPatch) -> None:
    update = GcSafePoints.update
    monkeypatch.setattr(GcSafePoints, "update", lambda gc, *arguments: gc.finish(update(gc, *arguments)))

    def is_torn(seed: int) -> bool:
        with monkeypatch.context() as patches:
            case = Abandoned(seed)
            case.change_regions_before_requests(patches)
            return 0 < case.rows_after_collecting(1_024, False) < len(KEYS)

    assert any(map(is_torn, range(3)))
