"""Detects deadlocks between transactions on all stores.

The store that leads the first region is the detector: it knows every wait for a lock, because the other stores report
when one begins or ends. It answers only if a wait closes a circle. Messages can be lost, and the detector's memory is
lost when the first region changes its leader. Then the waits in a deadlock end by their time limit, and clients repeat
them.
"""

from __future__ import annotations

import hashlib
from enum import IntEnum

import msgspec

from flaredb.model.ids import PeerId, StoreId
from flaredb.model.keys import encode_memcomparable
from flaredb.raft import Message, MessageType
from flaredb.store.hibernation.store_liveness import NO_REGION
from flaredb.store.messages import RefreshRoutes
from flaredb.store.state import StoreState
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.store.txn.wait_graph import Wait
from flaredb.txn.answers import Deadlock, PessimisticLockAnswer, WaitForEntry
from flaredb.wire.envelopes import RaftEnvelope

_NOBODY = PeerId(0)


class _Kind(IntEnum):
    BEGUN = 0
    ENDED = 1
    DEADLOCK = 2


class _News(msgspec.Struct, array_like=True):
    """Content of a message about waits. For DEADLOCK, ``waits`` is the circle, and the last wait closed it."""

    kind: _Kind
    waits: list[Wait]


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(_News).decode


def wait_begins(store: StoreState, wait: Wait) -> None:
    """Report a new wait to the detector."""
    _tell_detector(store, _News(_Kind.BEGUN, [wait]))


def wait_ran_out(store: StoreState) -> None:
    """Ask PD for the detector again: the wait may be part of a deadlock, and have been reported to a former one."""
    if store.region_map.find(b"") is None:
        store.emit(RefreshRoutes())


def waits_ended(store: StoreState, txns: RegionTxns) -> None:
    """Report to the detector which waits in a region have ended."""
    if txns.ended_waits:
        ended, txns.ended_waits = txns.ended_waits, []
        _tell_detector(store, _News(_Kind.ENDED, ended))


def on_waits(store: StoreState, envelope: RaftEnvelope) -> None:
    """Handle a message about waits from another store."""
    try:
        news = _decode(envelope.message.context)
    except msgspec.MsgspecError:
        store.dropped.count_refused()
        return
    _take(store, envelope.from_store, news)


def _tell_detector(store: StoreState, news: _News) -> None:
    detector = _detector(store)
    if detector == store.store_id:
        _take(store, detector, news)
    elif detector is not None:
        _send(store, detector, news)


def _detector(store: StoreState) -> StoreId | None:
    """The store that leads the region with the lowest keys, as far as is known here."""
    first = store.region_map.find(b"")
    if first is not None:
        leader = store.peers[first.id].leader()
        return leader.store_id if leader is not None else None
    route = store.routes.first
    return route.leader.store_id if route is not None and route.leader is not None else None


def _send(store: StoreState, to_store: StoreId, news: _News) -> None:
    message = Message(MessageType.MsgHup, context=_encode(news))
    store.outbox.put(RaftEnvelope(NO_REGION, _NOBODY, store.store_id, _NOBODY, to_store, 0, 0, message))


def _take(store: StoreState, from_store: StoreId, news: _News) -> None:
    if news.kind is _Kind.DEADLOCK:
        _break(store, news.waits)
        return
    for wait in news.waits:
        if news.kind is _Kind.ENDED:
            store.waits.remove(wait)
            continue
        circle = store.waits.add(wait, store.now_ms)
        if circle and from_store == store.store_id:
            _break(store, circle)
        elif circle:
            _send(store, from_store, _News(_Kind.DEADLOCK, circle))


def _break(store: StoreState, circle: list[Wait]) -> None:
    """Refuse the lock whose wait has closed the circle, if it still waits here."""
    wait = circle[-1]
    encoded = encode_memcomparable(wait.key)
    region = store.region_map.find(encoded)
    peer = store.awake.get(region.id) if region is not None else None
    if peer is None or peer.txns is None:
        return
    for pending in peer.txns.waiting_at(encoded):
        if pending.wait is not None and (pending.wait.txn, pending.wait.key) == (wait.txn, wait.key):
            peer.txns.drop(pending)
            store.contention.note_conflict(wait.key, store.now_ms)
            store.answer(pending.request, PessimisticLockAnswer([_error(circle)]))


def _error(circle: list[Wait]) -> Deadlock:
    wait, held = circle[-1], circle[-2]
    chain = [WaitForEntry(each.txn, each.holder, each.key, key_hash(each.key)) for each in circle]
    return Deadlock(wait.holder, wait.key, key_hash(held.key), chain)


def key_hash(key: bytes) -> int:
    """A number by which clients recognise one of their keys. It is the same on all stores."""
    return int.from_bytes(hashlib.blake2b(key, digest_size=8).digest(), "big")
