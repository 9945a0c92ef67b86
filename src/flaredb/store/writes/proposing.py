"""Turns the requests of a step into log entries and read rounds, one of each per region.

Writes may be delayed (batching.py). By the time a raw write is proposed, the region or its leader may have changed
since the write was checked. In that case it is checked again (checks.py); it has had no effect so far.
"""

from flaredb.model.errors import StaleCommand
from flaredb.store.expiry.timekeeping import depends_on_time
from flaredb.store.intake import admit, await_clock, await_region
from flaredb.store.ranges.merging import continue_merges
from flaredb.store.reads import follower_reads, read_index, rounds
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.store.txn.deciding import can_decide, decide_txns
from flaredb.store.writes.batching import must_wait
from flaredb.store.writes.long_values import take_proposable
from flaredb.store.writes.write import may_have_expiring, propose_writes


def propose(store: StoreState) -> None:
    """Propose the writes and start the read rounds of the touched regions. Propose delayed writes whose time is up.

    The steps of merges come first: a region must not get a write right before it is closed.
    """
    if store.merges.by_target:
        continue_merges(store)
    delays, touched = store.delays, store.touched
    store.value_budget.start_step(store.awake, touched)
    if delays.delayed:
        touched.update(delays.due(store.now_ms))
    for region_id in touched:
        peer = store.awake.get(region_id)
        if peer is None:
            continue
        if peer.writes.requests or (peer.txns is not None and peer.txns.has_work()):
            if not must_wait(store, peer):
                delays.end(region_id)
                if peer.writes.requests:
                    _propose_writes(store, peer)
                if peer.txns is not None and peer.txns.has_work():
                    decide_txns(store, peer)
        elif delays.delayed:
            delays.end(region_id)
        if peer.reads.waiting:
            rounds.confirm_by_lease(peer, store.time.clock)
            read_index.confirm_by_askers(peer)
            follower_reads.start_round(store, peer)


def can_propose(store: StoreState, peer: Peer) -> bool:
    """True if the next step can propose writes that have waited, for an entry or for its latches."""
    has_writes = peer.writes.requests and not peer.writes.lacks_room
    has_work = has_writes or (peer.txns is not None and peer.txns.has_work() and can_decide(peer))
    return bool(has_work) and not peer.is_destroyed and not must_wait(store, peer)


def _is_check_outdated(peer: Peer) -> bool:
    return not peer.is_leader or peer.writes.checked_for != (peer.term, peer.region.epoch.version)


def _propose_writes(store: StoreState, peer: Peer) -> None:
    if _is_check_outdated(peer):
        for request in peer.writes.take():
            admit(store, request)
    if not store.time.is_known:
        _park_timed(store, peer)
    queue, doubt_ms = take_proposable(store, peer), store.time.clock.doubt_ms
    for request in propose_writes(store.config, peer, queue, store.outbox, store.now_ms, store.wall_ms, doubt_ms):
        store.value_budget.release(request)
        await_region(store, request, StaleCommand())


def _park_timed(store: StoreState, peer: Peer) -> None:
    """Take out the writes that have to wait until the time is known."""
    may_expire = peer.stats.has_expiring or may_have_expiring(peer)
    for request in peer.writes.take():
        if depends_on_time(request.command, may_expire):
            await_clock(store, request)
        else:
            admit(store, request)
