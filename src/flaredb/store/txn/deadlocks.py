"""Detects deadlocks between transactions on all stores.

The store that leads the first region is the detector: it knows every wait for a lock, because the other stores report
when one begins or ends. It answers only if a wait closes a cycle. Messages can be lost, and the detector's memory is
lost when the first region changes its leader. Then the waits in a deadlock end by their time limit, and clients repeat
them.
"""

import hashlib
from collections.abc import Callable

from flaredb.model.ids import StoreId
from flaredb.model.keys import encode_memcomparable
from flaredb.store.messages import RefreshRoutes
from flaredb.store.state import StoreState
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.txn.answers import Deadlock, PessimisticLockAnswer, WaitForEntry
from flaredb.wire.peers.messages import (
    DeadlockFound,
    ExtraMessage,
    Wait,
    WaitsBegun,
    WaitsEnded,
)


def wait_begins(store: StoreState, wait: Wait) -> None:
    """Report a new wait to the detector."""
    if (detector := _detector(store)) is not None:
        _tell(store, WaitsBegun(store.store_id, detector, [wait]), on_waits_begun)


def wait_ran_out(store: StoreState) -> None:
    """Ask PD for the detector again: the wait may be part of a deadlock, and have been reported to a former one."""
    if store.region_map.find(b"") is None:
        store.emit(RefreshRoutes())


def waits_ended(store: StoreState, txns: RegionTxns) -> None:
    """Report to the detector which waits in a region have ended."""
    if txns.ended_waits:
        ended, txns.ended_waits = txns.ended_waits, []
        if (detector := _detector(store)) is not None:
            _tell(store, WaitsEnded(store.store_id, detector, ended), on_waits_ended)


def _tell[M: ExtraMessage](store: StoreState, message: M, handle: Callable[[StoreState, M], None]) -> None:
    """Send a message, or handle it at once if it is for this store."""
    if message.to_store == store.store_id:
        handle(store, message)
    else:
        store.outbox.put(message)


def _detector(store: StoreState) -> StoreId | None:
    """The store that leads the region with the lowest keys, as far as is known here."""
    first = store.region_map.find(b"")
    if first is not None:
        leader = store.peers[first.id].leader()
        return leader.store_id if leader is not None else None
    route = store.routes.first
    return route.leader.store_id if route is not None and route.leader is not None else None


def on_waits_begun(store: StoreState, begun: WaitsBegun) -> None:
    """As the detector, remember new waits, and answer those that close a cycle."""
    for wait in begun.waits:
        if cycle := store.waits.add(wait, store.now_ms):
            _tell(store, DeadlockFound(store.store_id, begun.from_store, cycle), on_deadlock)


def on_waits_ended(store: StoreState, ended: WaitsEnded) -> None:
    """As the detector, forget waits."""
    for wait in ended.waits:
        store.waits.remove(wait)


def on_deadlock(store: StoreState, found: DeadlockFound) -> None:
    """Refuse the lock whose wait has closed the cycle, if it still waits here."""
    wait = found.cycle[-1]
    encoded = encode_memcomparable(wait.key)
    region = store.region_map.find(encoded)
    peer = store.awake.get(region.id) if region is not None else None
    if peer is None or peer.txns is None:
        return
    for pending in peer.txns.waiting_at(encoded):
        if pending.wait is not None and (pending.wait.txn, pending.wait.key) == (wait.txn, wait.key):
            peer.txns.drop(pending)
            store.contention.note_conflict(wait.key, store.now_ms)
            store.answer(pending.request, PessimisticLockAnswer([_error(found.cycle)]))


def _error(cycle: list[Wait]) -> Deadlock:
    wait, held = cycle[-1], cycle[-2]
    chain = [WaitForEntry(each.txn, each.holder, each.key, key_hash(each.key)) for each in cycle]
    return Deadlock(wait.holder, wait.key, key_hash(held.key), chain)


def key_hash(key: bytes) -> int:
    """A number by which clients recognise one of their keys. It is the same on all stores."""
    return int.from_bytes(hashlib.blake2b(key, digest_size=8).digest(), "big")
