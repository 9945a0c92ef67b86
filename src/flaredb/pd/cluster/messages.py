"""Inputs and effects of the placement core. Calls about scheduling and their answers are in schedule_messages.py.

``PdCore.step(now_ms, wall_ms, inputs) -> list[Effect]`` runs to completion. The docstring of each call names the type
of its answer; any call may be answered by a PdError instead. An answer leaves only when everything written before it is
durable.
"""

from collections.abc import Callable
from dataclasses import field
from enum import IntEnum
from typing import Any, NamedTuple

from flaredb.model.clocks import ClockReport
from flaredb.model.cluster import NO_PROCESS, NodeState, RegionHeartbeat, StoreMeta, StoreProcess, StoreStats
from flaredb.model.damage import DamageReport
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.region import Region
from flaredb.model.restores import Restore
from flaredb.model.timestamps import NO_OFFSET, Offset
from flaredb.model.version_gaps import VersionGap
from flaredb.pd.cluster.schedule_messages import SchedulingCall, SendOrder
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.pd_states import HistoryReport, LogReport
from flaredb.wire.rule_sets import Exchange

# ---------------------------------------------------------------- errors


class PdErrorKind(IntEnum):
    """Why a call failed; numbers of pdpb.ErrorType (wire facts 2.10)."""

    UNKNOWN = 1
    NOT_BOOTSTRAPPED = 2
    STORE_TOMBSTONE = 3
    ALREADY_BOOTSTRAPPED = 4
    INCOMPATIBLE_VERSION = 5
    REGION_NOT_FOUND = 6
    DUPLICATED_ENTRY = 8
    """Another process runs as the same store."""

    INVALID_VALUE = 10
    REGIONS_NOT_CONTAIN_ALL_KEY_RANGE = 12


class PdError(Exception):
    """A refused call; the message says how to fix it. Raised inside the core, and returned as an answer's result."""

    def __init__(self, kind: PdErrorKind, message: str) -> None:
        super().__init__(message)
        self.kind = kind
        self.message = message

    def __eq__(self, other: object) -> bool:
        return isinstance(other, PdError) and (self.kind, self.message) == (other.kind, other.message)

    def __hash__(self) -> int:
        return hash((self.kind, self.message))


class PdBusy(PdError):
    """A call that is refused only for the moment: the same call may succeed a little later."""


class AddressTaken(PdError):
    """A store registers at the address of another store, ``holder``, which may still be running."""

    def __init__(self, holder: StoreMeta, message: str) -> None:
        super().__init__(PdErrorKind.UNKNOWN, message)
        self.holder = holder

    def __repr__(self) -> str:
        return f"PdError({self.kind.name}, {self.message!r})"


# ---------------------------------------------------------------- calls


@dataclass(frozen=True, slots=True)
class IsBootstrapped:
    """Answer: bool; also true while PD waits for enough stores to create its initial layout."""


@dataclass(frozen=True, slots=True)
class Bootstrap:
    """The first store registers and creates the first region. Answer: None."""

    store: StoreMeta
    region: Region
    process: StoreProcess = NO_PROCESS


@dataclass(frozen=True, slots=True)
class AllocIds:
    """Answer: the last of ``count`` new ids, which are consecutive (int)."""

    count: int = 1


@dataclass(frozen=True, slots=True)
class PutStore:
    """A store registers, or reports new addresses, labels or version. Answer: None."""

    store: StoreMeta
    process: StoreProcess = NO_PROCESS
    moved_out: frozenset[StoreId] = frozenset()
    """Stores whose recorded address belongs to another store now, as PD found by connecting to it."""

    is_copy: bool = False
    """True if another process of the same store answers at the store's recorded address."""


@dataclass(frozen=True, slots=True)
class GetStore:
    """Answer: StoreView."""

    store_id: StoreId


@dataclass(frozen=True, slots=True)
class GetAllStores:
    """Answer: tuple of StoreMeta, by id."""

    exclude_tombstones: bool = False


@dataclass(frozen=True, slots=True)
class ReportStore:
    """A store's heartbeat. Answer: StoreOrders."""

    stats: StoreStats
    process: StoreProcess = NO_PROCESS


