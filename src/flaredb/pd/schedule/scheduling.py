"""Connects the parts of scheduling, passes changes of the cluster on to them, and runs those that are due.

The work of one step is bounded, because timestamps wait for it. Each part handles one batch of regions, or creates a
few operators. Once a step has examined EXAMINED_MAX stores, the other parts stay due, and come first in the next one.
"""

from collections.abc import Callable, Iterable
from random import Random

from flaredb.model.cluster import StoreState, StoreStats
from flaredb.model.ids import RegionId, StoreId
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.live_settings import LiveSettings
from flaredb.pd.cluster.messages import Answer, Note
from flaredb.pd.cluster.operator_history import OperatorHistory
from flaredb.pd.cluster.region_tree import RegionTree
from flaredb.pd.cluster.schedule_messages import SendOrder
from flaredb.pd.cluster.state import PdState
from flaredb.pd.cluster.stores import Stores
from flaredb.pd.schedule.checkers.learner import why_replan
from flaredb.pd.schedule.controller import OperatorController
from flaredb.pd.schedule.filters import is_slow
from flaredb.pd.schedule.leader_placer import LeaderPlacer
from flaredb.pd.schedule.load.spanning import review_slowed
from flaredb.pd.schedule.operator import Kind, Operator
from flaredb.pd.schedule.outcomes import Outcomes
from flaredb.pd.schedule.partitions import Partitions
from flaredb.pd.schedule.patrol import Patrol
from flaredb.pd.schedule.scatter import Scatterer
from flaredb.pd.schedule.schedulers.registry import Schedulers
from flaredb.pd.schedule.space import review_disks
from flaredb.pd.schedule.splitter import Splitter
from flaredb.pd.schedule.startup_wait import StartupWait
from flaredb.pd.schedule.steps import AddLearner, PromoteLearner, TransferLeader
from flaredb.pd.schedule.store_keeper import StoreKeeper
from flaredb.pd.schedule.store_limits import StoreLimits
from flaredb.pd.schedule.view import EXAMINED_MAX, View
from flaredb.pd.schedule.why import Explainer

STARTUP_WAIT_INTERVAL_MS = 500
LOAD_REVIEW_MS = 2_000


