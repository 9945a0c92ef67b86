"""Calls about scheduling, their answers, and the effect that sends an order to a region's leader.

Any call may be answered by a PdError. Sizes are in bytes and times in unix milliseconds unless a name says otherwise.
"""

from enum import IntEnum
from typing import Any

from flaredb.model.cluster import SpaceState, StoreMeta, StoreStats
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.orders import RegionOrder, SplitPolicy
from flaredb.model.region import RegionEpoch
from flaredb.support.lazy_dataclasses import dataclass

# ---------------------------------------------------------------- calls: regions and operators


@dataclass(frozen=True, slots=True)
class ScatterRegion:
    """Spread the peers and leaders of these regions evenly over the stores, separately for each ``group``.

    Answer at once: ScatterResult; operators with the desc "scatter-region" do the moves. "" is a group like any other.
    """

    region_ids: tuple[RegionId, ...]
    group: str = ""
    skip_store_limit: bool = False


@dataclass(frozen=True, slots=True)
class SplitRegions:
    """Split regions at ``split_keys`` (in the encoding that PD uses).

    Answer: SplitResult, as soon as all splits are done or after ``wait_ms``; unfinished splits go on after the answer.
    """

    split_keys: tuple[bytes, ...]
    wait_ms: int = 2_500
    """Remaining time of the caller, less a margin for the response; at most 180 s."""

    may_merge: bool = False
    """Merges need not spare these bounds."""


@dataclass(frozen=True, slots=True)
class SplitAndScatterRegions:
    """As SplitRegions, then scatter the new regions. Answer: SplitResult."""

    split_keys: tuple[bytes, ...]
    group: str = ""
    wait_ms: int = 2_500


@dataclass(frozen=True, slots=True)
class GetOperator:
    """Get a region's running operator, or else the last one that ended.

    Answer: OperatorView. Errors: REGION_NOT_FOUND if there was none recently.
    """

    region_id: RegionId


@dataclass(frozen=True, slots=True)
class ListOperators:
    """List the running operators by region id, or with ``ended`` the ended ones, oldest first.

    Answer: tuple of OperatorView.
    """

    ended: bool = False
    since_ms: int = 0
    """With ``ended``: only operators that ended at this time or later."""


@dataclass(frozen=True, slots=True)
class AddOperator:
    """Add an operator by hand. Answer: OperatorView of the new operator. Errors: INVALID_VALUE with the reason."""

    spec: OperatorSpec


@dataclass(frozen=True, slots=True)
class AddOrder:
    """As AddOperator, but PD keeps the outcome, and a scatter waits for its turn. Answer: OrderRecord."""

    spec: OperatorSpec


@dataclass(frozen=True, slots=True)
class GetOrder:
    """Answer: OrderRecord. Errors: REGION_NOT_FOUND if the order is not known."""

    order_id: int


@dataclass(frozen=True, slots=True)
class CancelOperator:
    """Cancel a region's operator. Answer: its OperatorView. Errors: REGION_NOT_FOUND if none runs."""

    region_id: RegionId


@dataclass(frozen=True, slots=True)
class AddPeerOp:
    """add-peer: add a voter on ``store_id``."""

    region_id: RegionId
    store_id: StoreId


@dataclass(frozen=True, slots=True)
class AddLearnerOp:
    """add-learner: add a learner on ``store_id`` that PD never promotes by itself."""

    region_id: RegionId
    store_id: StoreId


@dataclass(frozen=True, slots=True)
class RemovePeerOp:
    """remove-peer: remove the replica on ``store_id``; if it leads, the leader is transferred first."""

    region_id: RegionId
    store_id: StoreId


@dataclass(frozen=True, slots=True)
class TransferLeaderOp:
    """transfer-leader: make the voter on ``store_id`` the leader."""

    region_id: RegionId
    store_id: StoreId


@dataclass(frozen=True, slots=True)
class TransferPeerOp:
    """transfer-peer: move the replica from one store to the other; it keeps its role."""

    region_id: RegionId
    from_store_id: StoreId
    to_store_id: StoreId


@dataclass(frozen=True, slots=True)
class SplitRegionOp:
    """split-region: split in halves (SCAN, APPROXIMATE), or at ``keys`` (USEKEY; in the encoding that PD uses)."""

    region_id: RegionId
    policy: SplitPolicy = SplitPolicy.SCAN
    keys: tuple[bytes, ...] = ()


@dataclass(frozen=True, slots=True)
class ScatterRegionOp:
    """scatter-region: as ScatterRegion for one region."""

    region_id: RegionId
    group: str = ""


@dataclass(frozen=True, slots=True)
class MergeRegionOp:
    """merge-region: merge the region into ``target_id``, which adjoins it."""

    region_id: RegionId
    target_id: RegionId


