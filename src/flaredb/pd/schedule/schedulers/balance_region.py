"""Balances the size of the regions on each store, by the stores' weights or the sizes of their disks."""

from collections import Counter
from dataclasses import replace
from itertools import takewhile

from flaredb.model.cluster import StoreState
from flaredb.model.ids import RegionId, StoreId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.stores import StoreRecord
from flaredb.pd.schedule.builder import BuildError
from flaredb.pd.schedule.checkers.merge import merge_targets
from flaredb.pd.schedule.filters import REGION_SOURCE, lasting_refusal, limit_refusal, passing_refusal, refusal
from flaredb.pd.schedule.load.veto import allows_leaving, allows_move
from flaredb.pd.schedule.operator import Influence, Kind, Operator, Priority
from flaredb.pd.schedule.placement import region_score
from flaredb.pd.schedule.planning import planned
from flaredb.pd.schedule.schedulers.base import TOLERANCE, TRIES, Outcome, paused
from flaredb.pd.schedule.space import calm_refusal, region_weight
from flaredb.pd.schedule.store_limits import EMPTY_MIB, Direction, cost
from flaredb.pd.schedule.view import EXAMINED_MAX, NO_INFLUENCE, View, roles

DESC = "balance-region"
MOVES_PER_STORE = 4
"""Replicas on their way to one store: those whose snapshots it receives at once, and one that waits."""

TOLERATED_REGIONS = 2
"""By so many average regions stores may differ, unless tolerant-size-ratio is set. Stores that give away replicas of
different sizes end up nearly that far apart, and would otherwise take small ones back from each other."""

LARGE_MIB = 256
"""What a region has beyond this size counts by two thirds, or a new store would lack two of a few large regions."""

_LOAD_FIRST = "sizes differ, but further moves would make the load uneven"


class BalanceRegion:
    """Moves a replica only if that brings the two stores closer by a good part of its size, so moves end."""

    name = "balance-region-scheduler"

    def __init__(self) -> None:
        self._tries: Counter[StoreId] = Counter()
        """The regions of each store that the search under way has tried."""
        self._why_not = ""

    def schedule(self, view: View) -> Outcome:
        """Return at most one move, from one of the fullest stores to one of the emptiest."""
        tries = self._tries.copy()
        outcome = self._search(view)
        if outcome.operators:  # a long search need not begin anew for each move
            self._tries = Counter({at: count for at, count in tries.items() if count >= TRIES})
        elif not outcome.is_unfinished:
            self._tries, self._why_not = Counter(), ""
        return outcome

    def _search(self, view: View) -> Outcome:
        if view.controller.count(Kind.REGION) >= view.config.region_schedule_limit:
            return Outcome([], f"region-schedule-limit ({view.config.region_schedule_limit}) is reached")
        coming = view.controller.influences()
        stores = [store for store in view.stores if _is_counted(view, store)]
        scores = {
            store.meta.id: region_score(view, store.meta.id, coming.get(store.meta.id, NO_INFLUENCE))
            for store in stores
        }
        if len(stores) <= 1:
            return Outcome([], "there is no other store")
        view.examined += len(stores)
        run = _Run(view, scores, coming, self._why_not)
        stores.sort(key=lambda store: (-scores[store.meta.id], store.meta.id))
        for store in stores:
            if self._tries[store.meta.id] >= TRIES or refusal(REGION_SOURCE, view, store):
                continue
            operator = run.move_from(store, self._tries)
            if operator is not None:
                return Outcome([operator])
            if run.examined >= EXAMINED_MAX:
                self._why_not = run.why_not
                return paused(view)
        return Outcome([], run.why_not or "stores are evenly filled, as far as whole regions allow")


