"""A store's records on disk, except users' data.

Records are MessagePack arrays behind one version byte. Log entries are a fixed header and the unchanged payload.
"""

import struct
from typing import Annotated

import msgspec

from flaredb.model.commands import DATA_CFS
from flaredb.model.ids import ClusterId, PeerId, RegionId, StoreId
from flaredb.model.region import Merge, MergeRole, Peer, PeerRole, Region, RegionEpoch
from flaredb.raft import Entry, EntryType, HardState
from flaredb.wire.records import StateCorrupted, dump_record, load_record

_Count = Annotated[int, msgspec.Meta(ge=0)]


class StoreIdent(msgspec.Struct, array_like=True, frozen=True):
    """The cluster and the store that a data directory belongs to."""

    cluster_id: _Count
    store_id: _Count


StoredSize = tuple[_Count, _Count, float, int]
"""(bytes, keys, 0.0, 0). Records of 0.5 to 0.8 have the state of their own estimate in the last two."""

_Step = Annotated[int, msgspec.Meta(gt=0)]

SampleCursor = tuple[Annotated[int, msgspec.Meta(ge=0, lt=len(DATA_CFS))], bytes]
"""A column family and a key."""


class ApplyState(msgspec.Struct, array_like=True):
    """Positions up to which the log is applied and truncated; written in the same batch as the data.

    Invariant: truncated_index <= applied_index; log entries in (truncated_index, last] are on disk.
    """

    applied_index: _Count
    truncated_index: _Count
    truncated_term: _Count
    is_indexed: bool = False
    """The index of changes knows of all that was applied. Records from before 0.5 lack this field."""

    size: StoredSize | None = None
    """Of the region's rows at the applied index; None: unknown. Records from before 0.5 lack it too."""

    crc_sample: tuple[_Step, SampleCursor | None] | None = None
    """The step and cursor of a byte sample that only 0.9 has changed."""

    sample: tuple[_Step, SampleCursor | None, bool] | None = None
    """The step and cursor of the byte sample, and whether it is complete. Records from before 0.10 lack it.

    Without either field, the sampled rows are outdated.
    """


class _HardState(msgspec.Struct, array_like=True):
    term: _Count
    vote: _Count
    commit: _Count


class _PlainRegion(msgspec.Struct, array_like=True):
    id: _Count
    start_key: bytes
    end_key: bytes
    version: _Count
    conf_ver: _Count
    peers: list[tuple[_Count, _Count, int]]


class _Region(_PlainRegion, array_like=True):
    """A region's record with the merge that it takes part in. Written only while there is one."""

    merge: tuple[int, _Count, _Count, _Count, bytes, bytes, _Count] | None = None
    """(role, other region, the source's version, conf_ver, start and end, index)."""


class _SnapshotRegion(_Region, array_like=True):
    """A region as a snapshot describes it. Snapshots from before 0.6 lack the last field."""

    safe_point: _Count = 0


class Tombstone(msgspec.Struct, array_like=True, frozen=True):
    """A replica that was removed from this store. No replica of the region with this id or a lower one comes back."""

    peer_id: _Count
    region: bytes
    """The region when the replica was removed (encode_region); without peers if the replica never knew them."""

    index: _Count = 0
    term: _Count = 0
    """Position of the last entry that the replica knew to be committed; 0: none, or written by an older version."""


class MergedTombstone(Tombstone, array_like=True, frozen=True):
    """The tombstone of a replica whose region was merged into another."""

    target_id: _Count = 0
    """The region that took the range of this one; 0: the replica was removed."""

    target_version: _Count = 0
    """That region's version since then."""


def encode_store_ident(cluster_id: ClusterId, store_id: StoreId) -> bytes:
    return dump_record(StoreIdent(cluster_id, store_id))


def decode_store_ident(data: bytes) -> tuple[ClusterId, StoreId]:
    """Errors: StateCorrupted."""
    ident = load_record(data, StoreIdent)
    return ClusterId(ident.cluster_id), StoreId(ident.store_id)


def encode_hard_state(state: HardState) -> bytes:
    return dump_record(_HardState(state.term, state.vote, state.commit))


def decode_hard_state(data: bytes) -> HardState:
    """Errors: StateCorrupted."""
    state = load_record(data, _HardState)
    return HardState(state.term, state.vote, state.commit)


