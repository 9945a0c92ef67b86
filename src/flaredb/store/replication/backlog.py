"""Keeps leadership from a follower that has the log, but is far behind in applying it (docs/design/regions.md).

A leader knows only what its followers have stored. So the follower speaks up, in the same way as after a snapshot
(snapshots/filling.py). That takes a few ticks, during which it declines to campaign.
"""

from flaredb.model.limits import MIB
from flaredb.store.replicas.peer import Peer
from flaredb.store.snapshots.install import Filling
from flaredb.store.state import StoreState

BACKLOG_BYTES_MAX = 1 * MIB
"""Of the smallest rows, this takes a fifth of a second to apply."""


def watch_backlog(store: StoreState, peer: Peer) -> None:
    """Have the leader told if entries wait for half an election timeout. Pre: a tick of a follower with a backlog."""
    index, since_tick = peer.backlog_mark
    if peer.applied_index >= index or peer.install is not None:
        peer.backlog_mark = (peer.blocked_until, peer.node.ticks)
    elif 2 * (peer.node.ticks - since_tick) >= store.config.raftstore.election_timeout_ticks_min:
        store.installer.fillings.setdefault(peer.region.id, Filling()).until_index = peer.blocked_until


def is_fit_to_lead(peer: Peer) -> bool:
    """False for a follower that would keep its region waiting if it led now."""
    committed = peer.node.committed if peer.node.leader_id else peer.last_index  # a restart forgets the commit index
    return peer.install is None and not peer.storage.exceeds(peer.applied_index, committed, BACKLOG_BYTES_MAX)
