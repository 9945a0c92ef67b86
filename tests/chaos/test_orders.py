"""The application of ``bench orders`` keeps its books while regions split and move, and servers are killed."""

import contextlib
import random
from functools import partial
from itertools import cycle
from typing import Any

import pytest
from bench.applications.orders_app import DISTRICTS, MIX, FlareShop, Scale, tenant_prefix
from bench.applications.orders_audit import Books, audit, read_books

import flaredb
from flaredb.local.probe import RegionView
from flaredb.model.keys import encode_memcomparable
from flaredb.status.pd_http import PdRefused
from flaredb.tuples import pack
from tests.chaos.history import Outcome
from tests.chaos.workload import CALL_S, Setting, Workload, await_progress, summary
from tests.integration.calls import Calls
from tests.integration.cluster import Cluster
from tests.integration.moves import QUICK_SCHEDULE, Orders
from tests.marks import nightly_after
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]

SCALE = Scale(warehouses=2, items=40, customers=3)
CLERKS = 4
TURNS = (*MIX, "new_order", "payment", "new_order")
"""The rare kinds are more frequent than in the benchmark, because each must succeed between two faults."""

AUDIT_EVERY_S = 0.5
SPLITS = (
    [("warehouse",), ("line", "row", 0, 5), ("orders", "row")],
    [("stock", "row", 0, 20), ("district", "row", 0, 3), ("pending", "row", 0, 7, 3)],
)
"""For each round: bounds between tables, between an index and its rows, and among rows that are read together."""


class OrderEntry(Workload):
    """Each clerk has its own client, so that their conflicts reach the stores. One of them is pessimistic."""

    KINDS = (*MIX, "audit")

    def __init__(self, setting: Setting, layout: str) -> None:
        clerks = [(f"clerk-{number}", partial(self._run_clerk, number)) for number in range(CLERKS)]
        super().__init__(setting, [*clerks, ("auditor", self._run_auditor)])
        self._layout = layout

    def _prepare(self) -> None:
        self._shop = FlareShop(self.db, self._layout, SCALE, timeout=HANG_S)
        self._shop.load()

    def _run_clerk(self, number: int, _name: str, chance: random.Random) -> None:
        kinds = cycle(chance.sample(TURNS, len(TURNS)))
        with flaredb.open(self.setting.address, timeout=CALL_S) as db:
            shop = FlareShop(db, self._layout, SCALE, pessimistic=number == CLERKS - 1)
            while self._goes_on():
                kind = next(kinds)
                self._attempt(kind, shop.transact, kind, number % SCALE.warehouses, chance.getrandbits(64))

    def _run_auditor(self, _name: str, _chance: random.Random) -> None:
        def audit_now() -> None:
            with self.db.snapshot() as now:
                self._audited(now)

        while not self._stop.wait(AUDIT_EVERY_S):
            self._attempt("audit", audit_now)

    def _audited(self, snapshot: Any) -> Books:
        books = read_books(self._shop.within(snapshot), SCALE)
        assert audit(books, SCALE) == []
        return books

    def _check_end(self, now: Any) -> None:
        """The books would also balance if a whole transaction were lost, or applied twice."""
        books = self._audited(now)
        for kind, name, loaded in ("new_order", "orders", DISTRICTS * SCALE.customers), ("payment", "history", 1):
            applied, done = len(books[name]) - loaded * SCALE.warehouses, self.outcomes[kind, Outcome.DONE]
            assert done <= applied <= done + self.outcomes[kind, Outcome.UNKNOWN], kind
        for table in self._shop.tables.values():
            assert not table.check(timeout=HANG_S).problems


def split(orders: Orders, key: bytes) -> None:
    """Return once a region begins at the key."""

    def is_split() -> bool:
        region = orders.calls.region_of(key)
        if region.meta.start_key == key:
            return True
        with contextlib.suppress(PdRefused):
            orders.add("split-region", region.id, policy="usekey", keys=[key.hex()])
        return False

    orders.cluster.wait_for(is_split)


def led_region(orders: Orders, key: bytes) -> RegionView:
    """The key's region, once PD knows its leader."""
    seen = []
    orders.cluster.wait_for(lambda: seen.append(orders.calls.region_of(key)) or bool(seen[-1].leader_store_id))
    return seen[-1]


def move_leader(orders: Orders, key: bytes) -> None:
    """Move the leading replica to the store that has none."""
    region, stores = led_region(orders, key), {store.id for store in orders.pd.stores()}
    (free,) = stores - {peer.store_id for peer in region.meta.peers}
    orders.add_when_free("transfer-peer", region.id, from_store_id=region.leader_store_id, to_store_id=free)
    orders.wait_placed(region.id, set(map(orders.cluster.number_of, stores - {region.leader_store_id})))


@pytest.mark.parametrize("rounds", nightly_after(1, [1, len(SPLITS)]))
@pytest.mark.parametrize("layout", nightly_after(1, ["tenants", "tables"]))
def test_the_books_balance_through_splits_moves_and_kills(layout, rounds, tmp_path, capsys):
    prefix = tenant_prefix(0) if layout == "tenants" else b""
    with Cluster(tmp_path, stores=4, split_keys=()) as cluster, Calls(cluster.pd_address) as calls:
        orders = Orders(cluster, calls)
        orders.set(**QUICK_SCHEDULE, merge_schedule_limit=0)
        orders.pd.delete("/schedulers/balance-hot-region-scheduler")
        orders.settle_down()
        with OrderEntry(Setting(cluster.pd_address, seed=1, pace_s=0.02), layout) as workload:
            progress = partial(await_progress, [workload], HANG_S)
            for bounds in SPLITS[:rounds]:
                keys = [encode_memcomparable(prefix + pack(("table", *bound))) for bound in bounds]
                progress()
                for key in keys:
                    split(orders, key)
                move_leader(orders, keys[0])
                progress()
                victim = cluster.number_of(led_region(orders, keys[1]).leader_store_id)
                cluster.kill(victim)
                progress()
                cluster.restart(victim)
            cluster.kill_pd()
            cluster.restart_pd()
            progress()
            workload.finish()
    with capsys.disabled():
        print(f"\n  {layout}, done/unknown/refused: {summary(workload.outcomes)}")
