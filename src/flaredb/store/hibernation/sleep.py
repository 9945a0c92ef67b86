"""Regions that hibernate: without ticks, heartbeats or steps they cost nothing but a little memory.

How a region begins to hibernate:

1. A leader whose region had nothing to do for ``idle_elections`` election timeouts sets ``hibernate`` in its
   heartbeats, provided that all members on stores that are alive hold its whole log.
2. A follower that has nothing to do either, and whose log ends at the leader's commit index, hibernates at once and
   sets ``hibernate`` in its response.
3. The leader hibernates once all members on stores that are alive do, if they are a quorum together with it.

What wakes a replica: a request, any Raft message other than those heartbeats and responses, an order or answer of PD,
the shutdown of its store; and a store that becomes unreachable, comes back or restarts (store_liveness.py), if it is
the leader's, or for a leader that of any member. A follower that wakes sends its leader a heartbeat response; a leader
that wakes sends heartbeats at its next tick. So the whole region wakes.

Correctness does not depend on who hibernates. A leader that was replaced meanwhile serves nothing: a request wakes it,
its lease is over (raft/quiet.py), and its reads need a round. A follower that wakes counts the ticks since its
leader's store was heard as ticks without a leader, so the region gets a new leader as soon as if it had been awake.

Two duties remain. Hibernating leaders report their regions to PD at PD's interval. And the store asks PD about one
hibernating replica after the other whether it still is a member: if the message that would have woken it was lost and
it was removed right afterwards, nobody would ever write to it again. See docs/design/leaders.md#hibernation.
"""

from flaredb.model.ids import PeerId, StoreId
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.messages import CheckRegion
from flaredb.store.ranges.split_check import outgrown
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.compact_log import is_compactable
from flaredb.store.state import StoreState
from flaredb.store.watches.watching import is_unwatched
from flaredb.wire.peers.envelopes import Beat

# ------------------------------------------------ begin


def count_idle(store: StoreState, peer: Peer, ticks_max: int) -> None:
    """Count a tick in which this leader had nothing to do. After ``ticks_max`` it tries to hibernate."""
    peer.idle.ticks += 1
    if peer.idle.ticks >= ticks_max:
        peer.idle.wants_hibernate = _can_hibernate(store, peer) and peer.node.is_matched_by(_alive_members(store, peer))
        _hibernate_if_accepted(store, peer)


def accept_hibernate(store: StoreState, peer: Peer, commit: int) -> bool:
    """Hibernate if this follower can: its leader wants to, and is at commit index ``commit``. False if it cannot."""
    node = peer.node
    if node.last_index != commit or peer.is_leader or not _can_hibernate(store, peer):
        return False
    if store.liveness.is_silent(peer.contacts.store_of.get(node.leader_id)):
        return False
    _hibernate(store, peer)
    return True


def on_accepted(store: StoreState, peer: Peer, member: int) -> None:
    """Hibernate if ``member``, which does, was the last one that this leader waited for."""
    if peer.idle.wants_hibernate:
        peer.idle.accepted_by |= {member}
        _hibernate_if_accepted(store, peer)


def on_awake(peer: Peer, member: int) -> None:
    """Wait for ``member`` again: a message that was still on its way has woken it."""
    peer.idle.accepted_by -= {member}


def _hibernate_if_accepted(store: StoreState, peer: Peer) -> None:
    if not peer.idle.wants_hibernate:
        return
    alive = _alive_members(store, peer)
    if peer.idle.accepted_by.issuperset(alive) and _can_hibernate(store, peer) and peer.node.is_matched_by(alive):
        _hibernate(store, peer)


def _alive_members(store: StoreState, peer: Peer) -> list[int]:
    """The other members, except those on stores that are away."""
    own = peer.meta.id
    return [meta.id for meta in peer.region.peers if meta.id != own and not _is_away(store, meta.store_id)]


def _is_away(store: StoreState, other: StoreId) -> bool:
    return store.liveness.is_silent(other) or store.speed.is_as_if_down(other)


def _can_hibernate(store: StoreState, peer: Peer) -> bool:
    """True if nothing here waits for a tick, a message or a sync."""
    region_id = peer.region.id
    return (
        store.config.raftstore.hibernate_regions
        and not store.is_leaving
        and peer.is_initialised
        and peer.region.merge is None
        and peer.install is None
        and not peer.blocked_until
        and not peer.proposals
        and not peer.writes
        and region_id not in store.delays.delayed
        and region_id not in store.parked.queues
        and not peer.unsynced
        and peer.split is None
        and not peer.transfer_was_running
        and peer.reads.is_idle()
        and (peer.txns is None or peer.txns.is_idle())
        and region_id not in store.touched
        and region_id not in store.syncs.waiting_regions
        and region_id not in store.syncs.unsaved_changes
        and peer.node.is_settled()
        and not (peer.is_leader and (is_compactable(store.config, peer) or outgrown(store.split_checks.limits, peer)))
    )


def _hibernate(store: StoreState, peer: Peer) -> None:
    peer.idle.end()
    keeps_node = peer.is_leader and len(_alive_members(store, peer)) + 1 < len(peer.region.peers)
    if keeps_node:
        peer.storage.forget()
    hibernated = Hibernated(peer, keeps_node)
    store.replicas.hibernate(hibernated)
    if hibernated.is_leader:
        store.hibernation.queue_report(hibernated)


# ------------------------------------------------ wake


