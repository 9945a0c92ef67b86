"""Scheduling settings. The first leader takes them from its configuration file and saves them, for all members.

From then on only operators change them, while PD runs. So they do not depend on the file of the member that leads.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from flaredb.model.bounds import bound_hash
from flaredb.model.cluster import SplitIds
from flaredb.model.errors import ConfigError
from flaredb.model.ids import PeerId, StoreId
from flaredb.model.labels import HOST_LABEL
from flaredb.model.region import PeerRole, Region
from flaredb.model.units import format_duration
from flaredb.pd.cluster.moves import Moves
from flaredb.pd.cluster.settings import DEFAULT_LABELS, ReplicationConfig, ScheduleConfig, parsed, shown
from flaredb.pd.cluster.state import CLUSTER_KEY, SCHEDULE_KEY, PdState
from flaredb.wire.pd_states import ClusterRecord, ScheduleRecord

KEPT_LEARNERS_MAX = 10_000

_UNSAVED = ScheduleConfig(store_limit=15.0, max_merge_region_size=0, split_merge_interval_ms=60 * 60_000)
"""What a saved record means by the settings that it does not name. New clusters have other defaults, and save them."""

_UNSAVED_REPLICATION = ReplicationConfig(location_labels=(HOST_LABEL,))

_INITIAL = b"\x00initial bound\x00"


class LiveSettings:
    """Settings in force. Invariant: the saved record has all of ``schedule`` and ``replication``.

    Once there is a cluster record, max_replicas is saved there; code that changes it there calls ``set_max_replicas``.
    """

    def __init__(self, state: PdState, schedule: ScheduleConfig, replication: ReplicationConfig) -> None:
        """``schedule`` and ``replication`` are used if none were saved yet. Errors: StateCorrupted."""
        self._state = state
        record = state.read(SCHEDULE_KEY, ScheduleRecord) or ScheduleRecord()
        self.schedule = _UNSAVED if record.is_complete else schedule
        self.replication = _UNSAVED_REPLICATION if record.is_complete else replication
        cluster = state.read(CLUSTER_KEY, ClusterRecord)
        if not record.is_complete and cluster is not None:
            # The cluster is older than these rows, so the bounds that people have set in it are not known.
            self.schedule = replace(_UNSAVED, store_limit=schedule.store_limit)
            # A PD that was rebuilt from the cluster's id knows no version. It must not undo a spread over zones.
            if cluster.cluster_version:
                self.replication = replace(replication, location_labels=_UNSAVED_REPLICATION.location_labels)
            self._set(parsed(name, value) for name, value in _in_file(schedule, replication).items())
        for name, value in record.settings.items():
            with suppress(ConfigError):  # written by another version of this program
                self._set([parsed(name, value)])
        self.schedulers = None if record.schedulers is None else dict(record.schedulers)
        """Schedulers by name, with their stores; None if never changed. Updated by ``set_schedulers``."""

        self._limits = dict(record.store_limits)
        self._weights = dict(record.store_weights)
        self._kept_learners = dict.fromkeys(record.kept_learners)
        self._forgotten = dict.fromkeys(record.buried_stores)
        self.kept_bounds = KeptBounds(state)
        self.moves = Moves(state)
        if not record.is_complete:
            self._save()

    def overridden(self, schedule: ScheduleConfig, replication: ReplicationConfig) -> list[str]:
        """Names of the settings in a member's configuration file that are not in force."""
        in_force = shown(self.schedule) | shown(self.replication)
        chosen = _in_file(schedule, replication)
        return [name for name, value in chosen.items() if in_force[name] != value]

    def change(self, changes: Iterable[tuple[str, Any]], down_time_ms_min: int = 0) -> None:
        """Change all the given settings, or none. Errors: ConfigError with the nearest name or the valid values.

        ``down_time_ms_min`` is the shortest max-store-down-time that the stores' heartbeats allow.
        """
        values = [parsed(name, value) for name, value in changes]
        for _, field, value in values:
            if field == "max_store_down_time_ms" and value < down_time_ms_min:
                raise ConfigError(
                    f"max-store-down-time = {format_duration(value)} is not allowed: it must be at least "
                    f"{format_duration(down_time_ms_min)}, or stores would count as down between two heartbeats "
                    "(raftstore.pd-store-heartbeat-tick-interval of the stores)"
                )
        self._set(values)
        self._save()

    def _set(self, values: Iterable[tuple[str, str, Any]]) -> None:
        tables: dict[str, dict[str, Any]] = {"schedule": {}, "replication": {}}
        for section, field, value in values:
            tables[section][field] = value
        replication = replace(self.replication, **tables["replication"])
        schedule = replace(self.schedule, **tables["schedule"])
        replication.validate()
        schedule.validate()
        self.schedule, self.replication = schedule, replication

    def set_max_replicas(self, max_replicas: int) -> None:
        """Take over a value that was saved in the cluster record."""
        self.replication = replace(self.replication, max_replicas=max_replicas)

    def set_schedulers(self, schedulers: Mapping[str, list[int]]) -> None:
        """Save which schedulers exist, and their stores."""
        self.schedulers = dict(schedulers)
        self._save()

    def limits(self, store_id: StoreId) -> tuple[float, float]:
        """The store's limits: peers per minute that may be added to it, and removed from it."""
        default = self.schedule.store_limit
        return self._limits.get(store_id, (default, default))

    def set_limits(self, store_id: StoreId | None, add: float | None, remove: float | None) -> None:
        """Set the store's limits, or those of all present and future stores if ``store_id`` is None.

        A rate of None keeps the present one.
        """
        if store_id is None:
            if add is not None and remove is not None:
                self._limits.clear()
                self.change([("store-limit", add)])
                return
            self._limits = {store: _either(add, remove, limits) for store, limits in self._limits.items()}
        else:
            self._limits[store_id] = _either(add, remove, self.limits(store_id))
        self._save()

    def weights(self, store_id: StoreId) -> tuple[float, float]:
        """The store's weights for leaders and for regions; 1 unless set."""
        return self._weights.get(store_id, (1.0, 1.0))

    def set_weights(self, store_id: StoreId, leader: float, region: float) -> None:
        """Set the store's weights. Pre: both are above 0."""
        self._weights[store_id] = (leader, region)
        self._save()

    def is_kept_learner(self, peer_id: PeerId) -> bool:
        """True if an operator added this peer as a learner, so only another order promotes it."""
        return peer_id in self._kept_learners

    def keep_learner(self, peer_id: PeerId) -> None:
        """Neither promote nor remove this learner without an order."""
        self._kept_learners[peer_id] = None
        self._save()

    def copy_to_pieces(self, region: Region, pieces: Sequence[SplitIds]) -> None:
        """Pass a region's move and kept learners on to the regions that a split is about to make."""
        self.moves.copy_to_pieces(region, pieces)
        places = [at for at, peer in enumerate(region.peers) if self.is_kept_learner(peer.id)]
        kept = [piece.peer_ids[at] for piece in pieces for at in places if region.peers[at].role == PeerRole.LEARNER]
        if kept and len(self._kept_learners) + len(kept) <= KEPT_LEARNERS_MAX:
            self._kept_learners.update(dict.fromkeys(kept))
            self._save()

    def make_room_for_learner(self, existing: Iterable[PeerId]) -> bool:
        """False if KEPT_LEARNERS_MAX are kept, even after those that are not among ``existing`` are forgotten."""
        if len(self._kept_learners) >= KEPT_LEARNERS_MAX:
            self._kept_learners = {peer_id: None for peer_id in existing if peer_id in self._kept_learners}
        return len(self._kept_learners) < KEPT_LEARNERS_MAX

    def is_forgotten(self, store_id: StoreId) -> bool:
        """True if the store was a tombstone whose record has been deleted."""
        return store_id in self._forgotten

    def forget_stores(self, store_ids: Iterable[StoreId]) -> None:
        """Delete the stores' settings and remember only their ids, so that they cannot register again."""
        for store_id in store_ids:
            self._forgotten[store_id] = None
            self._limits.pop(store_id, None)
            self._weights.pop(store_id, None)
        self._save()

    def _save(self) -> None:
        record = ScheduleRecord(
            _chosen(self.schedule, self.replication, shown(_UNSAVED) | shown(_UNSAVED_REPLICATION)),
            None if self.schedulers is None else dict(self.schedulers),
            dict(self._limits),
            dict(self._weights),
            list(self._kept_learners),
            list(self._forgotten),
            is_complete=True,
        )
        self._state.put(SCHEDULE_KEY, record)