@dataclass(frozen=True, slots=True)
class ReportRegion:
    """A leader's heartbeat. Answer: None if accepted; PdError if stale. SendOrder effects may follow."""

    heartbeat: RegionHeartbeat


@dataclass(frozen=True, slots=True)
class GetRegion:
    """Look up the region that holds ``key``. Answer: RegionRoute with a leader (maybe guessed), or None."""

    key: bytes


@dataclass(frozen=True, slots=True)
class GetPrevRegion:
    """Look up the region before the one that holds ``key``. Answer: as GetRegion."""

    key: bytes


@dataclass(frozen=True, slots=True)
class GetRegionById:
    """Answer: as GetRegion."""

    region_id: RegionId


@dataclass(frozen=True, slots=True)
class QueryRegions:
    """Many lookups at once. Answer: RegionsFound."""

    keys: tuple[bytes, ...] = ()
    prev_keys: tuple[bytes, ...] = ()
    ids: tuple[RegionId, ...] = ()


@dataclass(frozen=True, slots=True)
class KeyRange:
    """The keys in [start, end); an empty ``end`` means no upper bound."""

    start: bytes
    end: bytes


@dataclass(frozen=True, slots=True)
class ScanRegions:
    """List the regions that overlap the ranges, ascending, each once.

    Answer: tuple of RegionRoute; the leader is None if unknown.
    """

    ranges: tuple[KeyRange, ...]
    limit: int = 0
    """Maximum number of regions to return; 0: all."""

    must_cover: bool = False
    """Answer with an error if no known region holds some key of the ranges."""


@dataclass(frozen=True, slots=True)
class TakeTimestamps:
    """Answer: Timestamps."""

    count: int
    asked_us: int = 0
    """Unix time of the call in microseconds, by this member's clock."""
    stamp: Any = None
    """When its client sent it, by the client's clock. The member needs that to rely on its lease."""


@dataclass(frozen=True, slots=True)
class GetClusterConfig:
    """Answer: the replicas wanted per region (int)."""


@dataclass(frozen=True, slots=True)
class PutClusterConfig:
    """Answer: None."""

    max_replicas: int


@dataclass(frozen=True, slots=True)
class GetGcSafePoint:
    """Answer: the GC safe point (int); 0: never set."""


@dataclass(frozen=True, slots=True)
class GetGcState:
    """Answer: GcState."""

    is_poll: bool = False
    """A transactional client asks, not an operator."""


@dataclass(frozen=True, slots=True)
class CompareClocks:
    """A store's clock readings. Answer: PD's ClockReport; None if it compares no clocks."""

    store_id: StoreId
    report: ClockReport


@dataclass(frozen=True, slots=True)
class UpdateGcSafePoint:
    """AdvanceTxnSafePoint and AdvanceGcSafePoint in one. Answer: the highest GC safe point requested (int)."""

    safe_point: int
    holder: str = ""


@dataclass(frozen=True, slots=True)
class AdvanceTxnSafePoint:
    """Forbid reads below ``target``, or below the first barrier. Answer: AdvancedSafePoint."""

    target: int
    holder: str = ""


@dataclass(frozen=True, slots=True)
class AdvanceGcSafePoint:
    """Request a round of garbage collection up to ``target``, for a client. Answer: AdvancedSafePoint."""

    target: int


class FinishGc(NamedTuple):
    """End a round of PD's worker: stores may remove versions that only reads below ``target`` need. Answer: None."""

    target: int


class FailGc(NamedTuple):
    """A round of PD's worker has failed. Answer: None."""

    error: str


class EndGcBarrier(NamedTuple):
    """DeleteGcBarrier by an operator: its owner cannot set it again where it was."""

    name: bytes


@dataclass(frozen=True, slots=True)
class BeginGc:
    """Begin a round of garbage collection if one is requested or due. Answer: AdvancedSafePoint; None: neither."""

    life_ms_min: int = 0
    """A shorter gc-life-time counts as this."""

    interval_ms: int | None = None
    """A round is due after this time already, if that is sooner than usual."""