class _Run:
    def __init__(
        self, view: View, scores: dict[StoreId, float], coming: dict[StoreId, Influence], why_not: str
    ) -> None:
        self._view = view
        self._scores = scores
        self._coming = coming
        total_mib = sum(view.tally(store_id).peer_mib for store_id in scores)
        peers = sum(view.tally(store_id).peer_count for store_id in scores)
        average_mib = total_mib / max(1, peers)
        tolerated_mib = view.config.tolerant_size_ratio * average_mib or TOLERATED_REGIONS * _counted_mib(average_mib)
        self._margin_mib = max(1.0, TOLERANCE * total_mib / len(scores) / 2, tolerated_mib / 2)
        """The least by which a move must even out each of its two stores."""
        self._average_load = view.loads.total_kept(view.replication.max_replicas) / len(scores)
        self._targets = sorted(scores, key=lambda store_id: (scores[store_id], store_id))
        self._obstacles: dict[tuple[StoreId, float], str] = {}
        """Why a store takes no replica of a certain cost just now. Many sources ask about the same few stores."""
        self.why_not = why_not
        """Why a useful move was not possible."""
        self.examined = 0
        """How often this run has examined a store as a target."""

    def move_from(self, source: StoreRecord, tries: Counter[StoreId]) -> Operator | None:
        view = self._view
        tally = view.tally(source.meta.id)
        targets = self._targets_of(source.meta.id)
        first, tries[source.meta.id] = tries[source.meta.id], TRIES
        for attempt in range(first, TRIES if targets else 0):
            if attempt > first and self.examined >= EXAMINED_MAX:
                tries[source.meta.id] = attempt
                return None
            kinds = (tally.followers, tally.leaders) if attempt < TRIES - 2 else (tally.leaders, tally.followers)
            region_id: RegionId | None = kinds[0].pick(view.rng) or kinds[1].pick(view.rng)
            record = view.regions.by_id(region_id) if region_id is not None else None
            if record is None:
                return None
            if len(record.region.peers) != view.replication.max_replicas or not record.is_healthy():
                continue
            if view.is_busy(record.region.id) or (_is_empty(record) and merge_targets(view, record)):
                continue
            if not allows_leaving(view, record, source.meta.id, self._average_load):
                self.why_not = self.why_not or _LOAD_FIRST
                continue
            operator = self._move(source, record, targets)
            if operator is not None:
                return operator
        return None

    def _targets_of(self, source: StoreId) -> list[StoreId]:
        """The stores that could take the smallest replica from ``source``, the emptiest first."""
        left = self._scores[source] - self._margin_mib / region_weight(self._view, source)
        lower = list(takewhile(lambda target: self._scores[target] < left, self._targets))
        self.examined += len(lower) // 4  # these looks are brief
        free = (target for target in lower if not (self.why_not and self._is_crowded(target)))
        return [target for target in free if self._evens_sizes(source, target, self._margin_mib)]

    def _is_crowded(self, store_id: StoreId) -> bool:
        return self._view.controller.adding_to(store_id) >= MOVES_PER_STORE

    def _move(self, source: StoreRecord, record: RegionRecord, targets: list[StoreId]) -> Operator | None:
        view = self._view
        for target_id in targets:
            self.examined += 1
            if not self._is_better(source.meta.id, target_id, record):
                continue
            if not _load_allows(view, record, source.meta.id, target_id):
                self.why_not = self.why_not or _LOAD_FIRST
                continue
            target = view.stores.get(target_id)
            reason = self._obstacle(target, record)
            if (reason and self.why_not) or lasting_refusal(view, record, target, source.meta.id):
                continue
            if reason:
                self.why_not = f"store {target_id} could take a replica, but {reason}"
                continue
            reason = limit_refusal(view, source, Direction.REMOVE, record.size_mib)
            if reason:
                self.why_not = f"store {source.meta.id} could give a replica away, but {reason}"
                return None
            return self._planned(source.meta.id, target_id, record)
        return None

    def _obstacle(self, target: StoreRecord, record: RegionRecord) -> str:
        view, key = self._view, (target.meta.id, cost(record.size_mib))
        if key not in self._obstacles:
            crowd = f"{MOVES_PER_STORE} are on their way to it" if self._is_crowded(target.meta.id) else ""
            self._obstacles[key] = passing_refusal(view, record, target) or calm_refusal(view, target.meta.id) or crowd
        return self._obstacles[key]

    def _is_better(self, source: StoreId, target: StoreId, record: RegionRecord) -> bool:
        if _is_empty(record) and self._count(source, -1) < self._count(target, 1):
            return False  # empty replicas cannot make up for large ones, whose sizes may be out of date, too
        return self._evens_sizes(source, target, max(_counted_mib(record.size_mib), self._margin_mib))

    def _count(self, store_id: StoreId, change: int) -> float:
        peers = self._view.tally(store_id).peer_count + self._coming.get(store_id, NO_INFLUENCE).peers
        return (peers + change) / region_weight(self._view, store_id)

    def _evens_sizes(self, source: StoreId, target: StoreId, margin_mib: float) -> bool:
        after_source = self._scores[source] - margin_mib / region_weight(self._view, source)
        after_target = self._scores[target] + margin_mib / region_weight(self._view, target)
        return after_source >= after_target

    def _planned(self, source: StoreId, target: StoreId, record: RegionRecord) -> Operator | None:
        wanted = roles(record)
        wanted[target] = wanted.pop(source)
        ours, theirs = (
            self._view.tally(at).peer_mib + self._coming.get(at, NO_INFLUENCE).peer_mib for at in (source, target)
        )
        cause = f"they would have held {ours} and {theirs} MiB"
        try:
            return replace(planned(self._view, record, DESC, wanted, Priority.BALANCE), cause=cause)
        except BuildError as error:
            self.why_not = f"region {record.region.id} cannot move: {error}"
            return None


def _load_allows(view: View, record: RegionRecord, source: StoreId, target: StoreId) -> bool:
    """If the leader's replica moves, any of the others may lead afterwards."""
    heirs = roles(record).keys() - {source} if record.region.id in view.tally(source).leaders else ()
    return all(allows_move(view, record, source, at) for at in (target, *heirs))


def _counted_mib(size_mib: float) -> float:
    return min(size_mib, (LARGE_MIB + 2 * size_mib) / 3)


def _is_empty(record: RegionRecord) -> bool:
    return record.size_mib <= EMPTY_MIB


def _is_counted(view: View, store: StoreRecord) -> bool:
    return store.meta.state == StoreState.UP and not view.stores.is_disconnected(store, view.now_ms)