def _chosen(schedule: ScheduleConfig, replication: ReplicationConfig, defaults: dict[str, Any]) -> dict[str, Any]:
    """The settings that differ from the defaults, as :func:`parsed` takes them."""
    given = shown(schedule) | shown(replication)
    return {name: value for name, value in given.items() if value != defaults[name]}


def _in_file(schedule: ScheduleConfig, replication: ReplicationConfig) -> dict[str, Any]:
    """The settings that a configuration file has chosen. Its labels count even if they equal the default."""
    defaults = shown(ScheduleConfig()) | shown(ReplicationConfig())
    if replication.location_labels is not DEFAULT_LABELS:
        defaults["location-labels"] = None
    return _chosen(schedule, replication, defaults)


def _either(add: float | None, remove: float | None, limits: tuple[float, float]) -> tuple[float, float]:
    return (limits[0] if add is None else add, limits[1] if remove is None else remove)


class KeptBounds:
    """The bounds between regions that a person has set. PD does not merge over them by itself.

    Each is known by its hash. A bound is saved before its split begins.
    """

    def __init__(self, state: PdState) -> None:
        self._state = state
        self._hashes = set(state.kept_bounds())

    def __contains__(self, key: bytes) -> bool:
        return bound_hash(key) in self._hashes

    def keep(self, keys: Iterable[bytes]) -> None:
        """Add bounds."""
        self.keep_hashes(map(bound_hash, keys))

    def keep_initial(self, keys: Iterable[bytes]) -> None:
        """Add the bounds of the cluster's first regions. They are told apart from later ones."""
        self.keep(_INITIAL + key for key in keys)

    def is_initial(self, key: bytes) -> bool:
        """True for such a bound."""
        return _INITIAL + key in self

    def keep_hashes(self, bounds: Iterable[int]) -> None:
        """Add bounds of which a store has sent the hashes."""
        for bound in bounds:
            if bound not in self._hashes:
                self._hashes.add(bound)
                self._state.put_kept_bound(bound)

    def give_up(self, key: bytes) -> None:
        """Remove a bound, which may be unknown."""
        for bound in sorted(self._hashes & {bound_hash(key), bound_hash(_INITIAL + key)}):
            self._hashes.remove(bound)
            self._state.delete_kept_bound(bound)
