"""Sends and takes the heartbeats of stores, with all that they carry. store_liveness.py says who gets them."""

from collections.abc import Iterable

from flaredb.model.ids import StoreId
from flaredb.store.health.speed import LONG_WAIT
from flaredb.store.reads.lease_trust import update_lease_trust
from flaredb.store.state import StoreState
from flaredb.wire.peers.envelopes import Beat, Flat, RaftEnvelope
from flaredb.wire.peers.messages import (
    ReplicaNotice,
    StoreHeartbeat,
    SuspectedStores,
)

_FOR_REGIONS = (Flat, Beat, RaftEnvelope, ReplicaNotice)


def send_beats(store: StoreState) -> None:
    """Send the heartbeats of one interval. All partners need them if the disk is slow, or the time is in doubt."""
    speed = store.speed
    if speed.own.is_slow or speed.own.lag_ms >= LONG_WAIT * speed.election_ms or not store.time.is_known:
        store.liveness.monitor_all()
    for other in store.liveness.take_receivers():
        store.time.tell(store.outbox, other)
        _send_beat(store, other)


def take_store_beat(store: StoreState, beat: StoreHeartbeat) -> None:
    """Take the heartbeat of another store. One that begins to monitor this store gets a response at once."""
    liveness, other = store.liveness, beat.from_store
    was_quiet = liveness.is_quiet(other)
    store.space.hear(beat)
    if store.speed.hear(beat):
        liveness.came_back(other)
    if liveness.heard_beat(beat, store.now_ms):
        update_lease_trust(store)
    if was_quiet and not liveness.is_quiet(other):
        store.time.tell(store.outbox, other)
        _send_beat(store, other)


def join_messages(store: StoreState) -> None:
    """Add heartbeats to the Raft messages for quiet partners: awake regions depend on their clocks and disks."""
    for other, envelopes in store.outbox.by_store.items():
        is_for_region = envelopes and isinstance(envelopes[0], _FOR_REGIONS)
        if is_for_region and store.liveness.note_sending(other, type(envelopes[-1]) is Flat):
            _send_beat(store, other)


def tell_suspects(store: StoreState) -> None:
    """Pass new suspects on to all partners."""
    if suspects := store.liveness.take_suspects():
        for other in store.liveness.silent_for(0):
            store.outbox.put(SuspectedStores(store.store_id, other, suspects))
            if other in suspects or store.store_id in suspects:
                _send_beat(store, other)


def ask_for_beats(store: StoreState, others: Iterable[StoreId]) -> None:
    """Ask partners for a heartbeat now, and monitor each until it is heard."""
    for other in filter(store.liveness.ask_once, others):
        _send_beat(store, other)


def announce_stop(store: StoreState) -> None:
    """Tell all partners now, so that they give this store no leaders."""
    for other in store.liveness.silent_for(0):
        _send_beat(store, other)


def _send_beat(store: StoreState, other: StoreId) -> None:
    beat = store.liveness.beat(other, store.now_ms)
    store.speed.tell(beat)
    store.space.tell(beat)
    beat.is_stopping = store.is_leaving or store.is_closing
    store.outbox.put(beat)
