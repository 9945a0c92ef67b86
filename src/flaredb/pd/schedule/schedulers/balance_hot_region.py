"""Evens out the stores' CPU time, in rounds: it plans, splits and moves, and waits for reports of the result."""

from __future__ import annotations

from collections.abc import Generator, Iterator

from flaredb.model.cpu_load import WINDOW_MS
from flaredb.model.ids import RegionId, StoreId
from flaredb.pd.schedule.load.changes import Changes
from flaredb.pd.schedule.load.plan import Copies, LoadPlan
from flaredb.pd.schedule.load.restarts import standing_in
from flaredb.pd.schedule.load.usages import Usages
from flaredb.pd.schedule.schedulers.base import Outcome
from flaredb.pd.schedule.view import EXAMINED_MAX, View

ALL_HEARD_MS = 11_000
"""Within this time every store sends a heartbeat. A store must be uneven for so long, so a burst changes nothing."""

ROUND_MS_MAX = 60_000
"""The next round waits no longer for a large copy. It leaves the stores of that copy alone."""

POLL_MS = 500


class BalanceHotRegion:
    """A busy store gives leaders away. Replicas are copied and regions split only for a saturated one."""

    name = "balance-hot-region-scheduler"

    def __init__(self) -> None:
        self._rounds: Iterator[Outcome] | None = None
        self._ran_ms = 0
        self._has_cut_out = False
        self._moving: dict[RegionId, set[StoreId]] = {}
        self._changed_ms: dict[StoreId, int] = {}
        """When a move of this scheduler was last seen to concern each store."""

    def schedule(self, view: View) -> Outcome:
        """Go on with the round. After a pause of scheduling, its plan is out of date."""
        if self._rounds is None or view.now_ms - self._ran_ms > 2 * ALL_HEARD_MS:
            self._rounds = self._run(view)
        self._ran_ms = view.now_ms
        for region_id, stores in list(self._moving.items()):
            self._changed_ms |= dict.fromkeys(stores, view.now_ms)
            if not view.is_busy(region_id):
                del self._moving[region_id]
        return next(self._rounds)

    def _run(self, view: View) -> Iterator[Outcome]:
        summary = ""
        while True:
            uneven, saturated = _uneven_stores(view)
            until_ms = view.now_ms + ALL_HEARD_MS
            if not uneven:
                summary = ""
                yield Outcome([], "no busy store has clearly more load than the others")
            while uneven and view.now_ms < until_ms:
                yield Outcome([], summary or "it waits whether the load lasts", again_ms=until_ms - view.now_ms)
                still = _uneven_stores(view)
                uneven, saturated = uneven & still[0], saturated & still[1]
            while uneven and (plan := (yield from self._plan(view, uneven, saturated))):
                yield from self._carry_out(view, Changes(view, plan))
                uneven, saturated = _uneven_stores(view) if saturated else (set(), set())
            summary = f"no split or move would relieve store {min(uneven)}" if uneven else ""

    def _plan(
        self, view: View, uneven: set[StoreId], saturated: set[StoreId]
    ) -> Generator[Outcome, None, LoadPlan | None]:
        """The plan with the fewest copies that ends a store's saturation, or else the one that helps most."""
        has_cut_out, self._has_cut_out = self._has_cut_out, False
        saturated = saturated - standing_in(view, ALL_HEARD_MS)
        by_leaders = yield from _search(view, LoadPlan(view, self._unsettled(view), Copies.NONE))
        if saturated and not by_leaders.ends_saturation(saturated):
            plan = yield from _search(view, LoadPlan(view, self._unsettled(view), Copies.HOT))
            if plan.spared and not plan.ends_saturation(saturated):
                plan = yield from _search(view, LoadPlan(view, self._unsettled(view)))
            if plan.relieves(saturated):
                self._has_cut_out = not has_cut_out and plan.cut_out_first()
                plan.share_leaders(has_cut_out=self._has_cut_out)
                return plan
        return by_leaders if by_leaders.relieves(uneven) else None

    def _carry_out(self, view: View, changes: Changes) -> Iterator[Outcome]:
        view.spreading_until_ms = view.now_ms + 2 * ROUND_MS_MAX
        while changes.waiting or (
            self._moving.keys() & changes.begun and view.now_ms - changes.began_ms < ROUND_MS_MAX
        ):
            if operator := changes.next_operator():
                self._moving[operator.region_id] = changes.begun[operator.region_id]
                yield Outcome([operator], again_ms=5)
            else:
                yield Outcome([], "regions are being split or moved by load", again_ms=POLL_MS)
        # Throughput has changed, and with it the load of every store.
        since_ms = view.now_ms + WINDOW_MS
        while view.now_ms < since_ms + ALL_HEARD_MS and any(
            (store.heard_at_ms or 0) < since_ms and view.is_live(store.meta.id) for store in view.stores
        ):
            yield Outcome([], "it waits for the stores to report their new load", again_ms=POLL_MS)

    def _unsettled(self, view: View) -> set[StoreId]:
        """The stores whose last reports count work that has been moved since."""
        heard = {store.meta.id: store.heard_at_ms or 0 for store in view.stores}
        return {at for at, at_ms in self._changed_ms.items() if heard.get(at, 0) < at_ms + WINDOW_MS}


def _search(view: View, plan: LoadPlan) -> Generator[Outcome, None, LoadPlan]:
    until = view.examined + EXAMINED_MAX
    for _ in plan.search():
        if view.examined >= until:
            yield Outcome(is_unfinished=True)
            until = view.examined + EXAMINED_MAX
    if view.examined > until - EXAMINED_MAX:
        yield Outcome(is_unfinished=True)
    return plan


def _uneven_stores(view: View) -> tuple[set[StoreId], set[StoreId]]:
    """All of them, and those that are saturated."""
    usages = Usages(view)
    uneven = set(filter(usages.is_uneven, usages.cpus))
    return uneven, {at for at in uneven if usages.cpus[at].is_saturated}
