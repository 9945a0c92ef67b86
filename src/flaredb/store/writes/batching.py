"""Decides whether a region's writes, raw or transactional, wait in order to share a log entry (docs/design/cores.md).

Most of an entry's cost does not depend on its size: messages, steps and syncs on three stores. So in a busy store a few
small writes wait for the entry before them, as in Nagle's algorithm (RFC 896). With few clients they do not wait.

The commit of an async commit's locks, or of secondary keys, only cleans up: the transaction is committed already, and
clients send it in the background. So it waits for another command of the region, if the store's last commit was soon
followed by a prewrite, of the same client or another. Whoever meets one of its locks ends the wait.
"""

from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.store.txn.latches import Pending
from flaredb.txn.commands import Commit
from flaredb.txn.rows import encode_key
from flaredb.txn.versions import lock_on

BUSY_DIVISOR = 4
"""A store that is short of CPU time delays writes with so many times fewer requests. Elsewhere that would only add the
wait for a disk or a link to each write."""

CLEAN_UP_MS = 10
"""How long a commit waits for another command. Watches hear of the transaction that much later."""

CLEAN_UPS_MAX = 64
COMMAND_KEYS_MAX = 16
"""A transactional command with more keys does not wait."""


def must_wait(store: StoreState, peer: Peer) -> bool:
    """True if the region's writes are paused, or wait for more. The store looks at it again when the time is up."""
    delays, region_id, now_ms = store.delays, peer.region.id, store.now_ms
    if now_ms < (until_ms := delays.paused_until(region_id)):
        delays.postpone(region_id, until_ms)
        return True
    if not peer.is_leader or (peer.txns is not None and (peer.txns.walks or peer.txns.deletions)):
        return False
    crowd = store.config.coalesce_requests_min // (BUSY_DIVISOR if store.load.is_busy else 1)
    if store.waiting_requests >= crowd and _are_few_behind_entry(store, peer):
        return now_ms < delays.delay(region_id, now_ms + store.config.coalesce_ms)
    return _only_clean_up(store, peer) and now_ms < delays.delay(region_id, now_ms + CLEAN_UP_MS)


def _are_few_behind_entry(store: StoreState, peer: Peer) -> bool:
    """An entry counts until it is committed and has released its latches, for which further commands may wait."""
    txns, config = peer.txns, store.config
    if peer.node.committed >= peer.last_index and (txns is None or not txns.in_log):
        return False
    count, size_bytes = len(peer.writes.requests), peer.writes.size_bytes
    for pending in txns.ready if txns is not None else ():
        if not pending.only_cleans_up:
            count += 1
            size_bytes += pending.request.command.size_bytes  # type: ignore[union-attr]
            if count >= config.coalesce_writes_max or len(pending.keys) > COMMAND_KEYS_MAX:
                return False
    return count < config.coalesce_writes_max and size_bytes < config.coalesce_bytes_max


def _only_clean_up(store: StoreState, peer: Peer) -> bool:
    txns = peer.txns
    if txns is None or peer.writes.requests or txns.is_hurried or store.delays.commit_gap_ms > CLEAN_UP_MS:
        return False
    if not 0 < len(txns.ready) == len(txns.waiting) <= CLEAN_UPS_MAX or type(txns.ready[-1].command) is not Commit:
        return False
    return all(pending.only_cleans_up or _cleans_up(store, pending) for pending in txns.ready)


def _cleans_up(store: StoreState, pending: Pending) -> bool:
    keys = pending.keys
    if type(pending.command) is Commit and len(keys) <= COMMAND_KEYS_MAX:
        lock = lock_on(store.engine, encode_key(keys[0]))
        if lock is not None and lock.start_ts == pending.command.start_ts:
            pending.only_cleans_up = lock.use_async_commit or lock.primary not in keys
    return pending.only_cleans_up
