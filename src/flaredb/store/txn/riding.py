"""Commands that wait a moment to share a log entry, because an entry costs as much as several commands.

The commit of an async commit's locks, or of secondary keys, only cleans up: the transaction is committed already, and
clients send it in the background. So it waits a moment for another command of the region. Whoever meets one of its
locks ends the wait. It is decided and answered as always, only later.

In a busy store, a few small commands of any kind also wait until the region's last entry is applied, as raw writes do
(writes/proposing.py).
"""

from __future__ import annotations

from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.store.txn.latches import Pending
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.txn.commands import Commit
from flaredb.txn.rows import encode_key
from flaredb.txn.versions import lock_on

RIDE_MS = 10
"""How long a commit waits for another command. Watches hear of the transaction that much later."""

RIDER_KEYS_MAX = 16
RIDERS_MAX = 64

BUSY_REQUESTS = 8
"""A store is busy if so many requests wait in it."""


def wait_for_last_entry(store: StoreState, peer: Peer, txns: RegionTxns) -> bool:
    """True if the commands that are ready wait until the last entry is applied, for RIDE_MS at most."""
    ready, config = txns.ready, store.config
    if (
        not txns.in_log
        or store.now_ms >= txns.proposed_ms + RIDE_MS
        or store.waiting_requests < BUSY_REQUESTS
        or len(ready) >= config.coalesce_writes_max
        or txns.walks
    ):
        return False
    size_bytes = 0
    for pending in ready:
        size_bytes += pending.request.command.size_bytes  # type: ignore[union-attr]
        if len(pending.keys) > RIDER_KEYS_MAX or size_bytes >= config.coalesce_bytes_max:
            return False
    store.delays.begin_ride(peer.region.id, store.now_ms + RIDE_MS)
    return True


def wait_for_ride(store: StoreState, peer: Peer, txns: RegionTxns) -> bool:
    """True if all that is ready can wait, and does so now. Otherwise the commits that have waited are ready, too."""
    ready = txns.ready
    if (
        ready
        and len(ready) + len(txns.riders) == len(txns.waiting) <= RIDERS_MAX
        and not (txns.is_hurried or txns.has_waiting_reads or txns.walks)
        and all(type(pending.command) is Commit for pending in ready)
        and all(_only_cleans_up(store, pending) for pending in ready)
    ):
        txns.riders += ready
        ready.clear()
        store.delays.begin_ride(peer.region.id, store.now_ms + RIDE_MS)
        return True
    txns.board()
    store.delays.end_ride(peer.region.id)
    return False


def end_rides(store: StoreState) -> None:
    """Let the commands go that have waited for long enough."""
    riding = store.delays.riding
    while riding:
        region_id, until_ms = next(iter(riding.items()))
        if until_ms > store.now_ms:
            return
        store.delays.end_ride(region_id)
        peer = store.awake.get(region_id)
        if peer is not None and peer.txns is not None and (peer.txns.hurry() or peer.txns.ready):
            store.touched.add(region_id)


def _only_cleans_up(store: StoreState, pending: Pending) -> bool:
    keys = pending.keys
    lock = lock_on(store.engine, encode_key(keys[0])) if len(keys) <= RIDER_KEYS_MAX else None
    if lock is None or lock.start_ts != pending.command.start_ts:
        return False
    return lock.use_async_commit or lock.primary not in keys
