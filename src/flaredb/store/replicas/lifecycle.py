"""Creation of replicas without a split, and destruction of replicas.

A replica is created when a leader or candidate of its region sends it a message. It is empty at first: it knows neither
its range nor its members, and waits for a snapshot. Only a message that contains its sender's range can create a
replica, and only while no other region of this store holds a key of that range: the parent of a split that is not
applied here yet would otherwise overlap it. A replica that was removed from this store is never created again: it could
vote twice in a term.

A replica is destroyed when it applies its own removal, when a member and PD say that it was removed (removal.py), or
when a later replica of its region on this store gets a message, which can only happen after the removal. Its data, log
and states are deleted in one batch that leaves a tombstone. The tombstone forbids replicas of the region with the same
or a lower id.
"""

from enum import Enum

from flaredb.engine.base import CF_META, CF_RAFT, Engine, WriteBatch
from flaredb.model.errors import RegionNotFound
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.keys import hard_state_key, install_key, raft_range, region_state_key, tombstone_key
from flaredb.model.region import Peer as PeerMeta
from flaredb.model.region import PeerRole, Region, RegionEpoch
from flaredb.raft import StorageError
from flaredb.store.messages import REPLICA_DESTROYED
from flaredb.store.replicas.peer import Peer
from flaredb.store.rows import wipe_range
from flaredb.store.state import StoreState
from flaredb.wire.states import (
    decode_merged_into,
    decode_tombstone,
    decode_tombstone_commit,
    encode_merged_tombstone,
    encode_tombstone,
)

NO_EPOCH = RegionEpoch(version=0, conf_ver=0)


class Creation(Enum):
    """How a new region of a split gets its replica on one store."""

    BY_SPLIT = 0
    """The split creates it."""

    BY_SNAPSHOT = 1
    """A snapshot brings it, or it was removed before the split was applied here. The split deletes the rows."""

    ID_TAKEN = 2
    """Not at all: its id belongs to another region. The rows stay, so that an operator can recover them."""


def empty_region(region_id: RegionId) -> Region:
    """The region of an empty replica, which knows only the id."""
    return Region(region_id, b"", b"", NO_EPOCH, ())


def empty_replica(peer_id: PeerId, store_id: StoreId) -> PeerMeta:
    """The metadata of an empty replica. It learns its real role from the snapshot."""
    return PeerMeta(peer_id, store_id, PeerRole.LEARNER)


def read_tombstone(engine: Engine, region_id: RegionId) -> tuple[PeerId, Region] | None:
    """The last replica of the region that was removed from this store, and the region as that replica knew it."""
    data = engine.get(CF_META, tombstone_key(region_id))
    return decode_tombstone(data) if data is not None else None


def last_commit(engine: Engine, region_id: RegionId) -> tuple[int, int]:
    """(index, term) of the last entry that the removed replica knew to be committed; zeros if it knew of none."""
    data = engine.get(CF_META, tombstone_key(region_id))
    return decode_tombstone_commit(data) if data is not None else (0, 0)


def merged_into(engine: Engine, region_id: RegionId) -> tuple[RegionId, int] | None:
    """The region that took the range of a region that was here, and its version since; None: there was no merge."""
    data = engine.get(CF_META, tombstone_key(region_id))
    return decode_merged_into(data) if data is not None else None


def is_known(store: StoreState, region_id: RegionId) -> bool:
    """True if this store has, or ever had, a replica of the region."""
    return (
        region_id in store.peers
        or store.engine.get(CF_META, tombstone_key(region_id)) is not None
        or store.engine.get(CF_RAFT, hard_state_key(region_id)) is not None
    )


