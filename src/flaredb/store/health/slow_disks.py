"""What a store does about slow disks, its own and those of others. Slow links count alike (slow_links.py).

If a region has a majority on much faster stores, its replica on a stalling store steps aside: it hands leadership
over, and lets the others stand for election first. Otherwise another leader would not help, so everything waits for
the disks: followers respond to heartbeats during a sync, and elections get the time to make their votes durable.

None of this affects safety. Leadership moves by Raft's own transfer, which ends the lease, and elections only ever
begin later than they would have.
"""

from flaredb.engine.base import CF_META
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.keys import PROBE_KEY
from flaredb.model.region import Peer as PeerMeta
from flaredb.model.region import PeerRole, Region
from flaredb.raft import MessageType, majority
from flaredb.store.health.report import unheard_stores
from flaredb.store.health.slow_links import is_held_up
from flaredb.store.messages import RECOVERED, SLOW, UNHEARD
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.transfer_leader import transfer_leader
from flaredb.store.state import StoreState

STAND_LAST = 4
"""Election timeouts by which a replica that steps aside delays its candidacy. The others may be unable to lead."""

HANGING = 3
"""Election timeouts of waiting for one sync, after which leaders go even to stores that were slow a while ago."""

SYNCS_PER_ELECTION = 5
"""Candidate and voters each wait for a running sync and then for that of the vote; and one to spare."""

HELD_MESSAGES_MAX = 64
"""Messages of a replica that wait for the same stalled sync. Older ones are dropped, as a network may do."""

_RESPONSE = MessageType.MsgHeartbeatResponse


class SlowDisks:
    """Acts once per tick, before the replicas tick. While disks and links are fast it looks at no replica."""

    def __init__(self) -> None:
        self._delays_elections = False
        self._searched = 0
        """Readys that wait for syncs before this one were searched for heartbeat responses."""
        self._next_wake_ms = 0
        self._transfers: dict[RegionId, int] = {}
        """How many were begun during this stall."""
        self._unheard: tuple[StoreId, ...] = ()

    def tick(self, store: StoreState, running: int, last: int) -> None:
        """``running``, ``last``: sequences of the oldest sync that is not done (0: none), and of the newest sync."""
        speed = store.speed
        was_slow = speed.has_slow_disk
        speed.tick(store.now_ms, running)
        self._note_changes(store, was_slow)
        if speed.take_probe():
            _probe(store)
        if speed.waiting_ms:
            for region_id in sorted(store.syncs.waiting_regions):
                _respond_during_sync(store, store.awake[region_id], self._searched)
            self._searched = last
        is_delaying = speed.own.is_slow or speed.is_any_lagging or store.links.longest_delay_ms > 0
        if is_delaying or self._delays_elections:
            self._delays_elections = is_delaying
            for peer in store.awake.values():
                peer.node.delay_election(_election_delay_ticks(store, peer) if is_delaying else 0)
        if speed.is_stalling:
            self._hand_over(store)
        else:
            self._transfers.clear()

    def _note_changes(self, store: StoreState, was_slow: bool) -> None:
        speed = store.speed
        if speed.has_slow_disk and not was_slow:
            store.note(SLOW, level="WARNING", took_ms=speed.own.lag_ms)
        elif was_slow and not speed.has_slow_disk:
            store.note(RECOVERED)
        before, self._unheard = self._unheard, unheard_stores(store)
        if before != self._unheard:
            store.note(UNHEARD, level="DEBUG", count=len(self._unheard))

    def _hand_over(self, store: StoreState) -> None:
        is_crippled = store.speed.has_slow_links and not store.speed.are_links_supported
        for peer in store.awake.values():
            if peer.is_leader and not peer.node.is_transferring:
                successors = _successors(store, peer.region)
                # They take turns: one may install a snapshot, or be demoted by an entry that cannot be applied here.
                begun = self._transfers.get(peer.region.id, 0)
                first = begun % max(len(successors), 1)
                rotated = successors[first:] + successors[:first]
                # A neighbour on this side of the slow links has the longest log, but would be just as slow.
                beyond = [meta for meta in rotated if meta.store_id in store.speed.slow_links]
                choices = filter(None, (beyond, rotated))
                if any(transfer_leader(peer, each, is_hurried=store.speed.has_slow_links) is None for each in choices):
                    self._transfers[peer.region.id] = begun + 1
                    store.touched.add(peer.region.id)
            # Supported links deliver the pending writes in time. Leaving those behind could make them undetermined.
            if peer.node.is_transferring and is_crippled and is_held_up(store, peer):
                if steps_aside(store, peer.region):
                    peer.node.hurry_transfer()
                    store.touched.add(peer.region.id)
        if store.now_ms >= self._next_wake_ms:
            self._next_wake_ms = store.now_ms + store.speed.election_ms
            for region_id, replica in store.peers.items():
                if replica.is_leader and region_id not in store.awake and _successors(store, replica.region):
                    store.hibernation.wake_soon(region_id)