class Scheduling:
    """The parts of scheduling, and the order in which they run."""

    def __init__(
        self,
        state: PdState,
        stores: Stores,
        regions: RegionTree,
        settings: LiveSettings,
        config: PdConfig,
        rng: Random,
        take_id: Callable[[], int],
    ) -> None:
        limits = StoreLimits(settings)
        self.controller = OperatorController(
            regions,
            stores,
            settings.moves,
            OperatorHistory(state),
            limits,
            lambda store_id: self.view.is_live(store_id),
        )
        self.view = View(
            stores, regions, settings, self.controller, limits, rng, take_id, self._evicted, Partitions(regions)
        )
        self.schedulers = Schedulers(self.view)
        self.patrol = Patrol(self.view)
        self.leader_placer = LeaderPlacer(self.view)
        self.keeper = StoreKeeper(self.view)
        self.startup_wait = StartupWait(self.view, config.startup_wait_ms, config.startup_wait_ratio)
        self.outcomes = Outcomes(state, self.view, self._is_queued)
        self.scatterer = Scatterer(self.view, self.outcomes.on_scattered)
        self.splitter = Splitter(self.view, self._scatter_new)
        self.why = Explainer(self.view, self.startup_wait, self.keeper, self.schedulers, self.leader_placer)
        self._wall_ms = self._load_review_ms = 0
        self._slow: set[StoreId] = set()
        self._saturated: set[StoreId] = set()
        self._parts = (
            self._tend_stores,
            self._run_requests,
            self._run_patrol,
            self._place_leaders,
            self._run_schedulers,
        )
        self._first_part = 0

    def _evicted(self) -> frozenset[StoreId]:
        return self.schedulers.evicted

    def _is_queued(self, region_id: RegionId) -> bool:
        return self.scatterer.is_waiting(region_id)

    def _scatter_new(self, region_id: RegionId, group: str) -> bool:
        return self.scatterer.submit(region_id, group)

    @property
    def next_due_ms(self) -> int | None:
        """Latest time at which ``run`` must be called; None while there are no regions."""
        view = self.view
        if not len(view.regions):
            return None
        due = [self.keeper.next_due_ms, self.controller.next_due_ms, self.scatterer.next_due_ms]
        due += [self.splitter.next_due_ms, view.now_ms if self.controller.ended_regions else None]
        if not self.startup_wait.is_over():
            due.append(view.now_ms + STARTUP_WAIT_INTERVAL_MS)
        elif view.config.halt_scheduling:
            due.append(self.patrol.next_due_ms)
        else:
            due += [self.patrol.next_due_ms, self.leader_placer.next_due_ms, self.schedulers.next_due_ms]
        return min(moment for moment in due if moment is not None)

    def start_step(self, now_ms: int, wall_ms: int) -> None:
        """Set the time for everything that happens in this step."""
        self.view.start_step(now_ms)
        self.view.loads.advance(now_ms, has_regions=len(self.view.regions) > 0)
        self._wall_ms = wall_ms
        self.controller.start_step(now_ms, wall_ms)

    def on_region(self, region_id: RegionId, removed: Iterable[RegionId] = (), led_by: StoreId | None = None) -> None:
        """Handle a region that was reported or changed. ``removed`` are the regions that it replaced, and
        ``led_by`` is the store that has reported it before."""
        record = self.view.regions.by_id(region_id)
        if led_by is not None and record is not None and record.leader and record.leader.store_id != led_by:
            self._on_new_leader(region_id, led_by, record.leader.store_id)
        for gone in removed:
            self.controller.on_report(gone)
            self.outcomes.on_region(gone)
            self.view.loads.forget(gone)
            self.view.splits.forget(gone)
        self.controller.on_report(region_id)
        self.outcomes.on_region(region_id)
        if record is not None:
            self.patrol.suspect(record, has_merged=bool(removed))
            self.splitter.on_region(record)
            if self.view.config.max_merge_region_size:
                self.view.splits.report(record, self.view.now_ms, has_merged=bool(removed))

    def _on_new_leader(self, region_id: RegionId, old: StoreId, new: StoreId) -> None:
        operator = self.controller.running(region_id)
        if operator is not None and isinstance(operator.step, TransferLeader):
            self.view.losses.note_given(new, region_id)
        else:
            self.view.losses.note_lost(old, region_id, self.view.now_ms)
            self.view.absences.suspect(old)

    def on_store(self, stats: StoreStats) -> None:
        """Handle a store's heartbeat."""
        view = self.view
        if stats.cpu is not None:
            view.loads.report(stats.cpu)
        if stats.cpu is None or not stats.cpu.is_saturated or not stats.cpu.regions:
            self._saturated.discard(stats.store_id)
        elif stats.store_id not in self._saturated:
            self._saturated.add(stats.store_id)
            self.schedulers.wake()
        view.absences.note_heartbeat(stats, view.now_ms)
        view.disks.report(stats.store_id, stats.used_size_bytes)
        if stats.health.has_slow_links:
            view.losses.note_slow_links(stats.store_id)
        if (elapsed_ms := view.now_ms - self._load_review_ms) >= LOAD_REVIEW_MS:
            self._load_review_ms = view.now_ms
            self._review_loads(elapsed_ms)

    def _review_loads(self, elapsed_ms: int) -> None:
        view = self.view
        for store in view.stores:
            at, silence_ms = store.meta.id, view.stores.silence_ms(store, view.now_ms)
            if not store.is_up or view.is_down(at):
                view.absences.forget(at)
            elif not view.stores.may_be_alive(store, view.now_ms):
                view.absences.note_away(at, view.now_ms - silence_ms, view.now_ms)
        if view.loads.forget_old() | review_slowed(view, elapsed_ms):
            self.patrol.wake()

    def on_settings(self) -> None:
        """Handle a change of settings, stores or schedulers: run everything soon."""
        self.view.start_step(self.view.now_ms)
        self.patrol.wake()
        self.schedulers.wake()
        self.keeper.next_due_ms = self.view.now_ms
        if not self.view.config.max_merge_region_size:
            self.view.splits.clear()

    def run(self) -> None:
        """Run the parts that are due."""
        view = self.view
        if not len(view.regions):
            return
        self.controller.tick()
        until, first, self._first_part = view.examined + EXAMINED_MAX, self._first_part, 0
        for number in range(first, first + len(self._parts)):
            if view.examined >= until:
                self._first_part = number % len(self._parts)
                return
            self._parts[number % len(self._parts)]()

    def _may_schedule(self) -> bool:
        return self.startup_wait.is_over() and not self.view.config.halt_scheduling

    def _tend_stores(self) -> None:
        view = self.view
        if self.keeper.next_due_ms <= view.now_ms:
            self.leader_placer.check_stores()
            if self.startup_wait.is_over() and review_disks(view):
                self.patrol.wake()
            has_changed = self.keeper.run(knows_regions=self.startup_wait.is_over())
            live = [store for store in view.stores if view.is_live(store.meta.id)]
            has_changed |= view.partitions.review(live, view.now_ms, view.config.max_store_down_time_ms)
            were_slow, self._slow = self._slow, {store.meta.id for store in view.stores if is_slow(view, store)}
            if has_changed or self._slow - were_slow:
                self._cancel_outdated()
            if has_changed:
                self.patrol.wake()
                self.schedulers.wake()
            view.examined += len(view.stores.up_ids())
        self._after_ends()

    def _run_requests(self) -> None:
        self.scatterer.run()
        self.splitter.run()

    def _run_patrol(self) -> None:
        if self.patrol.next_due_ms <= self.view.now_ms and self.startup_wait.is_over():
            self.patrol.run()

    def _place_leaders(self) -> None:
        if self._may_schedule():
            self.leader_placer.run()

    def _run_schedulers(self) -> None:
        due_ms = self.schedulers.next_due_ms
        if due_ms is not None and due_ms <= self.view.now_ms and self._may_schedule():
            self.schedulers.run(self._wall_ms)

    def take_effects(self) -> list[Answer | Note | SendOrder]:
        """Remove and return the effects since the last call, in order."""
        effects: list[Answer | Note | SendOrder] = [*self.keeper.notes, *self.controller.notes]
        effects += self.splitter.answers
        effects += self.controller.sends
        self.keeper.notes, self.controller.notes = [], []
        self.splitter.answers, self.controller.sends = [], []
        return effects

    def _after_ends(self) -> None:
        ended, self.controller.ended_regions = self.controller.ended_regions, []
        for region_id in ended:
            self.outcomes.on_region(region_id)
            record = self.view.regions.by_id(region_id)
            if record is not None:
                self.patrol.suspect(record)
        if ended:
            self.leader_placer.wake()
            self.schedulers.wake()

    def _cancel_outdated(self) -> None:
        """Cancel operators that move replicas to stores that are lost or leave, or leaders to silent or slow ones."""
        view, stores = self.view, self.view.stores
        down = {store.meta.id for store in stores if stores.is_down(store, view.now_ms)}
        lost = down | {store.meta.id for store in stores if store.meta.state != StoreState.UP}

        def state(store_id: StoreId) -> str:
            return f"store {store_id} is {stores.state_name(stores.get(store_id), view.now_ms)}"

        def reason_of(operator: Operator) -> str:
            for step in operator.steps[operator.current :]:
                if isinstance(step, AddLearner | PromoteLearner) and step.at.store_id in lost:
                    return state(step.at.store_id)
                if isinstance(step, AddLearner) and step.at.store_id in view.partitions.given_up:
                    if Kind.ADMIN not in operator.kind:
                        return f"store {step.at.store_id} is cut off from other stores"
            if isinstance(step := operator.step, TransferLeader):
                if not view.is_live(step.at.store_id):
                    return state(step.at.store_id)
                if step.at.store_id in self._slow:
                    return f"the disk of store {step.at.store_id} is slow"
            return why_replan(view, operator, down, self._slow)

        self.controller.cancel_outdated(reason_of)
