"""Brings back regions that have lost the majority of their replicas for good, on an administrator's order.

No quorum can decide any more, so one replica that is left becomes the only member of its region, with its whole log.
What only the lost stores had acknowledged is gone. The epoch's conf_ver jumps, so that every store treats a lost
replica as outdated if it comes back after all. Where no replica is left, an empty region takes the place.

The other replicas that are left are removed like any replica that missed its removal (removal.py). PD then makes up the
missing ones.
"""

from dataclasses import replace

from flaredb.model.errors import ChangeRefused, RegionError, RegionNotFound
from flaredb.model.ids import RegionId
from flaredb.model.region import FORCED_CONF_VER_STEP, MergeRole, PeerRole, Region, RegionEpoch, has_majority
from flaredb.model.region import Peer as PeerMeta
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.hibernation.sleep import wake
from flaredb.store.messages import AdminReceived
from flaredb.store.replicas.bootstrap import write_region
from flaredb.store.replicas.comparison import StartComparison, rebuild_replica, start_comparison
from flaredb.store.replicas.lifecycle import forget_replica, is_known
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.raft_storage import write_initial_state
from flaredb.store.rows import wipe_range
from flaredb.store.state import StoreState
from flaredb.store.watches.gaps import stage_gap
from flaredb.store.writes.pause import PauseCommand, carry_out_pause
from flaredb.wire.admin import (
    REPLICAS_MAX,
    Command,
    CreateRegion,
    ForceSoleMember,
    ListReplicas,
    RebuildReplica,
    ReplicaState,
)
from flaredb.wire.records import StateCorrupted
from flaredb.wire.states import decode_region, encode_region


def on_admin(store: StoreState, received: AdminReceived) -> None:
    """Carry out an administrator's command and answer it."""
    command = received.command
    try:
        if isinstance(command, PauseCommand):
            result: object = carry_out_pause(store, command)
        elif isinstance(command, StartComparison):
            result = start_comparison(store, command.region_id)
        elif isinstance(command, RebuildReplica):
            result = rebuild_replica(store, command)  # type: ignore[func-returns-value]
        else:
            result = carry_out(store, command)
        store.reply_to(received.token, result)
    except RegionError as error:
        store.reply_to(received.token, error)


def carry_out(store: StoreState, command: Command) -> ReplicaState | list[ReplicaState]:
    """Carry out an administrator's command. Errors: RegionError."""
    if isinstance(command, ListReplicas):
        later = sorted(region_id for region_id in store.peers if region_id > command.after)
        return [replica_state(store, store.peers[region_id]) for region_id in later[:REPLICAS_MAX]]
    if isinstance(command, ForceSoleMember):
        return replica_state(store, force_sole_member(store, command))
    assert isinstance(command, CreateRegion), f"unknown command {command!r}"
    try:
        region = decode_region(command.region)
    except StateCorrupted as error:
        raise ChangeRefused(RegionId(0), f"the new region cannot be read: {error}") from error
    return replica_state(store, create_region(store, region))


def replica_state(store: StoreState, replica: Peer | Hibernated) -> ReplicaState:
    """What an administrator must know to choose among the replicas that are left."""
    if isinstance(replica, Hibernated):
        leader = replica.leader()
        last_term = replica.term  # a region hibernates only once its leader's first entry is applied everywhere
        has_leader = leader is not None and not store.liveness.is_silent(leader.store_id)
        is_whole = True
    else:
        last_term = replica.node.last_term
        has_leader = replica.is_leader or replica.hears_leader()
        is_whole = replica.is_initialised and replica.install is None
    return ReplicaState(
        encode_region(replica.region),
        replica.meta.id,
        last_term,
        replica.last_index,
        replica.applied_index,
        has_leader,
        is_whole,
        replica.stats.size_bytes,
    )


def force_sole_member(store: StoreState, order: ForceSoleMember) -> Peer:
    """Make the replica here the only member of its region. Errors: RegionNotFound, ChangeRefused."""
    region_id = RegionId(order.region_id)
    replica = store.peers.get(region_id)
    if replica is None:
        raise RegionNotFound(region_id, store.store_id)
    peer = wake(store, replica)
    before = peer.region
    _check_force(store, peer, order)
    member = PeerMeta(peer.meta.id, store.store_id, PeerRole.VOTER)
    epoch = RegionEpoch(before.epoch.version, before.epoch.conf_ver + FORCED_CONF_VER_STEP)
    after = replace(before, epoch=epoch, peers=(member,))
    batch = store.engine.batch()
    write_region(after, batch)
    stage_gap(after, None, after.start_key, after.end_key, batch)
    store.engine.write(batch)
    # Its node is made anew from the disk. What it had promised and not synced was never sent.
    forget_replica(store, peer, before)
    made = store.add_peer(after, first_start=False)
    made.stats.inherit(peer.stats, peer.stats.sample)  # it has the same rows
    store.note(
        "replica was made the only member of its region",
        "WARNING",
        region_id=region_id,
        peer_id=member.id,
        index=made.last_index,
        peers=[f"{meta.id}@{meta.store_id}" for meta in before.peers],
    )
    return made


def _check_force(store: StoreState, peer: Peer, order: ForceSoleMember) -> None:
    region = peer.region
    if not region.peers or peer.install is not None:
        raise ChangeRefused(region.id, "the replica here waits for a snapshot and has not all rows")
    if region.merge is not None and region.merge.role is MergeRole.SOURCE:
        raise ChangeRefused(region.id, f"it is being merged: region {region.merge.region_id} takes its range")
    if region.epoch.conf_ver != order.conf_ver:
        raise ChangeRefused(region.id, "they have changed since the plan was made; make a new one")
    if store.store_id in order.lost_stores:
        raise ChangeRefused(region.id, f"store {store.store_id} is named as lost, and answers")
    if has_majority(region, {meta.store_id for meta in region.peers} - set(order.lost_stores)):
        raise ChangeRefused(region.id, "a majority of them is not on the lost stores; start the others")
    if peer.is_leader or peer.hears_leader():
        reason = "it has a leader, or had one a moment ago; try again in some seconds"
        raise ChangeRefused(region.id, reason, is_temporary=True)


def create_region(store: StoreState, region: Region) -> Peer:
    """Create an empty region whose only member is here. Errors: ChangeRefused."""
    if [meta.store_id for meta in region.peers] != [store.store_id]:
        raise ChangeRefused(region.id, f"an empty region on store {store.store_id} has its only member there")
    others = store.region_map.overlapping(region.start_key, region.end_key)
    if others:
        raise ChangeRefused(region.id, f"region {others[0].id} of store {store.store_id} holds keys of it")
    if not store.is_started or is_known(store, region.id):
        raise ChangeRefused(region.id, f"store {store.store_id} knows a region of that id, or none at all yet")
    batch = store.engine.batch()
    wipe_range(region.start_key, region.end_key, batch)
    write_region(region, batch)
    write_initial_state(region, batch)
    stage_gap(region, None, region.start_key, region.end_key, batch)
    store.engine.write(batch)
    store.syncs.want()
    store.note("an empty region was created in the place of a lost one", "WARNING", region_id=region.id)
    return store.add_peer(region, first_start=True)
