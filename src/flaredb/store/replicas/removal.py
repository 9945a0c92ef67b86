"""Destroys replicas that were removed from their region while they were unreachable.

Data is deleted only if three conditions hold: the replica neither leads nor hears a leader; a member of the region says
that it was removed, or sends a message to a later replica on this store; and PD knows a later membership without it. So
no single message or process can cause the deletion of a working replica, even if it is faulty or was restored from an
old copy of its disk.

The first to tell the replica makes it ask the other: after a member it asks PD, after PD it asks the members. The
check with members is a pre-vote request that none of them can grant.

A replica whose region was merged into another (merging.py) ends in the same way: a store where the merge is applied
says so, and PD knows another region that has its keys at a later version.
"""

from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.region import Peer as PeerMeta
from flaredb.model.region import Region, RegionEpoch
from flaredb.raft import Message, MessageType
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.hibernation.sleep import wake
from flaredb.store.messages import CheckRegion, RegionChecked
from flaredb.store.replicas.lifecycle import destroy, last_commit
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.wire.peers.envelopes import RaftEnvelope
from flaredb.wire.peers.messages import (
    MergeNotice,
    TombstoneNotice,
)

PD_REQUEST_MS_MIN = 1_000
"""Shortest time between two requests to PD about the same replica."""

ANY_PEER = PeerId(1)
"""Receiver of a request to a store whose replica, if it ever had one, is not known."""

_REFUSALS = {
    MessageType.MsgRequestVote: MessageType.MsgRequestVoteResponse,
    MessageType.MsgRequestPreVote: MessageType.MsgRequestPreVoteResponse,
}


# ------------------------------------------------ the removed replica


def miss_leader(store: StoreState, peer: Peer) -> None:
    """Ask PD about a replica that had no leader for long: it may have missed its own removal.

    A removed learner would never find out otherwise, because it never asks the members for votes.
    """
    _ask_pd(store, peer, store.config.raftstore.abnormal_leader_missing_duration_ms)


def on_range_wanted(store: StoreState, holder: Region) -> None:
    """Ask PD early about a replica without a leader whose keys a new replica needs: that one waits for its end."""
    peer = wake(store, store.peers[holder.id])
    if not _hears_leader(store, peer):
        _ask_pd(store, peer, PD_REQUEST_MS_MIN)


def _ask_pd(store: StoreState, peer: Peer, interval_ms: int) -> None:
    if store.now_ms - peer.asked_pd_ms >= interval_ms:
        peer.asked_pd_ms = store.now_ms
        store.emit(CheckRegion(peer.region.id, peer.region.start_key))


def on_tombstone(store: StoreState, notice: TombstoneNotice) -> None:
    """Handle the notice of a member that the replica here was removed."""
    peer = store.peers.get(notice.region_id)
    if peer is not None and peer.meta.id == notice.to_peer:
        # An empty replica has no epoch, so even a member that has yet to learn of it takes it for a removed one.
        if notice.epoch.conf_ver > peer.member_conf_ver:
            on_member_says_removed(store, peer, notice.from_store)


def on_merged(store: StoreState, notice: MergeNotice) -> None:
    """Handle the notice that the region was merged into another."""
    replica = store.peers.get(notice.region_id)
    if replica is None or replica.meta.id != notice.to_peer:
        return
    peer = wake(store, replica)
    if not _hears_leader(store, peer):
        peer.removal.merged_into = (notice.target_id, notice.target_version)
    on_member_says_removed(store, peer, notice.from_store)


def on_member_says_removed(store: StoreState, replica: Peer | Hibernated, from_store: StoreId) -> None:
    """Note that a member says so, and ask PD to confirm it."""
    peer = wake(store, replica)
    if _hears_leader(store, peer):
        store.dropped.count_refused()
        reason = "the replica leads, or hears its leader"
        store.note("removal not believed", region_id=peer.region.id, store_id=from_store, reason=reason)
        return
    peer.removal.by_member_tick = peer.node.ticks
    if not _destroy_if_sure(store, peer):
        _ask_pd(store, peer, PD_REQUEST_MS_MIN)


def on_region_checked(store: StoreState, checked: RegionChecked) -> None:
    """Handle PD's answer. If the replica is not in PD's later membership, ask the members to confirm it."""
    replica, region = store.peers.get(checked.region_id), checked.region
    if replica is None:
        return
    if region is None:
        region = checked.successor
        if region is None or not _was_merged(replica.region, region):
            return
    elif not replica.was_removed_by(region):
        return
    peer = wake(store, replica)
    if _hears_leader(store, peer):
        return
    peer.removal.by_pd_tick = peer.node.ticks
    if not _destroy_if_sure(store, peer):
        _ask_members(store, peer, region)


def _was_merged(region: Region, successor: Region) -> bool:
    """True if another region has the keys of this one at a later version."""
    return (
        successor.id != region.id
        and successor.epoch.version > region.epoch.version
        and successor.contains(region.start_key)
    )