def wake(store: StoreState, replica: Peer | Hibernated, from_peer: int = 0) -> Peer:
    """Wake a replica if it hibernates; call this before anything is done for it. ``from_peer``: the sender of the
    heartbeat that wakes it, if one does; that gets a response anyway. Errors: StateCorrupted, EngineError.
    """
    if isinstance(replica, Peer):
        return replica
    peer = replica.make_peer(store.parts)
    store.replicas.wake(peer)
    liveness = store.liveness
    if peer.is_leader:
        count_as_heard(store, peer)
        peer.node.resume(0, [meta.id for meta in peer.region.peers if _is_away(store, meta.store_id)])
        return peer
    leader_id = peer.node.leader_id
    leader_store = peer.contacts.store_of.get(leader_id)
    peer.node.resume(liveness.silent_ticks(leader_store))
    may_live = not liveness.is_silent(leader_store) or store.links.delay_ms(leader_store) > 0
    if leader_id != from_peer and leader_store is not None and may_live:
        store.outbox.put(_unsolicited_response(peer, leader_id, leader_store))
    return peer


def _unsolicited_response(peer: Peer, leader_id: int, leader_store: StoreId) -> Beat:
    """A heartbeat response that tells the leader that this follower is awake."""
    epoch, meta, node = peer.region.epoch, peer.meta, peer.node
    to = (PeerId(leader_id), leader_store)
    commit = node.committed
    return Beat(peer.region.id, meta.id, meta.store_id, *to, epoch.conf_ver, epoch.version, True, node.term, 0, commit)


def respond(replica: Peer | Hibernated, beat: Beat, commit: int, hibernate: bool) -> Beat:
    """The response to a leader's heartbeat. ``hibernate``: this replica does."""
    epoch = replica.region.epoch
    return Beat(
        beat.region_id,
        beat.to_peer,
        beat.to_store,
        beat.from_peer,
        beat.from_store,
        epoch.conf_ver,
        epoch.version,
        True,
        beat.term,
        beat.index,
        commit,
        hibernate,
    )


def is_known_to(replica: Hibernated, beat: Beat) -> bool:
    """True if a beat with ``hibernate`` set says nothing new to a replica that hibernates already."""
    if beat.term != replica.term or replica.is_leader is not beat.is_answer:
        return False
    return beat.is_answer or (beat.from_peer == replica.leader_id and beat.commit == replica.applied_index)


def wake_all(store: StoreState) -> None:
    """Wake every replica."""
    for replica in list(store.peers.values()):
        wake(store, replica)


def wake_affected(store: StoreState) -> None:
    """Wake the replicas that depend on a store that became silent, came back or restarted, WAKES_PER_STEP_MAX per step:
    a store may lead thousands of regions.
    """
    changed = set(store.liveness.take_changes())
    if changed and store.liveness.has_many:
        _count_earlier_silence(store, changed)
    if changed and len(store.awake) < len(store.peers):
        for region_id, replica in store.peers.items():
            if _depends_on(replica, changed):
                store.hibernation.wake_soon(region_id)
    for region_id in store.hibernation.take_wakes():
        if region_id in store.peers:
            wake(store, store.peers[region_id])


def _count_earlier_silence(store: StoreState, stores: set[StoreId]) -> None:
    """A follower that woke before its leader's store was suspected has counted only the ticks since then."""
    for peer in store.awake.values():
        leader_store = peer.contacts.store_of.get(peer.node.leader_id)
        if leader_store in stores:
            uncounted = store.liveness.silent_ticks(leader_store) - peer.node.ticks_since_leader - 1  # its tick follows
            if uncounted > 0:
                peer.node.resume(uncounted)


def _depends_on(replica: Peer | Hibernated, stores: set[StoreId]) -> bool:
    if isinstance(replica, Peer):
        return False
    if replica.is_leader:
        return any(meta.store_id in stores for meta in replica.region.peers)
    leader = replica.leader()
    return leader is not None and leader.store_id in stores


# ------------------------------------------------ periodic duties


def tick_liveness(store: StoreState) -> None:
    """Count the silence of other stores."""
    update_partners(store)
    store.liveness.tick()


def update_partners(store: StoreState) -> None:
    """Find the stores that share a region with this one, if members have changed."""
    partners = store.replicas.take_member_stores()
    if partners is not None:
        store.liveness.set_partners(partners - {store.store_id}, (each.region for each in store.peers.values()))
        store.time.clock.expect("peer", partners - {store.store_id})


def count_as_heard(store: StoreState, peer: Peer) -> None:
    """Members of a hibernating region send nothing themselves: they were heard when their stores were."""
    for meta in peer.region.peers:
        if not _is_away(store, meta.store_id):
            peer.contacts.hear(meta.id, store.now_ms)
        else:
            silent_ms = store.liveness.silent_ticks(meta.store_id) * store.config.raftstore.raft_base_tick_interval_ms
            peer.contacts.silent_since(meta.id, store.now_ms - silent_ms)


def report_all(store: StoreState) -> None:
    """Report every region that is led here to PD."""
    for replica in store.peers.values():
        if replica.is_leader:
            _report(store, replica)


def _report(store: StoreState, replica: Peer | Hibernated) -> None:
    if isinstance(replica, Hibernated) and replica.kept is not None:
        count_as_heard(store, replica.kept)
    store.report(replica)


def report_hibernated(store: StoreState) -> None:
    """Report the hibernating regions that are due to PD."""
    for replica in store.hibernation.take_reports(store.peers, store.now_ms):
        if replica.reports.next_ms <= store.now_ms:
            _report(store, replica)
        if is_unwatched(store, replica):
            store.hibernation.wake_soon(replica.region.id)  # to end the recording
        store.hibernation.queue_report(replica)


def check_membership(store: StoreState) -> None:
    """Ask PD about one hibernating replica after the other whether it still is a member (removal.py)."""
    region = store.hibernation.take_check(store.peers, store.now_ms)
    if region is not None:
        store.emit(CheckRegion(region.id, region.start_key))