OperatorSpec = (
    AddPeerOp
    | AddLearnerOp
    | RemovePeerOp
    | TransferLeaderOp
    | TransferPeerOp
    | SplitRegionOp
    | ScatterRegionOp
    | MergeRegionOp
)

# ---------------------------------------------------------------- calls: schedulers, stores, settings


@dataclass(frozen=True, slots=True)
class ListSchedulers:
    """Answer: tuple of SchedulerView, by name."""


@dataclass(frozen=True, slots=True)
class AddScheduler:
    """Add the scheduler ``name``. evict-leader-scheduler needs a store and may be added for several stores.

    Answer: None. Errors: INVALID_VALUE if the name is unknown, naming the known ones, or if the scheduler exists.
    """

    name: str
    store_id: StoreId | None = None


@dataclass(frozen=True, slots=True)
class RemoveScheduler:
    """Remove the scheduler ``name``; "evict-leader-scheduler-7" removes it for store 7 only. Answer: None."""

    name: str


@dataclass(frozen=True, slots=True)
class PauseScheduler:
    """Pause the scheduler ``name``, or "all", for ``delay_s`` seconds; 0 resumes it. Answer: None.

    A restart of PD ends the pause.
    """

    name: str
    delay_s: int


@dataclass(frozen=True, slots=True)
class RemoveStore:
    """Remove a store from the cluster: it becomes Offline, its replicas move away, then it becomes a Tombstone.

    Answer: StoreMeta with the new state; also if the store is Offline already.
    Errors: UNKNOWN if fewer stores than max-replicas would stay Up, naming the numbers; STORE_TOMBSTONE.
    """

    store_id: StoreId


@dataclass(frozen=True, slots=True)
class CancelRemoveStore:
    """Make an Offline store Up again. Answer: StoreMeta. Errors: UNKNOWN if it is not Offline; STORE_TOMBSTONE."""

    store_id: StoreId


@dataclass(frozen=True, slots=True)
class DrainMachine:
    """Remove all stores of a machine. They become Offline in one step, and later Tombstones in one step.

    Answer: MachineStatus; also if it is being drained, or was. Errors: INVALID_VALUE if it is unknown or needed;
    NOT_BOOTSTRAPPED while PD knows too little to tell.
    """

    name: str
    ignores_zones: bool = False


@dataclass(frozen=True, slots=True)
class CancelDrain:
    """Make a machine's Offline stores Up again. Answer: MachineStatus. Errors: INVALID_VALUE if it has none."""

    name: str


@dataclass(frozen=True, slots=True)
class ListMachines:
    """Answer: tuple of MachineStatus, by name."""


@dataclass(frozen=True, slots=True)
class BuryStores:
    """Make lost stores tombstones at once, whatever they held. They are refused if they come back. Answer: None.

    Errors: INVALID_VALUE if one of them was heard a moment ago; then nothing changes.
    """

    store_ids: tuple[StoreId, ...]


@dataclass(frozen=True, slots=True)
class RemoveTombstones:
    """Delete the records of tombstone stores. Answer: tuple of their ids."""


@dataclass(frozen=True, slots=True)
class SetStoreLabels:
    """Set labels of a store; a value "" deletes the label, ``replace_all`` deletes all others. Answer: StoreMeta."""

    store_id: StoreId
    labels: tuple[tuple[str, str], ...]
    replace_all: bool = False


@dataclass(frozen=True, slots=True)
class SetStoreWeight:
    """Set a store's weights: a store of weight 2 gets twice as much as one of weight 1. Saved. Answer: None."""

    store_id: StoreId
    leader: float
    region: float


@dataclass(frozen=True, slots=True)
class SetStoreLimit:
    """Limit the peers per minute that are added to or removed from a store. Saved. Answer: None."""

    store_id: StoreId | None
    """None: all present and future stores (the setting store-limit)."""

    rate: float
    kind: str = ""
    """"add-peer", "remove-peer" or "": both."""


@dataclass(frozen=True, slots=True)
class GetStoreStatus:
    """Get the status of one store or of all, tombstones included. Answer: tuple of StoreStatus, by id."""

    store_id: StoreId | None = None


@dataclass(frozen=True, slots=True)
class GetScheduleConfig:
    """Get all settings. Answer: {"schedule": {...}, "replication": {...}} with kebab-case names.

    As in PD's answers, durations are texts ("30m") and location-labels is a comma-separated text.
    """


@dataclass(frozen=True, slots=True)
class SetScheduleConfig:
    """Change settings while PD runs, all of them or none; the changes are saved. Answer: None.

    ``changes`` are pairs of name and value. A name may begin with "schedule." or "replication."; a value may be a text
    such as "30m". Errors: INVALID_VALUE with the nearest name or the valid values.
    """

    changes: tuple[tuple[str, Any], ...]


