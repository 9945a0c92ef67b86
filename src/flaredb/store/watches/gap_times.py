"""Gives gaps their timestamps (gaps.py)."""

from flaredb.store.messages import TimestampGranted
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.store.watches.applying import set_gap_times


def await_date(store: StoreState, peer: Peer) -> None:
    """Note that a replica has a new gap. The answers to earlier requests may be from before it."""
    assert peer.gaps is not None
    peer.gaps.note_asked()
    store.followed.undated[peer.region.id] = store.pd_time.request()


def date_gaps(store: StoreState, granted: TimestampGranted) -> None:
    """Take PD's answer."""
    followed = store.followed
    if not followed.undated:
        return
    batch = store.engine.batch()
    for region_id in [at for at, first in followed.undated.items() if first <= granted.number]:
        del followed.undated[region_id]
        if (replica := store.peers.get(region_id)) is not None:
            set_gap_times(replica, granted.ts, granted.safe_point, batch)
    if len(batch):
        store.engine.write(batch)
