"""PD's records on disk: MessagePack arrays behind one version byte.

Regions are encoded by wire/states.py, as on stores.
"""

import msgspec

from flaredb.model.cluster import NodeState, StoreMeta, StoreProcess, StoreState
from flaredb.model.ids import StoreId
from flaredb.model.orders import OrderStatus
from flaredb.model.region import PeerRole, Region
from flaredb.model.restores import Ancestor
from flaredb.wire.records import StateCorrupted, dump_record, load_record


class PdIdent(msgspec.Struct, array_like=True, frozen=True):
    """The cluster's id: random, never 0, and never changed."""

    cluster_id: int
    member_id: int = 0
    """Id of PD itself in versions without replication; not used any more."""


class ClusterRecord(msgspec.Struct, array_like=True, frozen=True):
    """Facts about the cluster, written when it gets its first regions."""

    bootstrapped_at_ms: int
    """Unix milliseconds."""

    max_replicas: int
    cluster_version: str
    backed_up_at_ms: int = 0
    """The moment of the newest backup of all data, in unix milliseconds; 0: none."""


class BackupRecord(msgspec.Struct, array_like=True, frozen=True):
    """The end of the newest backup that PD has begun by itself."""

    place: str = ""
    ended_at_ms: int = 0
    """Unix milliseconds; 0: there was none."""

    error: str = ""
    """Why it failed; "": it did not."""

    log: str = ""
    """The continuous backup that it was to be a base of."""


class LogRecord(msgspec.Struct, array_like=True, frozen=True):
    """How far the continuous backup has come."""

    log: str = ""
    claimed_ts: int = 0
    """No follower of this cluster has written beyond this."""

    written_ts: int = 0
    saved_ts: int = 0
    """The last timestamp that the log can restore; 0: it has no base yet."""

    earlier_ts: int = 0
    """The same for the logs before it."""


class LogReport(msgspec.Struct, frozen=True):
    """What a follower tells PD. Without ``log`` it only asks, or tells of an error."""

    log: str = ""
    previous: str = ""
    """The log that PD knew, as far as the follower knows."""

    claimed_ts: int = 0
    written_ts: int = 0
    has_base: bool = False
    error: str = ""
    earlier_ts: int | None = None
    """Of a new log: the last timestamp that the place can still restore without it; 0: none."""

    lock_ts: int = 0
    """With ``error``: the start_ts of the transaction whose lock the log waits for; 0: there is none."""


CLAIMS_MAX = 200


class HistoryReport(msgspec.Struct, frozen=True):
    """What a process that writes backups tells PD (docs/design/backups.md#branches)."""

    claim: int = 0
    """The timestamp of a backup whose manifest it is about to write."""

    forked_place: str = ""
    branch: int = 0
    """That location has more of this branch than PD knows."""

    ancestors: tuple[Ancestor, ...] = ()
    """All of them, after the restore of a whole backup."""


class TimelineRecord(msgspec.Struct, array_like=True, frozen=True):
    """Which copy of a cluster this is, and where its backups must be found (docs/design/backups.md#branches)."""

    timeline: str = ""
    """Empty unless the cluster has been a database directory."""

    used_place: str = ""
    is_copy: bool = False
    """The timeline has changed, and has not written to PD's location since."""

    branch: int = 0
    claims: tuple[int, ...] = ()
    """The timestamps of the last CLAIMS_MAX backups, in whichever location."""

    forked_place: str = ""
    """Where a fork was found that no operator has acknowledged yet."""

    acknowledged_ts: int = 0
    """When an operator has last done that."""

    ancestors: tuple[Ancestor, ...] = ()
    left_place: str = ""
    """Where the fork was found, if the operator has chosen another location instead of acknowledging it."""


class BackupWriter(msgspec.Struct, frozen=True):
    """What PD tells a process that writes backups."""

    cluster_id: int = 0
    timeline: str = ""
    has_used_place: bool = False
    log: str = ""
    claimed_ts: int = 0
    """See LogRecord."""

    window_since: int = 0
    """The oldest timestamp that the continuous backup must keep; 0: all."""

    is_copy: bool = False
    branch: int = 0
    claims: tuple[int, ...] | None = None
    """See TimelineRecord. None: the process does not know them, so it cannot tell which backups are foreign."""

    acknowledged_ts: int = 0
    """0 unless the branch is a fork, and that is acknowledged."""

    ancestors: tuple[Ancestor, ...] = ()


class ServiceClaim(msgspec.Struct, array_like=True, frozen=True):
    """A GC barrier: the timestamp that it protects, and when it expires, in unix seconds; 0: never."""

    safe_point: int
    expires_at_s: int


class GcRecord(msgspec.Struct, array_like=True, frozen=True):
    """Garbage collection: the GC safe point, the barriers by name, and the txn safe point."""

    safe_point: int = 0
    services: dict[bytes, ServiceClaim] = {}  # msgspec copies the default
    txn_safe_point: int = 0
    client_until_ms: int = 0
    """Unix time until which PD leaves garbage collection to a client."""

    ended: dict[bytes, int] = {}
    """Barriers that an operator has ended, and below which timestamp they cannot be set again."""


class TsoRecord(msgspec.Struct, array_like=True, frozen=True):
    """The time of timestamps. It is void if a leader before 0.4.0 has saved another bound since."""

    bound_ms: int
    reached_ms: int
    """What timestamps showed when that bound was saved."""
    offset_ms: int = 0
    offset_since_ms: int = 0
    """See model.timestamps.Offset."""


