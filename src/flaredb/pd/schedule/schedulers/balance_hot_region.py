"""Evens out the stores' CPU time, in rounds: it plans, splits and moves, and waits for reports of the result.

The first round for a store takes only the steps that copy nothing and can be undone: splits, and transfers of
leaders. So it need not wait whether the load lasts. Later rounds may copy, and take place only if a store is still
saturated in a window that lies wholly after the first. So a burst of up to about two windows copies nothing.
Windows leave out the pauses of a load that comes in pulses (store/placement/pulses.py).
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import NamedTuple

from flaredb.model.cpu_load import WINDOW_MS
from flaredb.model.ids import RegionId, StoreId
from flaredb.pd.schedule.load.changes import Changes
from flaredb.pd.schedule.load.plan import Copies, LoadPlan
from flaredb.pd.schedule.load.usages import Usages
from flaredb.pd.schedule.schedulers.base import Outcome
from flaredb.pd.schedule.view import EXAMINED_MAX, View

ALL_HEARD_MS = 11_000
"""Within this time every store sends a heartbeat. A store must be uneven for so long, unless it is clearly so."""

CLEARLY_UNEVEN = 1.4
"""A saturated store with so many times the average load is relieved at once. Reports of different ages cannot make
such a difference, because stores report a large change of their load early."""

RETRY_MS = WINDOW_MS // 2
"""After a round in vain, such a store gets the next one no sooner. By then half of its window is new."""

ROUND_MS_MAX = 60_000
"""The next round waits no longer for a large copy, or for reports. It leaves the stores concerned alone."""

POLL_MS = 200


class _Uneven(NamedTuple):
    """The stores that are busy, and have more than the average load."""

    all: set[StoreId]
    saturated: set[StoreId]
    clear: set[StoreId]
    """The saturated ones that are CLEARLY_UNEVEN, and say which regions fill them."""

    def among(self, other: _Uneven) -> _Uneven:
        return _Uneven(self.all & other.all, self.saturated & other.saturated, self.clear & other.clear)


_NONE = _Uneven(set(), set(), set())


class BalanceHotRegion:
    """A busy store gives leaders away. Replicas are copied and regions split only for a saturated one."""

    name = "balance-hot-region-scheduler"

    def __init__(self) -> None:
        self._rounds: Iterator[Outcome] | None = None
        self._ran_ms = 0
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
        stuck = _NONE
        while True:
            found = yield from _await_need(view, stuck)
            may_copy = False
            while found.all and (plan := (yield from self._plan(view, found, may_copy=may_copy))):
                changes = Changes(view, plan, may_copy=may_copy)
                yield from self._carry_out(view, changes)
                # After copies, throughput has changed, and with it the load of every store.
                changed = view.living() if changes.copies else found.saturated.union(*changes.begun.values())
                yield from _await_reports(view, changed)
                found, may_copy = _uneven_stores(view) if found.saturated else _NONE, True
            stuck = found

    def _plan(self, view: View, found: _Uneven, *, may_copy: bool) -> Generator[Outcome, None, LoadPlan | None]:
        """The plan with the fewest copies that ends a store's saturation, or else the one that helps most."""
        saturated = found.saturated
        by_leaders = yield from _search(view, LoadPlan(view, self._unsettled(view), Copies.NONE))
        if saturated and not by_leaders.ends_saturation(saturated):
            plan = yield from _search(view, LoadPlan(view, self._unsettled(view), Copies.HOT))
            if plan.spared and not plan.ends_saturation(saturated):
                plan = yield from _search(view, LoadPlan(view, self._unsettled(view)))
            if plan.relieves(saturated):
                if not may_copy:
                    plan.leave_out_vain_splits()
                if may_copy and not plan.copies_blindly():
                    plan.share_leaders()
                else:
                    plan.leave_out_copies()
                return plan
        return by_leaders if by_leaders.relieves(found.all) else None

    def _carry_out(self, view: View, changes: Changes) -> Iterator[Outcome]:
        view.spreading_until_ms = view.now_ms + 2 * ROUND_MS_MAX
        while changes.waiting or (
            self._moving.keys() & changes.begun and view.now_ms - changes.began_ms < ROUND_MS_MAX
        ):
            changes.drop_overdue()
            if operator := changes.next_operator():
                self._moving[operator.region_id] = changes.begun[operator.region_id]
                yield Outcome([operator], again_ms=5)
            else:
                yield Outcome([], "regions are being split or moved by load", again_ms=POLL_MS)

    def _unsettled(self, view: View) -> set[StoreId]:
        """The stores whose last reports count work that has been moved since."""
        return {at for at, at_ms in self._changed_ms.items() if not _has_reported_since(view, at, at_ms)}


def _has_reported_since(view: View, store_id: StoreId, since_ms: int) -> bool:
    """True if the window of the store's last report lies wholly after that time."""
    store = view.store(store_id)
    if store is None or store.stats is None or store.heard_at_ms is None:
        return False
    return store.heard_at_ms - WINDOW_MS - (store.stats.cpu.paused_ms if store.stats.cpu else 0) >= since_ms


def _search(view: View, plan: LoadPlan) -> Generator[Outcome, None, LoadPlan]:
    until = view.examined + EXAMINED_MAX
    for _ in plan.search():
        if view.examined >= until:
            yield Outcome(is_unfinished=True)
            until = view.examined + EXAMINED_MAX
    if view.examined > until - EXAMINED_MAX:
        yield Outcome(is_unfinished=True)
    return plan


def _await_need(view: View, stuck: _Uneven) -> Generator[Outcome, None, _Uneven]:
    """Wait for stores that need a round. The ``stuck`` ones have just had one in vain, so it takes a newer report."""
    tried_ms = view.now_ms if stuck.all else -RETRY_MS
    summary = f"no split or move would relieve store {min(stuck.all)}" if stuck.all else ""
    while not (found := _uneven_stores(view)).all:
        summary = ""
        yield Outcome([], "no busy store has clearly more load than the others")
    lasting, until_ms = found, view.now_ms + ALL_HEARD_MS
    while lasting.all and view.now_ms < until_ms:
        is_news = any((view.stores.get(at).heard_at_ms or 0) > tried_ms for at in found.clear)
        if is_news and view.now_ms >= tried_ms + RETRY_MS:
            return found
        again_ms = min(until_ms - view.now_ms, RETRY_MS)
        yield Outcome([], summary or "it waits whether the load lasts", again_ms=again_ms)
        found = _uneven_stores(view)
        lasting = lasting.among(found)
    return found if found.clear else lasting


def _await_reports(view: View, stores: set[StoreId]) -> Iterator[Outcome]:
    """Wait until those of the stores that are alive have reported a window that begins now."""
    since_ms = view.now_ms
    while view.now_ms < since_ms + ROUND_MS_MAX and any(
        view.is_live(at) and not _has_reported_since(view, at, since_ms) for at in stores
    ):
        again_ms = max(since_ms + WINDOW_MS - view.now_ms, POLL_MS)
        yield Outcome([], "it waits for the stores to report their new load", again_ms=again_ms)


def _uneven_stores(view: View) -> _Uneven:
    usages = Usages(view)
    uneven = set(filter(usages.is_uneven, usages.cpus))
    saturated = {at for at in uneven if usages.cpus[at].is_saturated}
    clear = {at for at in saturated if usages.cpus[at].regions and usages.of(at) >= CLEARLY_UNEVEN * usages.even}
    return _Uneven(uneven, saturated, clear)