def decide_creation(store: StoreState, region: Region) -> Creation:
    """Decide whether a split creates the replica of its new region here.

    It does not if there is an empty replica already: that may have voted, and the initial state that a split writes
    would forget the vote. If PD was restored from an old copy of its disk, the id may belong to a different region. A
    region always keeps some of its keys, so a region of that id that shares no key with the new one is different.
    """
    if not is_known(store, region.id):
        return Creation.BY_SPLIT
    peer, tombstone = store.peers.get(region.id), read_tombstone(store.engine, region.id)
    for known in (peer.region if peer is not None else None, tombstone[1] if tombstone is not None else None):
        if known is not None and known.peers and not known.overlaps(region):
            return Creation.ID_TAKEN
    return Creation.BY_SNAPSHOT


# ------------------------------------------------ destruction


def stage_destruction(peer: Peer, batch: WriteBatch) -> None:
    """Stage the deletion of everything that a replica has on disk, and its tombstone.

    Post: ``finish_destruction`` must follow once the batch is written.
    """
    stage_removal(peer.region, peer.meta.id, _committed(peer), batch)
    if peer.region.peers:
        peer.parts.index.add_stale(peer.region.start_key, peer.region.end_key, batch)
    if peer.removal.merged_into is not None:
        tombstone = encode_merged_tombstone(peer.meta.id, peer.region, *peer.removal.merged_into)
        batch.put(CF_META, tombstone_key(peer.region.id), tombstone)
    peer.is_destroyed = True


def stage_removal(region: Region, peer_id: PeerId, committed: tuple[int, int], batch: WriteBatch) -> None:
    """Stage the deletion of a replica and its tombstone. ``committed``: as in the tombstone, zeros if not known."""
    if region.peers:
        wipe_range(region.start_key, region.end_key, batch)
    start, end = raft_range(region.id)
    batch.delete_range(CF_RAFT, start, end)
    batch.delete(CF_META, region_state_key(region.id))
    batch.delete(CF_META, install_key(region.id))
    batch.put(CF_META, tombstone_key(region.id), encode_tombstone(peer_id, region, *committed))


def stage_merged(source: Peer, target: Region, batch: WriteBatch) -> None:
    """Stage the end of a replica whose range ``target`` takes in a merge. Its rows stay.

    Post: ``forget_replica`` must follow once the batch is written.
    """
    region_id = source.region.id
    start, end = raft_range(region_id)
    batch.delete_range(CF_RAFT, start, end)
    batch.delete(CF_META, region_state_key(region_id))
    batch.delete(CF_META, install_key(region_id))
    tombstone = encode_merged_tombstone(source.meta.id, source.region, target.id, target.epoch.version)
    batch.put(CF_META, tombstone_key(region_id), tombstone)
    source.is_destroyed = True


def _committed(peer: Peer) -> tuple[int, int]:
    """(index, term) of the last entry that the replica knows to be committed; zeros if its log does not have it."""
    committed = peer.node.committed
    try:
        return committed, peer.node.term_of(committed)
    except StorageError:
        return 0, 0


def finish_destruction(store: StoreState, peer: Peer, before: Region, reason: str) -> None:
    """Forget a replica whose deletion is written. ``before``: its region as the region map has it."""
    forget_replica(store, peer, before)
    store.note(REPLICA_DESTROYED, region_id=peer.region.id, peer_id=peer.meta.id, reason=reason)


def forget_replica(store: StoreState, peer: Peer, before: Region) -> None:
    """Forget a replica in memory, and answer its requests. What is on disk stays as it is."""
    region_id = peer.region.id
    store.replicas.remove(before)
    store.keep_read_counts(peer)
    store.touched.discard(region_id)
    store.installer.drop(peer)
    store.syncs.want()
    for request in peer.take_waiting() + [parked.request for parked in store.parked.take(region_id)]:
        store.answer(request, RegionNotFound(region_id, store.store_id))
    store.answer_undetermined(peer, peer.take_proposed())


def destroy(store: StoreState, peer: Peer, reason: str) -> None:
    """Destroy a replica at once, not as part of applying its log."""
    batch = store.engine.batch()
    stage_destruction(peer, batch)
    store.engine.write(batch)
    finish_destruction(store, peer, peer.region, reason)