class LayoutRecord(msgspec.Struct, array_like=True, frozen=True):
    """The initial layout of a cluster that has no regions yet, as the configuration of its first leader had it."""

    initial_stores: int
    split_keys: tuple[bytes, ...]


class ScheduleRecord(msgspec.Struct, array_like=True, frozen=True):
    """Scheduling settings in force, and what operators decided about stores and replicas."""

    settings: dict[str, str | bool | int | float] = {}
    """Kebab-case name -> value as in the configuration file; only values other than the default."""

    schedulers: dict[str, list[int]] | None = None
    """Scheduler -> the stores that it is limited to, if any; None: the default schedulers."""

    store_limits: dict[int, tuple[float, float]] = {}
    """Store -> peers per minute that may be added, and removed."""

    store_weights: dict[int, tuple[float, float]] = {}
    """Store -> weight for leaders, and for regions."""

    kept_learners: list[int] = []
    """Peers that an administrator added as learners."""

    buried_stores: list[int] = []
    """Removed stores of which PD keeps only the id, because ids are never used again."""

    is_complete: bool = False
    """False in records of older versions: ``settings`` has only what was changed while PD ran."""


class MoveRecord(msgspec.Struct, array_like=True, frozen=True):
    """What an operator that copies a region is to achieve."""

    desc: str
    kinds: list[str]
    priority: int
    """These three are the operator's."""

    added: dict[int, int]
    """Store -> the peer that is to become a voter there."""

    removed: list[int]
    """Peers."""

    leader: int = 0
    """The store that is to lead in the end; 0: any."""

    copied_from: int = 0
    """The region whose split is to make this one, until it has."""

    merge_into: int = 0
    """The region into which a manual order merges this one afterwards."""

    split_from: tuple[int, ...] = ()
    """The regions whose splits have made this one during the move."""

    @property
    def is_manual(self) -> bool:
        """True if it was requested, and is not PD's own decision."""
        return "ADMIN" in self.kinds

    def is_under_way(self, region: Region) -> bool:
        """True if something is left to do. A move of PD's own counts only once the region has a new replica."""
        new = [peer for peer in region.peers if peer.id == self.added.get(peer.store_id)]
        voters = sum(peer.role == PeerRole.VOTER for peer in new)
        is_left = voters < len(self.added) or any(peer.id in self.removed for peer in region.peers)
        return bool(self.merge_into) or (is_left and (bool(new) or self.is_manual or not self.added))


class OrderGoal(msgspec.Struct, array_like=True, frozen=True):
    """What a manual order is to achieve. Only one of the fields is set."""

    roles: dict[int, PeerRole | None] = {}
    """Store -> the role of its replica; None: it has none."""

    leader: int = 0
    merge_into: int = 0
    split_keys: tuple[bytes, ...] | None = None
    """Empty for a split in halves."""


class OrderRecord(msgspec.Struct, array_like=True, frozen=True):
    """A manual order and its outcome."""

    id: int
    region_id: int
    history_number: int
    """The number of the newest OperatorRecord when the order was given, or, once it has ended, at its end."""

    goal: OrderGoal | None
    """None while the order is queued, and after its end."""

    left: tuple[tuple[bytes, bytes], ...]
    regions: tuple[int, ...]
    """The key ranges that have not reached the goal, and their regions; 0 for one that PD does not know."""

    status: OrderStatus = OrderStatus.RUNNING
    reason: str = ""


class OperatorRecord(msgspec.Struct, array_like=True, frozen=True):
    """An ended operator: its number in the history, its row, and the fields of OperatorView."""

    number: int
    slot: int
    region_id: int
    names: tuple[str, str, str]
    status: int
    reason: str
    epoch: tuple[int, int]
    progress: tuple[tuple[str, ...], tuple[int, ...], int]
    size_mib: int
    times_ms: tuple[int, int, int]


class _Store(msgspec.Struct, array_like=True, frozen=True):
    id: int
    address: str
    peer_address: str
    status_address: str
    version: str
    labels: list[tuple[str, str]]
    state: int
    node_state: int
    start_timestamp_s: int
    deploy_path: str
    git_hash: str
    generation: int = 0
    process_token: int = 0
    replaced_by: int = 0
    silence_ms: int = 0
    release: str = ""
    is_unreported: bool = False


def encode_store(store: StoreMeta) -> bytes:
    """The store without its last heartbeat, which is not kept."""
    return dump_record(
        _Store(
            store.id,
            store.address,
            store.peer_address,
            store.status_address,
            store.version,
            list(store.labels),
            int(store.state),
            int(store.node_state),
            store.start_timestamp_s,
            store.deploy_path,
            store.git_hash,
            store.process.generation,
            store.process.token,
            store.replaced_by,
            store.silence_ms,
            store.process.release,
            store.is_unreported,
        )
    )


def decode_store(data: bytes) -> StoreMeta:
    """Errors: StateCorrupted."""
    record = load_record(data, _Store)
    try:
        state, node_state = StoreState(record.state), NodeState(record.node_state)
    except ValueError as error:
        raise StateCorrupted(f"store record {record.id}: {error}") from error
    return StoreMeta(
        StoreId(record.id),
        record.address,
        record.peer_address,
        record.status_address,
        record.version,
        tuple(record.labels),
        state,
        node_state,
        record.start_timestamp_s,
        0,
        record.deploy_path,
        record.git_hash,
        StoreProcess(record.generation, record.process_token, record.release),
        StoreId(record.replaced_by),
        record.silence_ms,
        record.is_unreported,
    )
