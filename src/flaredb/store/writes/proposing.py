"""Turns the requests of a step into log entries and read rounds, one of each per region.

A region's writes may be delayed so that more of them share an entry. Most of an entry's cost does not depend on its
size: messages, steps and syncs on three stores. In a workload of 95 % reads a frame carries about two writes of a
region, and those two would pay the whole cost. So while at least ``coalesce_requests_min`` requests wait in the store
and an entry of the region is not committed yet, fewer than ``coalesce_writes_max`` writes wait until it is, or for
``coalesce_ms``, as in Nagle's algorithm (RFC 896). With few clients no write is delayed.

By the time a delayed write is proposed, the region or its leader may have changed since the write was checked. In that
case it is checked again (checks.py); it has had no effect so far.

In a store with many awake regions, heartbeats cost as much as the entries. So there an entry replaces the next
heartbeats of its region, unless the region is being read and needs them for its lease (docs/adr/0061).
"""

from __future__ import annotations

from flaredb.model.errors import StaleCommand
from flaredb.store.admission import admit, hold
from flaredb.store.expiry.timekeeping import depends_on_time
from flaredb.store.ranges.merging import continue_merges
from flaredb.store.reads import rounds
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.store.txn.deciding import decide_txns
from flaredb.store.writes.write import may_have_expiring, propose_writes


def propose(store: StoreState) -> None:
    """Propose the writes and start the read rounds of the touched regions. Propose delayed writes whose time is up.

    The steps of merges come first: a region must not get a write right before it is closed.
    """
    if store.merges.by_target:
        continue_merges(store)
    delays, touched = store.delays, store.touched
    if delays.delayed or delays.held_txns:
        delays.mark_due(store.now_ms, touched)
    saves_beats = len(store.awake) >= store.config.beatless_regions_min
    for region_id in touched:
        peer = store.awake.get(region_id)
        if peer is None:
            continue
        last_index = peer.last_index if saves_beats else 0
        if peer.writes.requests and not _is_delayed(store, peer):
            _propose_writes(store, peer)
        if peer.txns is not None and peer.txns.has_work():
            if store.now_ms < delays.held_until(region_id):
                delays.hold_txns(region_id)
            else:
                decide_txns(store, peer)
        if peer.reads.waiting:
            peer.reads.want_lease(store.now_ms + store.config.lease_kept_ms)
            rounds.confirm_by_lease(peer)
            rounds.start_round(peer, store.now_ms)
        elif saves_beats and peer.last_index > last_index and store.now_ms >= peer.reads.lease_wanted_until_ms:
            peer.node.postpone_heartbeat()


def release_delayed_writes(store: StoreState) -> None:
    """Let the next step propose the writes that waited for an entry which this step has committed."""
    for region_id in store.delays.delayed:
        if store.now_ms >= store.delays.held_until(region_id) and not _is_entry_under_way(store.awake[region_id]):
            store.touched.add(region_id)


def _is_delayed(store: StoreState, peer: Peer) -> bool:
    """True if the region's writes should wait for more of them, or if they are held."""
    if store.now_ms < store.delays.held_until(peer.region.id):
        store.delays.hold_writes(peer)
        return True
    config = store.config
    if (
        store.waiting_requests < config.coalesce_requests_min
        or len(peer.writes.requests) >= config.coalesce_writes_max
        or peer.writes.size_bytes >= config.coalesce_bytes_max
        or not peer.is_leader
        or not _is_entry_under_way(peer)
    ):
        return False
    return store.now_ms < store.delays.delay(peer, store.now_ms + config.coalesce_ms)


def _is_entry_under_way(peer: Peer) -> bool:
    return peer.node.committed < peer.last_index


def _propose_writes(store: StoreState, peer: Peer) -> None:
    if store.delays.delayed and store.delays.end(peer):
        for request in peer.writes.take():
            admit(store, request)
    for waiting in peer.writes.requests:
        if waiting.only_in_term and waiting.term != peer.term:
            for request in peer.writes.take():  # the leader has changed, and changed back, within this step
                admit(store, request)
            break
    if not store.time.is_known:
        _hold_timed(store, peer)
    doubt_ms = store.time.clock.doubt_ms
    for request in propose_writes(store.config, peer, store.outbox, store.now_ms, store.wall_ms, doubt_ms):
        hold(store, peer.parked, request, StaleCommand())


def _hold_timed(store: StoreState, peer: Peer) -> None:
    """Take out the writes that have to wait until the time is known."""
    may_expire = peer.stats.has_expiring or may_have_expiring(peer)
    for request in peer.writes.take():
        if depends_on_time(request.command, may_expire):
            store.time.hold(store, request)
        else:
            admit(store, request)