@dataclass(frozen=True, slots=True)
class SetGcBarrier:
    """Protect versions at or above ``ts`` from garbage collection for ``ttl_s`` seconds. Answer: GcBarrier."""

    name: bytes
    ts: int
    ttl_s: int
    holder: str = ""
    """Describes the caller to operators."""


@dataclass(frozen=True, slots=True)
class ReportBackup:
    """A backup of all data, as it was at this timestamp, is complete. Answer: None."""

    timestamp: int


@dataclass(frozen=True, slots=True)
class RaiseTimestamps:
    """Issue only timestamps above this one, so that readers see a restored backup. Answer: None."""

    timestamp: int
    offset_ms: int = 0
    """How far it was ahead of the clock when it was issued."""


@dataclass(frozen=True, slots=True)
class ChangeRuleSet:
    """Replace the data of a rule set by what ``change`` makes of it. Answer: RuleSet."""

    name: str
    change: Callable[[bytes], bytes]
    author: str
    description: str
    settles: bool = False
    """The result also replaces the conflicting rule sets."""


@dataclass(frozen=True, slots=True)
class ExchangeRuleSets:
    """A store says which rule sets it has. Answer: Exchange."""

    report: Exchange


@dataclass(frozen=True, slots=True)
class ReportDamage:
    """Answer: what the store has to wait for until it may be replaced, or ""."""

    report: DamageReport


@dataclass(frozen=True, slots=True)
class GetVersionGaps:
    """Answer: a list of VersionGap."""


@dataclass(frozen=True, slots=True)
class SetVersionGaps:
    """A restore replaces the versions of a range (hexadecimal keys), which then has these gaps. Answer: None."""

    start_key: str
    end_key: str
    gaps: tuple[VersionGap, ...]


@dataclass(frozen=True, slots=True)
class NoteRestore:
    """A restore begins or is over. Answer: the list of Restore that it covers."""

    restore: Restore | None
    """None changes nothing. The `kv import` of 0.11 sends it."""
    is_over: bool = False


@dataclass(frozen=True, slots=True)
class EndBackup:
    """A backup that PD has begun by itself has ended; ``error`` says why it failed, if it did. Answer: None."""

    place: str
    error: str
    log: str = ""
    """The continuous backup that it was to be a base of."""


@dataclass(frozen=True, slots=True)
class ReportHistory:
    """A backup is about to be published, or a fork was found. Answer: None."""

    report: HistoryReport


@dataclass(frozen=True, slots=True)
class SetTimeline:
    """Name the files of a database directory. If they were others before, this is a copy. Answer: None."""

    timeline: str


@dataclass(frozen=True, slots=True)
class ConfirmPlace:
    """An operator has set backup-place, and the location has passed its trial. Answer: None."""

    place: str
    is_empty: bool
    is_changed: bool = False


@dataclass(frozen=True, slots=True)
class ReportLog:
    """How far a follower of the continuous backup has come. Answer: LogRecord."""

    report: LogReport


@dataclass(frozen=True, slots=True)
class DeleteGcBarrier:
    """Answer: the deleted GcBarrier; None: there was none."""

    name: bytes


@dataclass(frozen=True, slots=True)
class UpdateServiceSafePoint:
    """TiKV's older form of setting a barrier; a ``ttl_s`` of 0 or less deletes it. Answer: the oldest GcBarrier."""

    service_id: bytes
    ttl_s: int
    safe_point: int
    holder: str = ""


@dataclass(frozen=True, slots=True)
class AskBatchSplit:
    """Allocate ids for ``count`` new regions, which a split of ``region`` will create. Answer: tuple of SplitIds."""

    region: Region
    count: int
    bounds: tuple[int, ...] = ()
    """Hashes of the split keys (model/bounds.py), unless the split is by size."""


@dataclass(frozen=True, slots=True)
class ReportBatchSplit:
    """Report an applied split: the resulting regions, ascending and adjacent. Answer: None."""

    regions: tuple[Region, ...]


