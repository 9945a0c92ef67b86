"""Reads and buries the replicas in the engine of a store that does not run."""

from dataclasses import dataclass

from flaredb.engine.base import CF_META, CF_RAFT, Engine
from flaredb.model.cluster import NO_STORE
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.keys import (
    CLEANUP_KEY,
    REGION_STATES_END,
    REGION_STATES_START,
    apply_state_key,
    decode_region_state_key,
    hard_state_key,
    install_key,
    log_key,
)
from flaredb.model.region import Region
from flaredb.store.replicas.bootstrap import read_store_ident
from flaredb.store.replicas.lifecycle import empty_region, stage_removal
from flaredb.store.txn.range_records import load_range_records
from flaredb.txn.range_records import RangeRecords
from flaredb.wire.records import StateCorrupted, load_record
from flaredb.wire.states import ApplyState, decode_hard_state, decode_region


@dataclass(slots=True)
class DiskReplica:
    """A replica on disk."""

    region_id: RegionId
    region: Region | None = None
    """None: its record is damaged."""

    peer_id: int = 0
    """0: not known."""

    term: int = 0
    last_index: int = 0
    applied_index: int = 0
    is_installing: bool = False
    """The rows of a snapshot were being written."""

    damage: str = ""
    """What cannot be read; "" if all can."""

    commit_index: int = 0
    """Entries up to here are committed; later ones may be."""

    range_records: RangeRecords | None = None


def read_replicas(engine: Engine) -> list[DiskReplica]:
    """All replicas, by region id. Errors: EngineError."""
    ident = read_store_ident(engine)
    store_id = ident[1] if ident is not None else NO_STORE
    return [
        _read_replica(engine, store_id, decode_region_state_key(key), value)
        for key, value in engine.scan(CF_META, REGION_STATES_START, REGION_STATES_END)
    ]


def _read_replica(engine: Engine, store_id: StoreId, region_id: RegionId, data: bytes) -> DiskReplica:
    replica = DiskReplica(region_id)
    try:
        replica.region = decode_region(data)
        peer = replica.region.peer_on(store_id)
        replica.peer_id = peer.id if peer is not None else 0
        hard_data, apply_data = (
            engine.get(CF_RAFT, hard_state_key(region_id)),
            engine.get(CF_RAFT, apply_state_key(region_id)),
        )
        if hard_data is None or apply_data is None:
            raise StateCorrupted("it has no Raft state")
        hard_state = decode_hard_state(hard_data)
        replica.term, replica.commit_index = hard_state.term, hard_state.commit
        replica.applied_index = replica.last_index = load_record(apply_data, ApplyState).applied_index
    except StateCorrupted as error:
        replica.damage = str(error)
    try:
        replica.range_records = load_range_records(engine, region_id)
    except StateCorrupted as error:
        replica.damage = replica.damage or f"its range locks and range tombstones cannot be read: {error}"
    replica.is_installing = engine.get(CF_META, install_key(region_id)) is not None
    start, end = log_key(region_id, 0), log_key(region_id, 2**64 - 1)
    for key, _ in engine.scan(CF_RAFT, start, end, reverse=True, limit=1, keys_only=True):
        replica.last_index = int.from_bytes(key[-8:], "big")
    return replica


def bury_replica(engine: Engine, replica: DiskReplica, peer_id: PeerId) -> None:
    """Delete a replica durably and leave its tombstone, so that it never comes back under the same id.

    The rows of a replica whose region record is damaged stay: nobody knows its range. They are deleted when another
    replica takes the range. Errors: EngineError.
    """
    batch = engine.batch()
    stage_removal(replica.region or empty_region(replica.region_id), peer_id, (0, 0), batch)
    batch.delete(CF_META, CLEANUP_KEY)  # so the next start prunes the whole index
    engine.write(batch)
    engine.sync()
