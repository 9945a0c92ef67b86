"""What a store does about full disks, its own and those of others (docs/design/disks.md#full-disks).

A region takes new data while a majority of its voters is on stores that are not full. Its leader then leaves a full
store, and a follower there stays behind once it has used half of its reserve. Without such a majority the leader
refuses new data, and the reserves serve for everything else.

None of this affects safety: a refused write never enters the log, and Raft allows any message to be lost.
"""

from enum import Enum

from flaredb.model.commands import (
    CHANGE_RANGES,
    COMPARE_AND_SWAP,
    DELETE,
    DELETE_RANGE,
    DROP_EXPIRED,
    MODIFY,
    SWAP_EXPIRING,
    LongWrite,
    Operation,
    TxnWrite,
    Write,
)
from flaredb.model.errors import DiskFull, ServerIsBusy
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.modify import Action
from flaredb.model.region import Region, has_majority
from flaredb.model.space import TOO_FULL
from flaredb.model.units import format_size
from flaredb.raft import Entry, EntryType, Message, MessageType
from flaredb.store.checks import LeaderUnknown
from flaredb.store.config import BUSY_BACKOFF_MS
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.transfer_leader import transfer_leader
from flaredb.store.state import StoreState
from flaredb.txn.commands import ConditionalWrite, Op, PessimisticLock, Prewrite
from flaredb.wire.entries import EntryCorrupted
from flaredb.wire.long_writes import WriteReader
from flaredb.wire.peers.envelopes import Beat, RaftEnvelope
from flaredb.wire.peers.messages import (
    ExtraMessage,
    PeerMessage,
)

MUTE_ELECTIONS = 6
"""A follower that stays behind responds to a heartbeat once in so many election timeouts: each response makes its
leader send the entries again."""


class Need(Enum):
    """What a write means for the disk."""

    GROWS = "adds data"
    BEGINS = "locks keys for a transaction that adds no data"
    ENDS = "deletes, or ends a transaction"


def need_of(command: Write | LongWrite | TxnWrite) -> Need:
    """Overwriting counts as growth: the old value stays on disk for a while."""
    if isinstance(command, Write):
        return Need.ENDS if all(map(_deletes, command.operations)) else Need.GROWS
    if isinstance(command, LongWrite):
        return Need.ENDS if command.is_deletion else Need.GROWS
    if isinstance(command.command, ConditionalWrite) and command.command.clauses.cancels:
        return Need.ENDS
    if isinstance(command.command, ConditionalWrite) and command.command.clauses.take:
        return Need.GROWS
    if isinstance(command.command, Prewrite):
        puts = any(each.op in (Op.PUT, Op.INSERT) for each in command.command.mutations)
        return Need.GROWS if puts and not command.command.may_use_reserve else Need.BEGINS
    return Need.BEGINS if isinstance(command.command, PessimisticLock) else Need.ENDS


def _deletes(operation: Operation) -> bool:
    if operation[0] == COMPARE_AND_SWAP or operation[0] == SWAP_EXPIRING:
        return operation[4] is None
    if operation[0] == MODIFY:
        return operation[3] == Action.REMOVE
    return operation[0] in (DELETE, DELETE_RANGE, DROP_EXPIRED, CHANGE_RANGES)


# ------------------------------------------------ leaders


