"""Requests that meet another transaction's lock wait here for it to go, instead of being repeated by their clients.

Every wait has a limit, because only a client finds out whether the holder is still alive.

Waits must not form cycles. Those of pessimistic locks are known to the deadlock detector. A transaction that
may have prewritten other keys waits only for the prewritten lock of an older one; of any other lock its client hears
at once. See docs/design/txn.md#waits.
"""

from typing import Any

from flaredb.model.commands import Request, TxnWrite
from flaredb.model.errors import ServerIsBusy
from flaredb.store.config import BUSY_BACKOFF_MS
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.store.txn.deadlocks import wait_begins, wait_ran_out, waits_ended
from flaredb.store.txn.intake import answer_as_read, txns_of
from flaredb.store.txn.latches import Pending, WaitReason
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.txn.answers import Locked, LockInfo, PairsAnswer
from flaredb.txn.commands import ConditionalWrite, Op, PessimisticLock, Prewrite
from flaredb.txn.range_locking import is_range_lock
from flaredb.txn.requests import LOCK_TTL_MS_MAX
from flaredb.txn.rows import encode_key
from flaredb.txn.times import is_expired
from flaredb.txn.versions import lock_on
from flaredb.wire.peers.messages import Wait

LOCK_WAIT_MS_MAX = 1_000
"""Longest wait of a pessimistic lock. Clients repeat the request then; the Rust and Python ones give up after 2 s."""

PREWRITE_WAIT_MS = 100
READ_WAIT_MS = 30
"""Long enough for a commit that is under way. Waits end at the next look at deadlines, up to 50 ms later."""

SMALL_TXN_KEYS = 256
"""A transaction with more keys in a region takes long to commit. Reads pass its locks instead of waiting."""


def lock_in_way(answer: object) -> LockInfo | None:
    """The first lock that keeps a prewrite or a pessimistic lock from its keys."""
    errors = getattr(answer, "errors", None)
    return errors[0].lock if errors and type(errors[0]) is Locked else None


def command_waits(store: StoreState, pending: Pending, lock: LockInfo) -> bool:
    """True if the command may wait for ``lock``."""
    command: Prewrite | PessimisticLock = pending.command
    if isinstance(command, PessimisticLock):
        return command.wait_timeout >= 0
    if command.for_update_ts or not command.may_wait or _is_abandoned(store, lock, command.start_ts):
        return False
    if type(command) is ConditionalWrite and pending.holder_ts not in (0, lock.start_ts):
        return False  # its keys may never be free all at once, so its client must lock them in turn
    return command.try_one_pc or (lock.op != Op.PESSIMISTIC_LOCK and lock.start_ts <= command.start_ts)


def await_lock(store: StoreState, peer: Peer, txns: RegionTxns, pending: Pending, lock: LockInfo) -> None:
    """Let a command wait for ``lock``. All its waits for locks share one time limit."""
    command, limit_ms = pending.command, PREWRITE_WAIT_MS
    if isinstance(command, PessimisticLock):
        limit_ms = min(command.wait_timeout or LOCK_WAIT_MS_MAX, LOCK_WAIT_MS_MAX)
        is_first_wait = txns.lock_queues.join(command, encode_key(lock.key), store.now_ms)
        if is_first_wait and is_expired(lock.start_ts, lock.ttl, max(store.read_times.max_ts, command.for_update_ts)):
            limit_ms = min(limit_ms, READ_WAIT_MS)  # its client asks the primary whether the holder is alive
    pending.awaited_until_ms = pending.awaited_until_ms or store.now_ms + limit_ms
    pending.awaited_since_ms, pending.holder_ts = store.now_ms, lock.start_ts
    pending.under_decision = None
    txns.await_lock(pending, None if is_range_lock(lock) else lock.key)
    if pending.until_ms <= store.now_ms:
        _expire(store, peer, txns, pending)
    elif isinstance(command, PessimisticLock) and not command.is_first_lock:
        pending.wait = Wait(command.start_ts, lock.start_ts, lock.key)
        wait_begins(store, pending.wait)