def encode_region(region: Region) -> bytes:
    peers: list[tuple[int, int, int]] = [(peer.id, peer.store_id, int(peer.role)) for peer in region.peers]
    epoch, merge = region.epoch, region.merge
    fields = (region.id, region.start_key, region.end_key, epoch.version, epoch.conf_ver, peers)
    if merge is None:
        return dump_record(_PlainRegion(*fields))
    of, at = merge.epoch, (merge.start_key, merge.end_key, merge.index)
    return dump_record(_Region(*fields, (int(merge.role), merge.region_id, of.version, of.conf_ver, *at)))


def decode_region(data: bytes) -> Region:
    """Errors: StateCorrupted."""
    record = load_record(data, _Region)
    try:
        peers = tuple(Peer(PeerId(peer), StoreId(store), PeerRole(role)) for peer, store, role in record.peers)
        merge = _merge(*record.merge) if record.merge is not None else None
    except ValueError as error:
        raise StateCorrupted(f"region record {record.id}: {error}") from error
    if not all(peer.id and peer.store_id for peer in peers):
        raise StateCorrupted(f"region record {record.id}: a member without an id or a store")
    epoch = RegionEpoch(version=record.version, conf_ver=record.conf_ver)
    return Region(RegionId(record.id), record.start_key, record.end_key, epoch, peers, merge)


def encode_snapshot_region(region: Region, safe_point: int) -> bytes:
    """What ``decode_region`` reads, with the GC safe point of the store that sends the snapshot."""
    data = encode_region(region)
    record = load_record(data, _SnapshotRegion)
    record.safe_point = safe_point
    return dump_record(record) if safe_point else data


def decode_snapshot_safe_point(data: bytes) -> int:
    """Errors: StateCorrupted."""
    return load_record(data, _SnapshotRegion).safe_point


def _merge(role: int, region_id: int, version: int, conf_ver: int, start: bytes, end: bytes, index: int) -> Merge:
    return Merge(
        MergeRole(role), RegionId(region_id), RegionEpoch(version=version, conf_ver=conf_ver), start, end, index
    )


def encode_tombstone(peer_id: PeerId, region: Region, index: int = 0, term: int = 0) -> bytes:
    return dump_record(Tombstone(peer_id, encode_region(region), index, term))


def encode_merged_tombstone(peer_id: PeerId, region: Region, target_id: RegionId, target_version: int) -> bytes:
    """The tombstone of a replica whose region was merged into another."""
    return dump_record(MergedTombstone(peer_id, encode_region(region), 0, 0, target_id, target_version))


def decode_merged_into(data: bytes) -> tuple[RegionId, int] | None:
    """The region that took the range of the replica's region in a merge, and its version since then; None: the replica
    was removed. Errors: StateCorrupted."""
    record = load_record(data, MergedTombstone)
    return (RegionId(record.target_id), record.target_version) if record.target_id else None


def decode_tombstone(data: bytes) -> tuple[PeerId, Region]:
    """Errors: StateCorrupted."""
    record = load_record(data, Tombstone)
    return PeerId(record.peer_id), decode_region(record.region)


def decode_tombstone_commit(data: bytes) -> tuple[int, int]:
    """(index, term) of the last entry that the replica knew to be committed. Errors: StateCorrupted."""
    record = load_record(data, Tombstone)
    return record.index, record.term


def encode_install(snapshot_name: str) -> bytes:
    """Name of the received snapshot that is being installed in a region."""
    return dump_record(snapshot_name)


def decode_install(data: bytes) -> str:
    """Errors: StateCorrupted."""
    return load_record(data, str)


_LOG_HEADER = struct.Struct(">QB")


def encode_log_entry(entry: Entry) -> bytes:
    """Term and type, then the payload. Pre: the entry has no context (asserted)."""
    assert not entry.context, "the store writes no entry context"
    return _LOG_HEADER.pack(entry.term, entry.entry_type) + entry.data


def decode_log_entry(index: int, value: bytes) -> Entry:
    """Errors: StateCorrupted."""
    if len(value) < _LOG_HEADER.size:
        raise StateCorrupted(f"log entry {index} has {len(value)} bytes, its header alone needs {_LOG_HEADER.size}")
    term, kind = _LOG_HEADER.unpack_from(value)
    try:
        return Entry(EntryType(kind), term, index, value[_LOG_HEADER.size :])
    except ValueError as error:
        raise StateCorrupted(f"log entry {index}: {error}") from error
