"""Explains in one or two sentences what scheduling does about a region or a store, and why."""

from collections.abc import Container

from flaredb.model.cluster import SpaceState, StoreState
from flaredb.model.ids import StoreId
from flaredb.model.region import has_majority
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.schedule_messages import OperatorStatus
from flaredb.pd.cluster.stores import StoreRecord, machine_of
from flaredb.pd.schedule.checkers import FINISHERS, check_region
from flaredb.pd.schedule.checkers.room import space_state
from flaredb.pd.schedule.filters import BALANCE_TARGET, LEADER_TARGET, REGION_TARGET, refusal
from flaredb.pd.schedule.leader_placer import LeaderPlacer
from flaredb.pd.schedule.operator import Kind, Operator
from flaredb.pd.schedule.schedulers.balance_hot_region import BalanceHotRegion
from flaredb.pd.schedule.schedulers.balance_leader import BalanceLeader
from flaredb.pd.schedule.schedulers.balance_region import BalanceRegion
from flaredb.pd.schedule.schedulers.registry import Schedulers
from flaredb.pd.schedule.startup_wait import StartupWait
from flaredb.pd.schedule.steps import AddLearner
from flaredb.pd.schedule.store_keeper import StoreKeeper
from flaredb.pd.schedule.view import View
from flaredb.pd.schedule.why_load import load_sentences, size_sentences, unshared_load

_SPACE = {
    SpaceState.MOVING: " Replicas are being moved to other stores.",
    SpaceState.BLOCKED: (
        " Its replicas cannot be moved: that needs a store that has room and spreads the replicas equally well."
    ),
}


