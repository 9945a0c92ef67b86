"""Gives gaps their timestamps (gaps.py). Its questions to PD have negative numbers in the place of a term."""

from __future__ import annotations

from flaredb.model.ids import RegionId
from flaredb.store.messages import AskTimestamp, TimestampGranted
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.store.txn.read_times import ASK_AGAIN_MS
from flaredb.store.watches.applying import set_gap_times


def await_date(store: StoreState, peer: Peer) -> None:
    """Note that a replica has a new gap. The answers to earlier questions may be from before it."""
    assert peer.gaps is not None
    peer.gaps.note_asked()
    store.followed.undated[peer.region.id] = store.followed.questions + 1


def ask_for_dates(store: StoreState) -> None:
    """Ask PD, unless a question is under way."""
    followed = store.followed
    if followed.question_ms is None or store.now_ms - followed.question_ms >= ASK_AGAIN_MS:
        followed.questions += 1
        followed.question_ms = store.now_ms
        store.emit(AskTimestamp(RegionId(0), -followed.questions))


def date_gaps(store: StoreState, granted: TimestampGranted) -> None:
    """Take PD's answer."""
    followed, number = store.followed, -granted.term
    if number == followed.questions:
        followed.question_ms = None
    batch = store.engine.batch()
    for region_id in [at for at, first in followed.undated.items() if first <= number]:
        del followed.undated[region_id]
        if (replica := store.peers.get(region_id)) is not None:
            set_gap_times(replica, granted.ts, granted.safe_point, batch)
    if len(batch):
        store.engine.write(batch)
