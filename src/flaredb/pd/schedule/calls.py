"""Handlers of the calls about scheduling."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from flaredb.model.cluster import StoreMeta
from flaredb.model.errors import ConfigError
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.labels import ZONE_LABEL
from flaredb.model.region import RegionEpoch
from flaredb.pd.cluster.messages import Note, PdError, PdErrorKind
from flaredb.pd.cluster.schedule_messages import (
    AddOperator,
    AddOrder,
    AddScheduler,
    BuryStores,
    CancelDrain,
    CancelOperator,
    CancelRemoveStore,
    DrainMachine,
    GetOperator,
    GetOrder,
    GetScheduleConfig,
    GetStoreStatus,
    ListMachines,
    ListOperators,
    ListSchedulers,
    MachineStatus,
    OperatorStatus,
    OperatorView,
    PauseScheduler,
    RemoveScheduler,
    RemoveStore,
    RemoveTombstones,
    ScatterRegion,
    ScatterRegionOp,
    ScatterResult,
    SetScheduleConfig,
    SetStoreLabels,
    SetStoreLimit,
    SetStoreWeight,
    SplitAndScatterRegions,
    SplitRegions,
    SplitResult,
    StoreStatus,
    Why,
)
from flaredb.pd.cluster.settings import UNLIMITED_PER_MINUTE, parsed, shown
from flaredb.pd.cluster.stores import StoreRecord
from flaredb.pd.schedule import admin
from flaredb.pd.schedule.checkers.learner import unfinished_move
from flaredb.pd.schedule.checkers.room import space_state
from flaredb.pd.schedule.labels import label
from flaredb.pd.schedule.machines import find_machine, machine_status, machines
from flaredb.pd.schedule.operator import Influence, Operator
from flaredb.pd.schedule.placement import leader_score, region_score
from flaredb.pd.schedule.scatter import DESC as SCATTER_DESC
from flaredb.pd.schedule.scheduling import Scheduling
from flaredb.pd.schedule.splitter import Job
from flaredb.wire.pd_states import OrderRecord

_MIB = 1024 * 1024
WEIGHT_MAX = 1_000.0


class ScheduleCalls:
    """Handles the calls defined in schedule_messages.py."""

    def __init__(self, scheduling: Scheduling, save_max_replicas: Callable[[], None]) -> None:
        """``save_max_replicas`` copies the setting max-replicas into the cluster record."""
        self._scheduling = scheduling
        self._view = scheduling.view
        self._save_max_replicas = save_max_replicas
        self._wall_ms = 0
        self.notes: list[Note] = []
        """Log lines that the core has not taken yet."""

    def start_step(self, wall_ms: int) -> None:
        """Set the time for everything that is handled in this step."""
        self._wall_ms = wall_ms

    def table(self) -> dict[type, Callable[[Any], Any]]:
        """Handlers by type of call. Each returns the call's documented result or a Job that answers later, or raises
        PdError."""
        return {
            ScatterRegion: self._scatter,
            SplitRegions: lambda request: self._split(request.split_keys, request.wait_ms, None, request.may_merge),
            SplitAndScatterRegions: lambda request: self._split(request.split_keys, request.wait_ms, request.group),
            GetOperator: self._get_operator,
            ListOperators: self._list_operators,
            AddOperator: self._add_operator,
            AddOrder: self._add_order,
            GetOrder: lambda request: self._scheduling.outcomes.get(request.order_id),
            CancelOperator: self._cancel_operator,
            ListSchedulers: lambda _: self._scheduling.schedulers.views(self._wall_ms),
            AddScheduler: self._add_scheduler,
            RemoveScheduler: self._remove_scheduler,
            PauseScheduler: self._pause_scheduler,
            RemoveStore: self._remove_store,
            CancelRemoveStore: self._cancel_remove_store,
            DrainMachine: self._drain_machine,
            CancelDrain: self._cancel_drain,
            ListMachines: lambda _: tuple(machine_status(self._view, *each) for each in machines(self._view).items()),
            BuryStores: self._bury_stores,
            RemoveTombstones: self._remove_tombstones,
            SetStoreLabels: self._set_labels,
            SetStoreWeight: self._set_weight,
            SetStoreLimit: self._set_limit,
            GetStoreStatus: self._store_status,
            GetScheduleConfig: lambda _: self._settings_shown(),
            SetScheduleConfig: self._set_config,
            Why: self._why,
        }

    # ------------------------------------------------------------ regions and operators

    def _scatter(self, request: ScatterRegion) -> ScatterResult:
        failed = tuple(
            region_id
            for region_id in request.region_ids
            if not self._scheduling.scatterer.submit(region_id, request.group, obey_limits=not request.skip_store_limit)
        )
        total = len(request.region_ids)
        return ScatterResult((total - len(failed)) * 100 // total if total else 100, failed)

    def _split(
        self, keys: tuple[bytes, ...], wait_ms: int, group: str | None, may_merge: bool = False
    ) -> SplitResult | Job:
        return self._scheduling.splitter.submit(keys, wait_ms, group, may_merge)

    def _get_operator(self, request: GetOperator) -> OperatorView:
        region_id = request.region_id
        controller = self._scheduling.controller
        operator = controller.running(region_id)
        if operator is None and self._scheduling.scatterer.is_waiting(region_id):
            return self._waiting(region_id, SCATTER_DESC, "waits for its turn", "admin")
        if operator is None and (move := self._interrupted_move(region_id)):
            return move
        operator = operator or controller.last_ended(region_id)
        if operator is None:
            raise PdError(
                PdErrorKind.REGION_NOT_FOUND, f"region {region_id}: no operator is running, and none ran recently"
            )
        return operator.view(self._view.now_ms)

    def _interrupted_move(self, region_id: RegionId) -> OperatorView | None:
        record = self._view.regions.by_id(region_id)
        move = unfinished_move(self._view, record) if record else None
        if move is None:
            return None
        return self._waiting(region_id, move.desc, "waits to be resumed", ",".join(move.kinds).lower())

    def _waiting(self, region_id: RegionId, desc: str, brief: str, kind: str) -> OperatorView:
        """Show work that waits as a running operator, so that clients that poll for its end go on waiting."""
        record = self._view.regions.by_id(region_id)
        epoch = record.region.epoch if record else RegionEpoch()
        return OperatorView(region_id, desc, brief, kind, OperatorStatus.RUNNING, "", epoch, (), (), 0, 0, 0, 0, 0)

    def _list_operators(self, request: ListOperators) -> tuple[OperatorView, ...]:
        controller = self._scheduling.controller
        if request.ended:
            return tuple(controller.history.since(request.since_ms))
        return tuple(operator.view(self._view.now_ms) for operator in controller)

    def _add_operator(self, request: AddOperator) -> OperatorView:
        return admin.start(self._view, self._scheduling.scatterer, request.spec).view(self._view.now_ms)

    def _add_order(self, request: AddOrder) -> OrderRecord:
        spec, scatterer = request.spec, self._scheduling.scatterer

        def start() -> Operator | None:
            if not isinstance(spec, ScatterRegionOp):
                return admin.start(self._view, scatterer, spec)
            if not scatterer.submit(spec.region_id, spec.group):
                reason = f"region {spec.region_id} cannot be scattered: it is not known, or too many wait; try again"
                raise PdError(PdErrorKind.INVALID_VALUE, reason)
            return None

        return self._scheduling.outcomes.add(spec.region_id, start, self._wall_ms)

    def _cancel_operator(self, request: CancelOperator) -> OperatorView:
        reason = "it was cancelled by request"
        region_id = request.region_id
        operator = self._scheduling.controller.running(region_id)
        regions = (region_id, *self._view.settings.moves.pieces_of(region_id))
        move = next(filter(None, map(self._interrupted_move, regions)), None)
        if operator is not None or move is not None:
            self._scheduling.outcomes.on_cancelled(regions, reason)
        if operator is not None:
            admin.cancel(self._view, region_id, reason)
            return operator.view(self._view.now_ms)
        if move is None:
            raise PdError(PdErrorKind.REGION_NOT_FOUND, f"region {region_id}: no operator is running")
        admin.cancel(self._view, region_id, reason)
        self._scheduling.patrol.wake()
        return replace(move, status=OperatorStatus.CANCEL, reason=reason)

    # ------------------------------------------------------------ schedulers

    def _add_scheduler(self, request: AddScheduler) -> None:
        self._scheduling.schedulers.add(request.name, request.store_id)
        self._note("scheduler added", scheduler=request.name)

    def _remove_scheduler(self, request: RemoveScheduler) -> None:
        self._scheduling.schedulers.remove(request.name)
        self._note("scheduler removed", scheduler=request.name)

    def _pause_scheduler(self, request: PauseScheduler) -> None:
        self._scheduling.schedulers.pause(request.name, request.delay_s, self._wall_ms)
        self._note("scheduler paused" if request.delay_s else "scheduler resumed", scheduler=request.name)

    # ------------------------------------------------------------ stores

    def _remove_store(self, request: RemoveStore) -> StoreMeta:
        meta = self._scheduling.keeper.remove(request.store_id)
        self._scheduling.on_settings()
        return meta

    def _cancel_remove_store(self, request: CancelRemoveStore) -> StoreMeta:
        meta = self._scheduling.keeper.cancel_removal(request.store_id)
        self._scheduling.on_settings()
        return meta

    def _drain_machine(self, request: DrainMachine) -> MachineStatus:
        name, stores = find_machine(self._view, request.name)
        self._scheduling.keeper.drain(name, stores, request.ignores_zones, self._scheduling.startup_wait)
        self._scheduling.on_settings()
        return machine_status(self._view, name, stores)

    def _cancel_drain(self, request: CancelDrain) -> MachineStatus:
        name, stores = find_machine(self._view, request.name)
        self._scheduling.keeper.cancel_drain(name, stores)
        self._scheduling.on_settings()
        return machine_status(self._view, name, stores)

    def _bury_stores(self, request: BuryStores) -> None:
        self._scheduling.keeper.bury(request.store_ids)
        self._scheduling.on_settings()

    def _remove_tombstones(self, _: RemoveTombstones) -> tuple[StoreId, ...]:
        gone = self._scheduling.keeper.forget_tombstones()
        for store_id in gone:
            self._scheduling.schedulers.forget_store(store_id)
        return gone

    def _set_labels(self, request: SetStoreLabels) -> StoreMeta:
        store = self._view.stores.get(request.store_id)
        self._view.stores.set_labels(store, request.labels, request.replace_all)
        self._scheduling.on_settings()
        return store.meta

    def _set_weight(self, request: SetStoreWeight) -> None:
        self._view.stores.get(request.store_id)
        for weight in (request.leader, request.region):
            if not 0 < weight <= WEIGHT_MAX:
                raise PdError(
                    PdErrorKind.INVALID_VALUE, f"a weight is above 0 and at most {WEIGHT_MAX:g}, not {weight}"
                )
        self._view.settings.set_weights(request.store_id, request.leader, request.region)
        self._scheduling.on_settings()

    def _set_limit(self, request: SetStoreLimit) -> None:
        if request.store_id is not None:
            self._view.stores.get(request.store_id)
        if request.kind not in ("", "add-peer", "remove-peer"):
            raise PdError(
                PdErrorKind.INVALID_VALUE, f"a store limit is for add-peer or remove-peer, not {request.kind}"
            )
        if not 0 <= request.rate <= UNLIMITED_PER_MINUTE:
            raise PdError(
                PdErrorKind.INVALID_VALUE,
                f"a store limit is 0 to {UNLIMITED_PER_MINUTE:.0f} peers a minute, not {request.rate}",
            )
        add = request.rate if request.kind != "remove-peer" else None
        remove = request.rate if request.kind != "add-peer" else None
        self._view.settings.set_limits(request.store_id, add, remove)
        self._scheduling.on_settings()

    def _store_status(self, request: GetStoreStatus) -> tuple[StoreStatus, ...]:
        if request.store_id is None:
            return tuple(self._status_of(store) for store in self._view.stores)
        return (self._status_of(self._view.stores.get(request.store_id)),)

    def _status_of(self, store: StoreRecord) -> StoreStatus:
        view, store_id = self._view, store.meta.id
        tally = view.tally(store_id)
        heard = store.heard_at_ms is not None
        last_ns = view.stores.last_heartbeat_ns(store, view.now_ms, self._wall_ms)
        none = Influence()
        return StoreStatus(
            replace(store.meta, last_heartbeat_ns=last_ns),
            view.stores.state_name(store, view.now_ms),
            store.stats,
            view.stores.silence_ms(store, view.now_ms) if heard else None,
            len(tally.leaders),
            tally.peer_count,
            len(tally.learners),
            len(tally.pending),
            tally.leader_mib * _MIB,
            tally.peer_mib * _MIB,
            *view.settings.weights(store_id),
            leader_score(view, store_id, none),
            region_score(view, store_id, none),
            *view.settings.limits(store_id),
            store.watch.recent_copy(view.now_ms),
            space_state(view, store),
        )

    # ------------------------------------------------------------ settings, reasons

    def _settings_shown(self) -> dict[str, dict[str, Any]]:
        return {"schedule": shown(self._view.config), "replication": shown(self._view.replication)}

    def _set_config(self, request: SetScheduleConfig) -> None:
        settings = self._view.settings
        before = shown(settings.schedule) | shown(settings.replication)
        try:
            self._check_leader_zones(request)
            settings.change(request.changes, self._view.stores.down_time_ms_min())
        except ConfigError as error:
            raise PdError(PdErrorKind.INVALID_VALUE, str(error)) from error
        changed = (shown(settings.schedule) | shown(settings.replication)).items() - before.items()
        if "max-replicas" in dict(changed):
            self._save_max_replicas()
        self._scheduling.on_settings()
        for name, _ in sorted(changed):
            self._note("setting changed", setting=name)

    def _check_leader_zones(self, request: SetScheduleConfig) -> None:
        """Errors: ConfigError for a new leader zone that no store is in. It is most likely misspelt."""
        zones = {label(store.meta, ZONE_LABEL) for store in self._view.stores if store.is_up} - {""}
        for _, field, value in (parsed(*change) for change in request.changes):
            for zone in value if field == "leader_zones" else ():
                if zone.lower() not in zones and zone not in self._view.config.leader_zones:
                    known = f"the zones are {', '.join(sorted(zones))}" if zones else "no store has a zone"
                    raise ConfigError(f"leader-zones names {zone}, but no store has the label zone={zone}: {known}")

    def _why(self, request: Why) -> str:
        why = self._scheduling.why
        given = [item is not None for item in (request.region_id, request.store_id, request.key)]
        if sum(given) != 1:
            raise PdError(PdErrorKind.INVALID_VALUE, "ask why about one region, one store or one key")
        if request.store_id is not None:
            return why.store(self._view.stores.get(request.store_id))
        if request.region_id is not None:
            return why.region(admin.known_region(self._view, request.region_id))
        record = self._view.regions.by_key(request.key or b"")
        if record is None:
            raise PdError(PdErrorKind.REGION_NOT_FOUND, "no region that holds the key is known at the moment")
        return why.region(record)

    def _note(self, event: str, **fields: Any) -> None:
        self.notes.append(Note(event, tuple(fields.items())))