def expire_waits(store: StoreState, peer: Peer, txns: RegionTxns) -> None:
    """End the waits of a region whose time is up, for locks and for every other reason."""
    txns.expire_searches(store.now_ms)
    for pending in txns.expired(store.now_ms):
        if pending in txns.waiting and pending.until_ms <= store.now_ms:  # an earlier one may have woken it
            _expire(store, peer, txns, pending)
        store.touched.add(peer.region.id)
    waits_ended(store, txns)


def _expire(store: StoreState, peer: Peer, txns: RegionTxns, pending: Pending) -> None:
    """Tell the client which lock is in its way, or else that the store is busy."""
    request, reason = pending.request, pending.reason
    if reason is not WaitReason.LOCK:
        txns.drop(pending)
        text = f"the request has waited too long in region {peer.region.id} for {reason}"
        store.answer(request, ServerIsBusy(text, BUSY_BACKOFF_MS))
    elif type(request.command) is TxnWrite and not pending.is_passed_over:
        if pending.wait is not None:
            wait_ran_out(store)
        txns.drop(pending)
        txns.expect_return(pending, store.now_ms)
        store.contention.note_waited(pending.command.start_ts, store.now_ms)
        answer_as_read(peer, request, store.now_ms + store.config.read_timeout_ms)
    else:
        txns.resume(pending)  # it meets the lock again, and has no time left to wait


def add_waited_time(store: StoreState, pending: Pending) -> None:
    """Keep the time that a command has waited from shortening the life of the locks that it takes."""
    command = pending.command
    command.lock_ttl = min(command.lock_ttl + store.now_ms - pending.awaited_since_ms, LOCK_TTL_MS_MAX)
    pending.awaited_since_ms = 0
    store.contention.note_waited(command.start_ts, store.now_ms)


def read_waits(store: StoreState, request: Request, answer: Any) -> bool:
    """Let a read whose answer has an error wait, if that is the lock of a commit which is about to end."""
    peer = store.awake.get(request.region_id)
    errors = [value for _, value in answer.pairs] if type(answer) is PairsAnswer else [answer.error]
    lock = next((error.lock for error in errors if type(error) is Locked), None)
    if lock is None or peer is None or not peer.is_leader:
        return False
    read: Any = request.command
    store.contention.note_wait(read.command.version, lock, store.now_ms)
    txns = txns_of(peer)
    if txns.hurry():
        store.touched.add(request.region_id)
    resolved_locks = read.command.resolved_locks
    until_ms = request.deadline_ms - store.config.read_timeout_ms + READ_WAIT_MS
    if until_ms <= store.now_ms or lock.txn_size > SMALL_TXN_KEYS:
        return False
    if any(start_ts < lock.start_ts for start_ts in resolved_locks):
        return False  # it may be the validation of a serializable commit, which names its own locks
    encoded = encode_key(lock.key)
    present = lock_on(store.engine, encoded)  # a long read has seen the rows of an earlier step
    if present is None or present.start_ts != lock.start_ts or _is_abandoned(store, lock, 0):
        return False
    read.awaits_lock = True
    txns.await_unlock(request, lock.key, until_ms)
    store.with_deadlines.add(request.region_id)
    return True


def end_read_wait(store: StoreState, read: Any) -> None:
    """Count the time that a TxnRead has waited for a lock."""
    read.awaits_lock = False
    store.contention.note_waited(read.command.version, store.now_ms)


def _is_abandoned(store: StoreState, lock: LockInfo, known_ts: int) -> bool:
    """True if the lock's client is probably gone. Of pessimistic locks only the primary would tell."""
    now_ts = max(store.read_times.max_ts, known_ts)
    return lock.op != Op.PESSIMISTIC_LOCK and (not lock.ttl or is_expired(lock.start_ts, lock.ttl, now_ts))