def _hears_leader(store: StoreState, peer: Peer) -> bool:
    return peer.is_leader or peer.node.ticks_since_leader < store.config.raftstore.election_timeout_ticks_min


def is_surely_removed(peer: Peer) -> bool:
    """True if a member and PD have both said so since the replica last heard a leader."""
    node = peer.node
    return min(peer.removal.by_member_tick, peer.removal.by_pd_tick) >= node.ticks - node.ticks_since_leader


def _destroy_if_sure(store: StoreState, peer: Peer) -> bool:
    """Destroy the replica if it was surely removed. True if destroyed."""
    if not is_surely_removed(peer) or _is_needed(store, peer):
        return False
    destroy(store, peer, "a member and PD say that it was removed")
    return True


def _is_needed(store: StoreState, peer: Peer) -> bool:
    """True if the replica's rows may still be needed by the one here of the region that took its range.

    That one ends it, by its log or by a snapshot.
    """
    if peer.removal.merged_into is None:
        return False
    target_id, version = peer.removal.merged_into
    target = store.peers.get(target_id)
    return target is not None and target.region.epoch.version < version


def is_replaced_by(store: StoreState, region: Region, snapshot: Region) -> bool:
    """True if a region here was merged into the one of a snapshot, perhaps by way of others.

    Then its replica may end when the snapshot is installed.
    """
    for _ in range(len(store.peers)):
        peer = store.awake.get(region.id)
        if peer is None or peer.removal.merged_into is None or not is_surely_removed(peer):
            return False
        target_id, version = peer.removal.merged_into
        if target_id == snapshot.id:
            return snapshot.epoch.version >= version
        target = store.peers.get(target_id)
        if target is None:
            return False
        region = target.region
    return False


def _ask_members(store: StoreState, peer: Peer, current: Region) -> None:
    """Ask the current members according to PD, and those that the replica knows.

    A member answers a removed replica with a tombstone notice, and any other with a refusal. If the region was merged,
    there is no member, and it may have moved before: so its successor's stores and all others known here are asked.
    """
    own, term = peer.meta.id, peer.term + 1
    epoch = peer.region.epoch
    asked = dict.fromkeys((*current.peers, *peer.region.peers))
    if current.id != peer.region.id:
        stores = (
            *peer.contacts.store_of.values(),
            *(meta.store_id for meta in current.peers),
            *store.liveness.silent_for(0),
        )
        asked = dict.fromkeys((*peer.region.peers, *(PeerMeta(ANY_PEER, each) for each in stores)))
    for meta in asked:
        if meta.store_id != store.store_id:
            request = Message(MessageType.MsgRequestPreVote, meta.id, own, term)
            address = (own, store.store_id, meta.id, meta.store_id, epoch.conf_ver, epoch.version)
            store.outbox.put(RaftEnvelope(peer.region.id, *address, request))


# ------------------------------------------------ the members


def send_tombstone_notice(store: StoreState, envelope: RaftEnvelope, own_id: PeerId, region: Region) -> None:
    """Tell a removed replica that asks for votes that it was removed. Otherwise it would go on asking for ever."""
    if envelope.message.msg_type not in _REFUSALS:
        return
    notice = TombstoneNotice(
        store.store_id,
        envelope.from_store,
        region_id=region.id,
        from_peer=own_id,
        to_peer=envelope.from_peer,
        epoch=region.epoch,
    )
    store.outbox.put(notice)


def send_merge_notice(store: StoreState, envelope: RaftEnvelope, target_id: RegionId, version: int) -> None:
    """Tell a replica that asks for votes that its region was merged into another, which has this version since."""
    if envelope.message.msg_type not in _REFUSALS:
        return
    notice = MergeNotice(
        store.store_id,
        envelope.from_store,
        region_id=envelope.region_id,
        from_peer=envelope.to_peer,
        to_peer=envelope.from_peer,
        epoch=RegionEpoch(conf_ver=envelope.conf_ver, version=envelope.version),
        target_id=target_id,
        target_version=version,
    )
    store.outbox.put(notice)


def refuse_vote(store: StoreState, envelope: RaftEnvelope, region: Region) -> None:
    """Refuse a vote in the name of the replica that was here, with the last entry that it knew to be committed.

    A member can ask for its vote if it does not know that the removal is committed, for example because it lost power
    before it had that entry on disk. If it needs this vote for a quorum, no other store can tell it.
    """
    request = envelope.message
    answer = _REFUSALS.get(request.msg_type)
    index, term = last_commit(store.engine, envelope.region_id)
    if answer is None or not index:
        return
    own_term = request.term - 1 if request.msg_type is MessageType.MsgRequestPreVote else request.term
    refusal = RaftEnvelope(
        region.id,
        envelope.to_peer,
        store.store_id,
        envelope.from_peer,
        envelope.from_store,
        region.epoch.conf_ver,
        region.epoch.version,
        Message(answer, envelope.from_peer, envelope.to_peer, own_term, log_term=term, commit=index, reject=True),
    )
    store.outbox.put(refusal)