@dataclass(frozen=True, slots=True)
class Why:
    """Explain what scheduling does about a region, a store or the region of a key. Exactly one of them is given.

    Answer: one or two sentences (str). Errors: REGION_NOT_FOUND; UNKNOWN for an unknown store.
    """

    region_id: RegionId | None = None
    store_id: StoreId | None = None
    key: bytes | None = None


SchedulingCall = (
    ScatterRegion
    | SplitRegions
    | SplitAndScatterRegions
    | GetOperator
    | ListOperators
    | AddOperator
    | AddOrder
    | GetOrder
    | CancelOperator
    | ListSchedulers
    | AddScheduler
    | RemoveScheduler
    | PauseScheduler
    | RemoveStore
    | CancelRemoveStore
    | DrainMachine
    | CancelDrain
    | ListMachines
    | BuryStores
    | RemoveTombstones
    | SetStoreLabels
    | SetStoreWeight
    | SetStoreLimit
    | GetStoreStatus
    | GetScheduleConfig
    | SetScheduleConfig
    | Why
)

# ---------------------------------------------------------------- answers


class OperatorStatus(IntEnum):
    """Numbers of pdpb.OperatorStatus."""

    SUCCESS = 0
    TIMEOUT = 1
    CANCEL = 2
    REPLACE = 3
    RUNNING = 4


@dataclass(frozen=True, slots=True)
class OperatorView:
    """An operator as tools show it."""

    region_id: RegionId
    desc: str
    """Its name, such as "balance-region"; official clients look for "scatter-region"."""

    brief: str
    """What it changes, such as "move peer: store 1 to store 4"."""

    kind: str
    """PD's names of its kinds, comma-separated: "leader", "region", "replica", "split", "admin"."""

    status: OperatorStatus
    reason: str
    """Why it ended without success; otherwise ""."""

    epoch: RegionEpoch
    """The region's epoch when the operator was created."""

    steps: tuple[str, ...]
    step_timeouts_s: tuple[int, ...]
    current_step: int
    """Index of the current step; len(steps) if all are done."""

    size_bytes: int
    created_at_ms: int
    started_at_ms: int
    ended_at_ms: int
    """0 while it runs."""

    stalled_s: int = 0
    """For how long it has made no progress; 0 unless that is too long."""

    warning: str = ""
    """Which failure the region no longer survives because of this manual order."""


@dataclass(frozen=True, slots=True)
class ScatterResult:
    """``finished_percentage`` is the share of regions that PD accepted for scattering."""

    finished_percentage: int
    failed_region_ids: tuple[RegionId, ...]


@dataclass(frozen=True, slots=True)
class SplitResult:
    """Share of the keys at which regions were split, and the ids of the new regions at these keys."""

    finished_percentage: int
    region_ids: tuple[RegionId, ...]
    scatter_finished_percentage: int = 0
    """Only of SplitAndScatterRegions."""


@dataclass(frozen=True, slots=True)
class SchedulerView:
    """A scheduler as tools show it."""

    name: str
    store_ids: tuple[StoreId, ...]
    """The stores of evict-leader-scheduler; empty for others."""

    paused_at_ms: int
    resume_at_ms: int
    """Both 0 unless it is paused."""

    status: str
    """"paused", "pending", "scheduling" or "normal", as in PD's diagnosis."""

    summary: str
    """Why its last run created no operator; "" if there is no reason to give."""


@dataclass(frozen=True, slots=True)
class MachineStatus:
    """The stores of a machine, taken together."""

    name: str
    state: str
    """Up, Disconnected, Down, draining or drained; Mixed if its stores differ."""

    host: str
    zone: str
    """Its labels, which may be empty."""

    addresses: tuple[str, ...]
    """Without ports."""

    stores: tuple[StoreId, ...]
    leaders: int
    replicas: int
    size_mib: int


@dataclass(frozen=True, slots=True)
class StoreStatus:
    """A store, its last heartbeat's statistics, and its replicas as PD knows them."""

    meta: StoreMeta
    state_name: str
    """Up, Disconnected, Down, Offline or Tombstone."""

    stats: StoreStats | None
    silence_ms: int | None
    """Time since the last heartbeat; None if there was none since PD started."""

    leader_count: int
    region_count: int
    """Number of its peers, of any role."""

    learner_count: int
    pending_peer_count: int
    leader_size_bytes: int
    region_size_bytes: int
    leader_weight: float
    region_weight: float
    leader_score: float
    region_score: float
    add_peer_limit: float
    """Peers per minute."""

    remove_peer_limit: float
    copy_address: str = ""
    """Address of a recently refused process with a copy of the store's data directory; "" if there was none."""

    space: SpaceState = SpaceState.ENOUGH


# ---------------------------------------------------------------- the effect


@dataclass(frozen=True, slots=True)
class SendOrder:
    """Send the order on the heartbeat stream of ``store_id``, which leads the region. Without a stream it is dropped.

    A lost order does no harm: the controller repeats it while the leader's reports show no progress.
    """

    store_id: StoreId
    order: RegionOrder
