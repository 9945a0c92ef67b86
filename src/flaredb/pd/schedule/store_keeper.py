"""Removes stores from the cluster, and notices when the state of a store changes."""

from collections.abc import Sequence
from itertools import chain

from flaredb.model.cluster import StoreMeta, StoreState
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.region import has_majority
from flaredb.pd.cluster.messages import Note, PdError, PdErrorKind
from flaredb.pd.cluster.stores import StoreRecord, machine_of
from flaredb.pd.schedule.machines import check_drain, machines
from flaredb.pd.schedule.startup_wait import StartupWait
from flaredb.pd.schedule.view import View

INTERVAL_MS = 1_000


class StoreKeeper:
    """Checks the stores once a second."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._names: dict[StoreId, str] = {}
        self.next_due_ms = 0
        self.notes: list[Note] = []
        """Log lines that the core has not taken yet."""

    def run(self, *, knows_regions: bool) -> bool:
        """Make empty stores that are being removed or were replaced tombstones. True if any store's state changed.

        ``knows_regions``: most regions have reported, so that a store without known replicas is empty.
        """
        view = self._view
        self.next_due_ms = view.now_ms + INTERVAL_MS
        view.stores.save_silences(view.now_ms)
        for store in self._drained_stores() if knows_regions else ():
            view.stores.set_state(store, StoreState.TOMBSTONE)
            self._note("store buried", store.meta)
        names = {store.meta.id: view.stores.state_name(store, view.now_ms) for store in view.stores}
        changed = names != self._names
        for store in view.stores:
            before, now = self._names.get(store.meta.id), names[store.meta.id]
            if before not in (None, now) and now in ("Down", "Disconnected", "Up"):
                self._note(f"store is {now}", store.meta, "INFO" if now == "Up" else "WARNING")
        self._names = names
        return changed

    def remove(self, store_id: StoreId) -> StoreMeta:
        """Begin to remove a store: make it Offline, so that the checkers move its replicas away.

        Errors: PdError if its replicas cannot be moved, or if too few stores would stay.
        """
        view = self._view
        store = self._living(store_id)
        if store.meta.state == StoreState.OFFLINE:
            return store.meta
        self._check_majorities(store_id)
        staying = sum(
            other.meta.state == StoreState.UP and not view.stores.is_down(other, view.now_ms)
            for other in view.stores
            if other.meta.id != store_id
        )
        wanted = view.replication.max_replicas
        if staying < wanted:
            raise PdError(
                PdErrorKind.UNKNOWN,
                f"store {store_id} cannot be removed: {staying} stores would stay up, and max-replicas is {wanted}; "
                "add a store first, or lower max-replicas",
            )
        view.stores.set_state(store, StoreState.OFFLINE)
        self._note("store is being removed", store.meta)
        self.next_due_ms = view.now_ms
        return store.meta

    def drain(self, name: str, stores: Sequence[StoreRecord], ignores_zones: bool, wait: StartupWait) -> None:
        """Begin to remove all stores of a machine, unless that has begun. Errors: PdError, and then nothing changes."""
        view = self._view
        if stores[0].meta.state == StoreState.TOMBSTONE:
            return
        if name in view.stores.drains:
            view.stores.begin_drain(name, view.stores.drains[name] and not ignores_zones)
            return
        for store in stores:
            self._check_majorities(store.meta.id)
        if not wait.is_over():
            raise PdError(PdErrorKind.NOT_BOOTSTRAPPED, f"machine {name} cannot be drained yet. {wait.in_words()}")
        view.stores.begin_drain(name, check_drain(view, name, stores, ignores_zones))
        for store in stores:
            self._note("store is being removed", store.meta)

    def cancel_drain(self, name: str, stores: Sequence[StoreRecord]) -> None:
        """Make the Offline stores of a machine Up again. Errors: PdError if there are none."""
        leaving = [store.meta.id for store in stores if store.meta.state == StoreState.OFFLINE]
        if not leaving:
            is_over = stores[0].meta.state == StoreState.TOMBSTONE
            state = "drained already: it can join again with an empty data directory" if is_over else "not draining"
            raise PdError(PdErrorKind.INVALID_VALUE, f"machine {name} is {state}")
        for store_id in leaving:
            self.cancel_removal(store_id)

    def _check_majorities(self, store_id: StoreId) -> None:
        stuck = self._without_majority(store_id)
        if stuck is not None:
            raise PdError(
                PdErrorKind.UNKNOWN,
                f"store {store_id} cannot be removed: region {stuck} has a replica there and no majority of live "
                "replicas, so none of them can be moved. Start the stores that are down, with their data directories",
            )

    def _without_majority(self, store_id: StoreId) -> RegionId | None:
        """A region on the store that has lost its majority, so its members cannot change; None if there is none."""
        view = self._view
        living = view.living()
        if all(store.meta.id in living for store in view.stores if store.meta.state != StoreState.TOMBSTONE):
            return None
        tally = view.tally(store_id)
        for region_id in chain(tally.leaders, tally.followers):
            record = view.regions.by_id(region_id)
            if record is not None and not has_majority(record.region, living):
                return region_id
        return None

    def cancel_removal(self, store_id: StoreId) -> StoreMeta:
        """Make an Offline store Up again. Errors: PdError if it is not being removed."""
        store = self._living(store_id)
        if store.meta.state != StoreState.OFFLINE:
            raise PdError(PdErrorKind.UNKNOWN, f"store {store_id} is not being removed")
        self._view.stores.set_state(store, StoreState.UP)
        self._note("removal of a store was cancelled", store.meta)
        self.next_due_ms = self._view.now_ms
        return store.meta

    def bury(self, store_ids: Sequence[StoreId]) -> None:
        """Make lost stores tombstones although they held replicas. Errors: PdError if one may be alive."""
        view = self._view
        lost = [view.stores.get(store_id) for store_id in store_ids]
        for store in lost:
            if view.stores.may_be_alive(store, view.now_ms):
                silence_s = view.stores.silence_ms(store, view.now_ms) // 1000
                reason = f"store {store.meta.id} was heard {silence_s} s ago: stop it first, and wait until it counts "
                raise PdError(PdErrorKind.INVALID_VALUE, reason + "as disconnected")
        for store in lost:
            if store.meta.state != StoreState.TOMBSTONE:
                view.stores.set_state(store, StoreState.TOMBSTONE)
                self._note("a lost store was marked as Tombstone with its replicas", store.meta, "WARNING")
        self.next_due_ms = view.now_ms

    def forget_tombstones(self) -> tuple[StoreId, ...]:
        """Delete the records of empty tombstones and return their ids, which can never register again."""
        view = self._view
        gone = [
            store
            for store in view.stores
            if store.meta.state == StoreState.TOMBSTONE and not view.tally(store.meta.id).peer_count
        ]
        if gone:
            view.settings.forget_stores(store.meta.id for store in gone)
        for store in gone:
            view.stores.forget(store)
            self._note("store forgotten", store.meta)
        return tuple(store.meta.id for store in gone)

    def left_on(self, store: StoreRecord) -> int:
        """Number of replicas left on the store, as PD knows or, if it is not down, as it reports: the larger one."""
        view = self._view
        known = view.tally(store.meta.id).peer_count
        reported = store.stats.region_count if store.stats is not None else 0
        return known if view.stores.is_down(store, view.now_ms) else max(known, reported)

    def _drained_stores(self) -> list[StoreRecord]:
        """Those of a machine wait for each other, so that all can be restarted, or kept, until its drain ends."""
        view = self._view
        drained = [
            store
            for store in view.stores
            if not store.is_up and store.meta.state != StoreState.TOMBSTONE
            if machine_of(store.meta) not in view.stores.drains and self._is_drained(store)
        ]
        for name in view.stores.drains:
            stores = machines(view)[name]
            unsure = [store.meta.id for store in stores if not self._is_drained(store)]
            if not unsure or self._are_silent_and_unused(unsure):
                drained += stores
        return drained

    def _are_silent_and_unused(self, store_ids: list[StoreId]) -> bool:
        """A dead machine cannot confirm that it is empty. Reports of the leaders of all keys do that in its place."""
        view, regions = self._view, self._view.regions
        return (
            view.living().isdisjoint(store_ids)
            and not any(view.tally(store_id).peer_count for store_id in store_ids)
            and regions.tallies.reported == len(regions)
            and {each.region.start_key for each in regions} == {each.region.end_key for each in regions}
        )

    def _is_drained(self, store: StoreRecord) -> bool:
        """True if no replica is left on the store. Unless it is down, its own report is needed as well."""
        heard = store.stats is not None or self._view.stores.is_down(store, self._view.now_ms)
        return heard and self.left_on(store) == 0

    def _living(self, store_id: StoreId) -> StoreRecord:
        store = self._view.stores.get(store_id)
        if store.meta.state == StoreState.TOMBSTONE:
            raise PdError(PdErrorKind.STORE_TOMBSTONE, f"store {store_id} was removed from the cluster already")
        return store

    def _note(self, event: str, store: StoreMeta, level: str = "INFO") -> None:
        self.notes.append(Note(event, (("store_id", store.id), ("address", store.address)), level))