def steps_aside(store: StoreState, region: Region) -> bool:
    """True if this store is stalling, and the region can commit without it on much faster ones."""
    return store.speed.is_stalling and all(
        len(_faster(store, voters)) >= majority(len(voters)) for voters in (_voters(region), _outgoing_voters(region))
    )


def majority_lag_ms(store: StoreState, region: Region) -> int:
    """How long the fastest majority of a region's stores waits for a sync; 0 if no majority is heard."""
    return max(_lag_ms(store, _voters(region)), _lag_ms(store, _outgoing_voters(region)))


def _lag_ms(store: StoreState, voters: list[PeerMeta]) -> int:
    speed = store.speed
    lags = sorted(
        (speed.own if meta.store_id == store.store_id else speed.of(meta.store_id)).lag_ms
        for meta in voters
        if not store.liveness.is_silent(meta.store_id)
    )
    needed = majority(len(voters))
    return lags[needed - 1] if len(lags) >= needed else 0


def proposal_timeout_ms(store: StoreState, peer: Peer) -> int:
    """How long a proposed write waits before its result is reported as undetermined.

    A former leader normally learns the result from its successor at once. If it does not, its disk or its network
    hangs, and the client should go on with the new leader.
    """
    timeout_ms = store.config.write_timeout_ms
    if peer.is_leader or not peer.proposals:
        return timeout_ms
    slow_ms = SYNCS_PER_ELECTION * majority_lag_ms(store, peer.region) + store.links.longest_delay_ms
    return min(timeout_ms, HANGING * store.speed.election_ms + slow_ms)


def _voters(region: Region) -> list[PeerMeta]:
    return [meta for meta in region.peers if meta.role in (PeerRole.VOTER, PeerRole.INCOMING_VOTER)]


def _outgoing_voters(region: Region) -> list[PeerMeta]:
    """A joint configuration needs a majority of these, too. In any other they are the voters."""
    return [meta for meta in region.peers if meta.role in (PeerRole.VOTER, PeerRole.DEMOTING_VOTER)]


def _faster(store: StoreState, voters: list[PeerMeta]) -> list[PeerMeta]:
    return [
        meta
        for meta in voters
        if meta.store_id != store.store_id
        and not store.liveness.is_silent(meta.store_id)
        and store.speed.is_faster(meta.store_id)
    ]


def _successors(store: StoreState, region: Region) -> list[PeerMeta]:
    """The replicas that should lead instead of the one here."""
    if not steps_aside(store, region):
        return []
    speed, faster = store.speed, _faster(store, _voters(region))
    if speed.waiting_ms >= HANGING * speed.election_ms:
        return faster
    return [meta for meta in faster if not speed.of(meta.store_id).is_slow]


def _election_delay_ticks(store: StoreState, peer: Peer) -> int:
    tick_ms, leader_id = store.config.raftstore.raft_base_tick_interval_ms, peer.node.leader_id
    if peer.is_leader:
        return store.links.longest_delay_ms // tick_ms
    speed, delay_ms = store.speed, 0
    if steps_aside(store, peer.region):
        delay_ms = STAND_LAST * speed.election_ms
    elif peer.node.is_electing:
        delay_ms = SYNCS_PER_ELECTION * max(speed.own.lag_ms, majority_lag_ms(store, peer.region))
    elif speed.own.is_slow:
        delay_ms = speed.election_ms
    link_ms = store.links.delay_ms(peer.contacts.store_of.get(leader_id)) if leader_id else store.links.longest_delay_ms
    return (delay_ms + link_ms) // tick_ms


def _respond_during_sync(store: StoreState, peer: Peer, searched: int) -> None:
    """Send the heartbeat responses that wait for a long sync. Otherwise the leader would step down.

    They say nothing about the log, only about the term. A replica that steps aside keeps them: its leader should treat
    it as down, and neither count on it in a change of members nor send it snapshots.
    """
    if peer.node.is_vote_persisted and not steps_aside(store, peer.region):
        for waiting in reversed(peer.unsynced):
            store.outbox.add(peer, [message for message in waiting.messages if message.msg_type is _RESPONSE])
            waiting.messages = [message for message in waiting.messages if message.msg_type is not _RESPONSE]
            if waiting.sequence <= searched:
                break
    if peer.unsynced and store.speed.is_stalling:
        del peer.unsynced[-1].messages[:-HELD_MESSAGES_MAX]


def _probe(store: StoreState) -> None:
    """Write and sync a row. A sync with nothing to write may not reach the disk."""
    batch = store.engine.batch()
    batch.put(CF_META, PROBE_KEY, b"\x01")
    store.engine.write(batch)
    store.syncs.want()