def check_space(store: StoreState, peer: Peer, command: Write | LongWrite | TxnWrite, size_bytes: int) -> None:
    """Raise a RegionError unless the disks have room for a write. A full store tries to hand the region over.

    Pre: the replica leads, and the write is counted as waiting. Errors: DiskFull, ServerIsBusy, LeaderUnknown.
    """
    space = store.space
    if space.is_roomy_for_write(size_bytes, store.waiting_write_bytes):
        return
    disk = space.disk
    need, region = need_of(command), peer.region
    left_bytes = {Need.GROWS: disk.floor_bytes // 2, Need.BEGINS: disk.last_bytes, Need.ENDS: 0}[need]
    fits = space.fits(size_bytes, left_bytes)
    if not fits or (space.is_full and need is Need.GROWS):
        roomy = _able_stores(store, peer) - {store.store_id}
        if space.is_full and has_majority(region, roomy):
            if not peer.node.is_transferring:
                transfer_leader(peer, [meta for meta in region.peers if meta.store_id in roomy])
            raise LeaderUnknown(region.id, None)
        raise _refusal(store, region, size_bytes, need)
    if need is Need.GROWS and _full_stores(store, region) and not has_majority(region, _able_stores(store, peer)):
        raise _refusal(store, region, size_bytes, need)
    if not space.fits(store.waiting_write_bytes, left_bytes) and (peer.writes or peer.proposals):
        raise ServerIsBusy(f"the disk of store {store.store_id} has no room for all writes at once", BUSY_BACKOFF_MS)


def _refusal(store: StoreState, region: Region, size_bytes: int, need: Need) -> DiskFull:
    disk, full = store.space.disk, _full_stores(store, region)
    if full and store.store_id not in full and store.space.fits(size_bytes, disk.floor_bytes):
        names = ", ".join(map(str, full))
        where = f"the disk of store {names} is full" if len(full) == 1 else f"the disks of stores {names} are full"
        return DiskFull(full, f"{where}, and region {region.id} has no majority on others")
    sizes = f"{_size(disk.available_bytes)} of {_size(disk.capacity_bytes)} are left at {disk.path}"
    if store.space.is_full and need is Need.GROWS:
        reason = f"is full: {sizes}, and {_size(disk.reserve_bytes)} are its reserve"
    else:
        reason = f"is too full for a write of {size_bytes} bytes: {sizes}"
        if need is Need.BEGINS:
            reason += ". What transactions have deleted takes space until gc-life-time has passed"
    return DiskFull(sorted({*full, store.store_id}), f"the disk of store {store.store_id} {reason}")


def _size(size_bytes: int) -> str:
    shift = 20 if size_bytes >= 1 << 23 else 10
    return format_size(size_bytes >> shift << shift)


def _full_stores(store: StoreState, region: Region) -> list[StoreId]:
    space, own = store.space, store.store_id
    members = (meta.store_id for meta in region.peers)
    return sorted(each for each in members if (space.is_full if each == own else space.says_full(each)))


def _roomy_stores(store: StoreState, region: Region) -> set[StoreId]:
    """The region's stores that work and are not full."""
    members = {meta.store_id for meta in region.peers if not _is_away(store, meta.store_id)}
    return members.difference(_full_stores(store, region))


def _able_stores(store: StoreState, leader: Peer) -> set[StoreId]:
    """Those of them that do not wait for a snapshot, for which they may have no room."""
    progress, truncated = leader.node.progress, leader.storage.apply_state.truncated_index
    behind = (meta for meta in leader.region.peers if meta.id in progress and progress[meta.id].next_idx <= truncated)
    return _roomy_stores(store, leader.region).difference(meta.store_id for meta in behind)


def _is_away(store: StoreState, other: StoreId) -> bool:
    return store.liveness.is_silent(other) or store.speed.is_as_if_down(other)


def withhold_commits(store: StoreState) -> None:
    """Let leaders that cannot commit send entries to full stores as if these were not committed, which is always safe.

    A follower that stays behind sees only old entries, and would take them for proof that the others do without it.
    """
    for store_id, envelopes in store.outbox.by_store.items():
        if not store.space.says_full(store_id):
            continue
        for envelope in envelopes:
            if type(envelope) is not RaftEnvelope or envelope.message.msg_type is not MessageType.MsgAppend:
                continue
            peer, message = store.awake.get(envelope.region_id), envelope.message
            if peer is not None and message.entries and _cannot_commit(store, peer):
                message.commit = min(message.commit, message.index)


def _cannot_commit(store: StoreState, leader: Peer) -> bool:
    node = leader.node
    return node.committed < leader.last_index and (store.stuck.has_waited(leader) or not node.commit_to_current_term())


# ------------------------------------------------ followers


def drops_append(store: StoreState, peer: Peer, message: Message) -> bool:
    """True if a follower has no room for these entries."""
    space = store.space
    size_bytes = sum(len(entry.data) for entry in message.entries)
    if space.is_roomy_for(size_bytes):
        return False
    if not space.is_full and not space.fits(size_bytes, 0):
        space.note_lack()
    region, is_committed = peer.region, message.entries[0].index <= message.commit
    can_stay_behind = space.is_full and _can_do_without(store, region, is_committed)
    if can_stay_behind and not is_committed:
        # Only a commit proves that the others do without it. One that has room may wait for a snapshot.
        space.unmute(region.id)
        can_stay_behind = not space.is_needed(region.id, peer.last_index, store.now_ms, store.speed.election_ms)
    takes_data = not can_stay_behind and space.fits(space.taken_bytes, _unapplied_bytes(store))
    if takes_data or (space.fits(space.taken_bytes, 0) and not any(map(_grows, message.entries))):
        return False
    space.note_dropped(size_bytes)
    if can_stay_behind and is_committed:
        space.mute(region.id, store.now_ms + MUTE_ELECTIONS * store.speed.election_ms)
    return True


def _unapplied_bytes(store: StoreState) -> int:
    """About the size of the entries that are in the logs, and whose rows are yet to be written."""
    total = 0
    for peer in store.awake.values():
        storage = peer.storage
        if (count := storage.last - peer.applied_index) > 0:
            total += storage.log_size_bytes * count // max(storage.last - storage.apply_state.truncated_index, count)
    return total


def _can_do_without(store: StoreState, region: Region, is_committed: bool) -> bool:
    """True if the others have room for a majority. For what is committed it is enough that all of them work."""
    if has_majority(region, _roomy_stores(store, region) - {store.store_id}):
        return True
    others = {meta.store_id for meta in region.peers} - {store.store_id}
    return is_committed and has_majority(region, others) and not any(_is_away(store, other) for other in others)


def _grows(entry: Entry) -> bool:
    if entry.entry_type is not EntryType.EntryNormal or len(entry.data) < 2:
        return False
    try:
        reader = WriteReader(entry.data)
        return reader.left > 0 and not (_deletes(reader.take(1)[0]) and _only_deletes(entry.data))
    except EntryCorrupted:
        return True


def _only_deletes(data: bytes) -> bool:
    reader = WriteReader(data)
    return all(map(_deletes, reader.take(reader.left)))


def withhold_responses(store: StoreState) -> None:
    """Take the heartbeat responses of the followers that stay behind out of the outbox, unless they are needed."""
    for envelopes in store.outbox.by_store.values():
        envelopes[:] = [each for each in envelopes if not _is_withheld(store, each)]


def _is_withheld(store: StoreState, envelope: PeerMessage) -> bool:
    if isinstance(envelope, ExtraMessage) or envelope.region_id not in store.space.muted:
        return False
    if type(envelope) is Beat:
        if not envelope.is_answer:
            return False
    elif envelope.message.msg_type is not MessageType.MsgHeartbeatResponse:
        return False
    region_id = envelope.region_id
    peer = store.awake.get(region_id)
    if peer is not None and store.now_ms < store.space.muted[region_id] and _can_do_without(store, peer.region, True):
        return True
    store.space.unmute(region_id)
    return False


def refusal_of_snapshot(store: StoreState, region_id: RegionId, size_bytes: int, coming_bytes: int = 0) -> str | None:
    """Why there is no room for a snapshot, or None. ``coming_bytes``: the others that are being received.

    One that replaces a larger replica may use the reserve: that is how a follower that stayed behind learns of deletes.
    """
    disk, peer = store.space.disk, store.peers.get(region_id)
    is_there = peer is not None and bool(peer.region.peers)
    growth_bytes = size_bytes - peer.stats.size_bytes if peer is not None and is_there else size_bytes
    # Until it is installed it is both a file and rows. A small one goes through the write-ahead log, too.
    needed_bytes = 2 * (size_bytes + coming_bytes) + min(size_bytes, store.config.bulk_load_bytes_min)
    if growth_bytes <= 0 or needed_bytes <= disk.last_bytes:
        left_bytes = disk.last_bytes
    elif growth_bytes + coming_bytes <= disk.spare_bytes or (
        peer is not None and is_there and not _can_do_without(store, peer.region, is_committed=True)
    ):
        left_bytes = disk.floor_bytes
    else:
        left_bytes = disk.room_bytes + 1
    if needed_bytes + left_bytes <= disk.room_bytes:
        return None
    return (
        f"the disk of store {store.store_id} {TOO_FULL} of {size_bytes} bytes: "
        f"{_size(disk.available_bytes)} are left, and {_size(disk.reserve_bytes)} are its reserve"
    )