class Explainer:
    """Answers the call ``Why``. It changes nothing: it only plans what would be done."""

    def __init__(
        self, view: View, startup_wait: StartupWait, keeper: StoreKeeper, schedulers: Schedulers, placer: LeaderPlacer
    ) -> None:
        self._placer = placer
        self._view = view
        self._startup_wait = startup_wait
        self._keeper = keeper
        self._schedulers = schedulers

    def region(self, record: RegionRecord, *, with_load: bool = True) -> str:
        """Explain the state of a region."""
        name = f"Region {record.region.id}"
        living = self._view.living()
        if not has_majority(record.region, living):
            return f"{name} has no majority and cannot serve: {self._silence(record, living)}."
        operator = self._view.controller.running(record.region.id)
        if operator is not None:
            return self._running(name, operator, record)
        finding = check_region(self._view.dry(), record)
        if finding is None:
            return f"{self._well(name, record)}{self._last(record)}{self._load(record) if with_load else ''}"
        if finding.operator is None:
            return f"Nothing happens to {name.lower()}: {finding.reason}.{self._last(record)}"
        if self._startup_wait.is_over() and check_region(self._view.dry(), record, FINISHERS) is not None:
            if not self._view.controller.refusal(finding.operator):
                return f"{name}: {finding.reason}. It is about to be repaired ({finding.operator.desc})."
        return f"{name}: {finding.reason}. {self._held_back(finding.operator)}"

    def store(self, store: StoreRecord) -> str:
        """Explain the state of a store."""
        view = self._view
        store_id = store.meta.id
        name = f"Store {store_id}"
        if store.meta.state == StoreState.TOMBSTONE:
            return f"{name} was removed from the cluster and its id is never reused."
        if store.meta.state == StoreState.OFFLINE:
            return self._leaving(name, store)
        if view.stores.is_down(store, view.now_ms):
            return self._down(name, store)
        if store.heard_at_ms is None:
            return f"{name} has sent no heartbeat since PD started."
        reason = refusal(REGION_TARGET, view, store)
        if reason:
            return f"{name} gets no further replicas: {reason}.{_SPACE.get(space_state(view, store), '')}"
        tally = view.tally(store_id)
        has = f"{name} is up, with {_count(tally.peer_count, 'replica')} and {_count(len(tally.leaders), 'leader')}"
        if not self._startup_wait.is_over():
            return f"{has}. {self._startup_wait.in_words()}"
        coming = sum(
            isinstance(step, AddLearner) and step.at.store_id == store_id
            for operator in view.controller
            for step in operator.steps[operator.current :]
        )
        reason = refusal(LEADER_TARGET if coming else BALANCE_TARGET, view, store)
        if not reason and view.locations().is_remote(store_id):
            reason = "it is outside the leader-zones"
        if reason:
            return f"{has}. It gets no further leaders: {reason}."
        if coming:
            return f"{has}; {coming} more {'is' if coming == 1 else 'are'} on the way to it."
        return f"{has}. {self._balance()}{unshared_load(view, store_id)}"

    # ------------------------------------------------------------ regions

    def _running(self, name: str, operator: Operator, record: RegionRecord) -> str:
        age_s = (self._view.now_ms - operator.step_since_ms) // 1000
        step = operator.step
        waits = ""
        if isinstance(step, AddLearner) and step.at.store_id not in self._view.living():
            waits = f" It waits for store {step.at.store_id}, which is silent."
        elif isinstance(step, AddLearner) and step.at.role_in(record) is not None:
            waits = " The new replica exists and is catching up."
        return (
            f"{name} is being changed by {operator.desc} ({operator.change}): step {operator.current + 1} of "
            f"{len(operator.steps)}, {step}, for {age_s} s.{waits}"
        )

    @staticmethod
    def _silence(record: RegionRecord, living: Container[StoreId]) -> str:
        silent = sorted(peer.store_id for peer in record.region.peers if peer.store_id not in living)
        if len(silent) == 1:
            return f"store {silent[0]} is silent; start it again with the data directory it had"
        stores = ", ".join(map(str, silent))
        return f"stores {stores} are silent; start them again with the data directories they had"

    def _well(self, name: str, record: RegionRecord) -> str:
        stores = ", ".join(str(store_id) for store_id in sorted(peer.store_id for peer in record.region.peers))
        lead = f"store {record.leader.store_id} leads" if record.leader else "its leader is not known"
        text = f"{name} is healthy: replicas on stores {stores}, {lead}."
        told = {down.peer.store_id for down in record.down_peers}
        untold = [peer.store_id for peer in record.region.peers if self._view.is_down(peer.store_id)]
        if record.leader and untold and not told.issuperset(untold):
            return (
                f"{name} waits: store {untold[0]} is down, and its replica there is replaced as soon as the region's "
                f"leader on store {record.leader.store_id} reports it as down, which takes max-peer-down-duration."
            )
        reached = self._view.living() - self._view.partitions.cut_off.keys()
        unheard = {peer.store_id for peer in record.region.peers} - reached
        weak = sorted({peer.store_id for peer in record.pending_peers} | told | unheard)
        if not weak:
            misplaced = self._placer.why(record)
            return f"{name} has replicas on stores {stores}, {lead}. {misplaced}" if misplaced else text
        silent = [store_id for store_id in weak if not self._view.is_reachable(store_id)]
        which = ", ".join(str(store_id) for store_id in weak)
        patience_s = self._view.config.max_store_down_time_ms // 1000
        if silent:
            return (
                f"{name} waits: its replica on store {which} does not respond; it is replaced once the store has been "
                f"silent for {patience_s} s, if enough stores and machines are left. {self._placer.why(record)}"
            ).rstrip()
        return f"{name} waits: its replica on store {which} lags and is catching up."

    def _load(self, record: RegionRecord) -> str:
        is_scheduled = self._schedulers.runs(BalanceHotRegion.name) and not self._view.config.halt_scheduling
        return size_sentences(self._view, record) + load_sentences(self._view, record, is_scheduled=is_scheduled)

    def _last(self, record: RegionRecord) -> str:
        last = self._view.controller.last_ended(record.region.id)
        if last is not None and last.status == OperatorStatus.SUCCESS and last.cause and Kind.SPLIT not in last.kind:
            return f" Its last operator was {last.desc} ({last.change})."
        if last is None or last.status in (OperatorStatus.SUCCESS, OperatorStatus.REPLACE):
            return ""
        how = "took too long" if last.status == OperatorStatus.TIMEOUT else "was cancelled"
        return f" Its last operator, {last.desc}, {how}: {last.reason}."

    def _held_back(self, operator: Operator) -> str:
        view = self._view
        if view.config.halt_scheduling:
            return "Nothing is done about it while halt-scheduling is on."
        if not self._startup_wait.is_over():
            return self._startup_wait.in_words()
        limit = view.config.replica_schedule_limit
        if view.controller.count(Kind.REPLICA) >= limit:
            return f"It has to wait, because {limit} repairs are already running (replica-schedule-limit)."
        reason = view.controller.refusal(operator)
        return f"It has to wait: {reason}." if reason else f"It is about to be repaired ({operator.desc})."

    # ------------------------------------------------------------ stores

    def _leaving(self, name: str, store: StoreRecord) -> str:
        left = self._keeper.left_on(store)
        text = f"{name} is being removed: it has {_count(left, 'replica')} left"
        if not left and machine_of(store.meta) in self._view.stores.drains:
            return f"{name} is being removed: it is empty, and waits for the other stores of its machine."
        if not left:
            return f"{name} is being removed: it is empty and about to become a Tombstone."
        if not self._startup_wait.is_over():
            return f"{text}. {self._startup_wait.in_words()}"
        stuck = self._first_stuck(store.meta.id)
        moving = sum(operator.kind.counts_as() == Kind.REPLICA for operator in self._view.controller)
        return f"{text}, and the cluster runs {_count(moving, 'repair')}.{stuck}"

    def _down(self, name: str, store: StoreRecord) -> str:
        view = self._view
        silence_s = view.stores.silence_ms(store, view.now_ms) // 1000
        left = view.tally(store.meta.id).peer_count
        text = f"{name} is down: no heartbeat for {silence_s} s"
        if store.is_replaced:
            text = f"{name} was replaced by store {store.meta.replaced_by}, which serves at its address with a new disk"
        if not left:
            return f"{text}. It has no replicas left."
        return f"{text}, so PD replaces its {_count(left, 'replica')}.{self._first_stuck(store.meta.id)}"

    def _first_stuck(self, store_id: StoreId) -> str:
        """Explain the first region with a replica on the store for which no operator runs; "" if there is none."""
        tally = self._view.tally(store_id)
        for regions in (tally.followers, tally.leaders, tally.learners):
            for region_id in regions:
                record = self._view.regions.by_id(region_id)
                if record is None or self._view.is_busy(region_id):
                    continue
                return " " + self.region(record, with_load=False)
        return ""

    def _balance(self) -> str:
        if self._view.config.halt_scheduling:
            return "Nothing is moved while halt-scheduling is on."
        present = {shown.name for shown in self._schedulers.views(0)}
        for name, things in ((BalanceRegion.name, "replicas"), (BalanceLeader.name, "leaders")):
            if name not in present:
                return f"No {things} are moved for balance: {name} was removed."
        summaries = [self._schedulers.summary(name) for name in (BalanceRegion.name, BalanceLeader.name)]
        known = [summary for summary in summaries if summary]
        return f"No move is needed: {'; '.join(known)}." if known else "Moves for balance are in progress."


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"
