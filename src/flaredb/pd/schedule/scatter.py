"""Scatters regions: for each group, spreads its replicas and leaders evenly over the stores.

Regions that the limits hold back wait in a queue; GetOperator shows them as running meanwhile.
"""

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import field
from itertools import islice

from flaredb.model.ids import RegionId, StoreId
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.builder import BuildError, counts_for_quorum
from flaredb.pd.schedule.filters import STEADY_TARGET, lasting_refusal, leader_target_refusal, passing_refusal
from flaredb.pd.schedule.operator import Kind, Operator, Priority
from flaredb.pd.schedule.planning import SCATTER_DESC, planned
from flaredb.pd.schedule.space import region_weight
from flaredb.pd.schedule.steps import PeerAt
from flaredb.pd.schedule.view import EXAMINED_MAX, View, roles
from flaredb.support.lazy_dataclasses import dataclass

DESC = SCATTER_DESC
GROUPS_MAX = 128
QUEUE_MAX = 10_000
BATCH = 64
INTERVAL_MS = 100
RESUME_MS = 10
WAIT_MS_MAX = 180_000


@dataclass(slots=True)
class _Group:
    """Number of replicas and leaders of the group's regions that each store was given."""

    peers: dict[StoreId, int] = field(default_factory=dict)
    leaders: dict[StoreId, int] = field(default_factory=dict)


@dataclass(slots=True)
class _Waiting:
    group: str
    until_ms: int
    obey_limits: bool


class Scatterer:
    """Queue of regions to scatter. Invariant: a region counts in its group once its operator runs or it needs none."""

    def __init__(self, view: View, on_planned: Callable[[RegionId, Operator | None], None]) -> None:
        """``on_planned`` is called when a region's turn has come, with its operator if it needs one."""
        self._on_planned = on_planned
        self._view = view
        self._groups: OrderedDict[str, _Group] = OrderedDict()
        self._queue: OrderedDict[RegionId, _Waiting] = OrderedDict()
        self._next_ms = 0

    @property
    def next_due_ms(self) -> int | None:
        """When ``run`` must be called; None if the queue is empty."""
        return self._next_ms if self._queue else None

    def is_waiting(self, region_id: RegionId) -> bool:
        """True if the region is queued and its operator has not started."""
        return region_id in self._queue

    def submit(self, region_id: RegionId, group: str, *, obey_limits: bool = True) -> bool:
        """Queue the region; False if it is not known or the queue is full."""
        if self._view.regions.by_id(region_id) is None or len(self._queue) >= QUEUE_MAX:
            return False
        self._queue[region_id] = _Waiting(group, self._view.now_ms + WAIT_MS_MAX, obey_limits)
        self._next_ms = self._view.now_ms
        return True

    def run(self) -> None:
        """Start the operators that the limits allow, in turn. Drop regions that have waited too long."""
        view = self._view
        if self._next_ms > view.now_ms:
            return
        self._next_ms = view.now_ms + INTERVAL_MS
        until = view.examined + EXAMINED_MAX
        for region_id in list(islice(self._queue, BATCH)):
            if view.examined >= until:
                self._next_ms = view.now_ms + RESUME_MS
                return
            waiting = self._queue.pop(region_id)
            record = view.regions.by_id(region_id)
            if record is None or view.now_ms >= waiting.until_ms:
                continue
            if not record.is_reported or view.is_busy(region_id) or not self._scatter(record, waiting):
                self._queue[region_id] = waiting

    def operator_for(self, record: RegionRecord, group: str, priority: Priority) -> Operator | None:
        """The operator that scatters a region; None if it is well placed already. Errors: BuildError."""
        return _plan(self._view, record, *self._pick(record, group), priority)

    def _scatter(self, record: RegionRecord, waiting: _Waiting) -> bool:
        """Start a queued region's operator. True if the region can leave the queue."""
        controller, limits = self._view.controller, waiting.obey_limits
        try:
            stores, leader = self._pick(record, waiting.group)
            dry = _plan(self._view.dry(), record, stores, leader, Priority.ADMIN)
            if dry is not None:
                if controller.refusal(dry, obey_limits=limits):
                    return False  # a dry plan allocates no ids, and this is tried again and again
                operator = _plan(self._view, record, stores, leader, Priority.ADMIN)
                if operator is not None and controller.add(operator, obey_limits=limits):
                    return False
        except BuildError:
            return False
        self._count(waiting.group, stores, leader)
        self._on_planned(record.region.id, controller.running(record.region.id))
        return True

    def _pick(self, record: RegionRecord, name: str) -> tuple[list[StoreId], StoreId]:
        if any(peer.role != PeerRole.VOTER for peer in record.region.peers) or record.leader is None:
            raise BuildError("some of its replicas are not voters, or its leader is not known")
        stores = self._pick_stores(record, name)
        return stores, self._pick_leader(record, name, stores)

    def _pick_stores(self, record: RegionRecord, name: str) -> list[StoreId]:
        """Choose a store for each replica: well placed, then little used by the group, then already in use."""
        view = self._view
        group = self._groups.get(name, _Group())
        current = [peer.store_id for peer in record.region.peers]
        candidates = [store_id for store_id in current if view.store(store_id) is not None]
        for store in view.stores:
            if not lasting_refusal(view, record, store) and not passing_refusal(view, record, store):
                candidates.append(store.meta.id)
        stuck = [
            peer.store_id
            for peer in record.region.peers
            if not counts_for_quorum(record, PeerAt(peer.id, peer.store_id), view.is_live)
        ]

        def preference(store_id: StoreId) -> tuple[float, bool, StoreId]:
            used = (group.peers.get(store_id, 0) + 1) / region_weight(view, store_id)
            return used, store_id not in current, store_id

        return view.locations().choose(current, sorted(candidates, key=preference), stuck)

    def _pick_leader(self, record: RegionRecord, name: str, stores: list[StoreId]) -> StoreId:
        group = self._groups.get(name, _Group())
        assert record.leader is not None
        able = []
        for store_id in stores:
            peer = record.region.peer_on(store_id)
            lags = peer is not None and (record.is_pending(peer.id) or record.is_down(peer.id))
            if not lags and not leader_target_refusal(self._view, store_id, STEADY_TARGET):
                able.append(store_id)
        now = record.leader.store_id
        return min(
            able or [now if now in stores else stores[0]],
            key=lambda store_id: (
                self._view.locations().is_remote(store_id),
                (group.leaders.get(store_id, 0) + 1) / self._view.settings.weights(store_id)[0],
                store_id != now,
                store_id,
            ),
        )

    def _count(self, name: str, stores: list[StoreId], leader: StoreId) -> None:
        group = self._groups.setdefault(name, _Group())
        self._groups.move_to_end(name)
        while len(self._groups) > GROUPS_MAX:
            self._groups.popitem(last=False)
        for store_id in stores:
            group.peers[store_id] = group.peers.get(store_id, 0) + 1
        group.leaders[leader] = group.leaders.get(leader, 0) + 1


def _plan(
    view: View, record: RegionRecord, stores: list[StoreId], leader: StoreId, priority: Priority
) -> Operator | None:
    wanted = dict.fromkeys(stores, PeerRole.VOTER)
    if wanted == roles(record) and record.leader is not None and leader == record.leader.store_id:
        return None
    return planned(view, record, DESC, wanted, priority, Kind.ADMIN, leader)