Call = (
    IsBootstrapped
    | Bootstrap
    | AllocIds
    | PutStore
    | GetStore
    | GetAllStores
    | ReportStore
    | CompareClocks
    | ReportRegion
    | GetRegion
    | GetPrevRegion
    | GetRegionById
    | QueryRegions
    | ScanRegions
    | TakeTimestamps
    | GetClusterConfig
    | PutClusterConfig
    | GetGcSafePoint
    | GetGcState
    | UpdateGcSafePoint
    | AdvanceTxnSafePoint
    | AdvanceGcSafePoint
    | BeginGc
    | FinishGc
    | SetGcBarrier
    | DeleteGcBarrier
    | EndGcBarrier
    | FailGc
    | UpdateServiceSafePoint
    | ReportBackup
    | RaiseTimestamps
    | ChangeRuleSet
    | ExchangeRuleSets
    | ReportDamage
    | GetVersionGaps
    | SetVersionGaps
    | NoteRestore
    | EndBackup
    | ReportHistory
    | SetTimeline
    | ConfirmPlace
    | ReportLog
    | AskBatchSplit
    | ReportBatchSplit
    | SchedulingCall
)

# ---------------------------------------------------------------- answers


@dataclass(frozen=True, slots=True)
class StoreView:
    """A store and its last heartbeat's statistics, None before the first one."""

    meta: StoreMeta
    stats: StoreStats | None


@dataclass(frozen=True, slots=True)
class StoreOrders:
    """Answer to a store's heartbeat."""

    cluster_version: str
    node_state: NodeState


@dataclass(frozen=True, slots=True)
class RegionsFound:
    """Region ids in the order of the lookups, 0 where none was found, and the routes of all found regions."""

    key_ids: tuple[int, ...]
    prev_key_ids: tuple[int, ...]
    routes: tuple[Any, ...]
    """RegionRoute, each region once, with a leader (maybe guessed)."""


@dataclass(frozen=True, slots=True)
class Timestamps:
    """``count`` consecutive timestamps of one millisecond; ``logical`` is the counter of the last one."""

    physical_ms: int
    logical: int
    count: int
    offset: Offset = NO_OFFSET
    spare: int = 0
    """So many timestamps after the last one are given to nobody."""

    forked_ts: int = 0


@dataclass(frozen=True, slots=True)
class GcBarrier:
    """Protects versions at or above ``ts``. ``ttl_s`` is its remaining time."""

    name: bytes
    ts: int
    ttl_s: int


@dataclass(frozen=True, slots=True)
class AdvancedSafePoint:
    """A safe point before and after a call, and the barrier that has held it back, if one has."""

    old: int
    new: int
    blocked_by: bytes = b""
    description: str = ""


@dataclass(frozen=True, slots=True)
class GcState:
    """Both safe points, and the barriers that hold them back, sorted by name."""

    txn_safe_point: int
    gc_safe_point: int
    barriers: tuple[GcBarrier, ...]
    client_until_ms: int = field(default=0, compare=False)
    """Unix time until which PD leaves garbage collection to a client; 0: it does not."""


# ---------------------------------------------------------------- inputs


@dataclass(frozen=True, slots=True)
class Called:
    """A call from a client or store. Exactly one Answer returns its ``token``."""

    token: Any
    call: Call


@dataclass(frozen=True, slots=True)
class SyncDone:
    """Everything written before the Sync effect of this sequence number is durable."""

    sequence: int


Input = Called | SyncDone

# ---------------------------------------------------------------- effects


@dataclass(frozen=True, slots=True)
class Answer:
    """The answer to a call: what it documents, or a PdError (returned, not raised)."""

    token: Any
    result: Any


@dataclass(frozen=True, slots=True)
class Sync:
    """Make everything written so far durable, then pass SyncDone with the same sequence to the core."""

    sequence: int


@dataclass(frozen=True, slots=True)
class Note:
    """A log line. ``fields`` hold plain values."""

    event: str
    fields: tuple[tuple[str, Any], ...] = ()
    level: str = "INFO"


@dataclass(frozen=True, slots=True)
class Fatal:
    """The engine failed: stop the process with this exit status."""

    reason: str
    exit_status: int = 74


Effect = Answer | Sync | Note | SendOrder | Fatal
