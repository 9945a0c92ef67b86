"""Starts and ends the recording of changes of a region, for watches (history.py).

The leader proposes to start when the first watch asks, and to end when no watch has asked for as long as the history is
kept. Every replica does so at the same entry.
"""

from __future__ import annotations

from flaredb.engine.base import CF_RAFT, WriteBatch
from flaredb.model.errors import ServerIsBusy
from flaredb.model.keys import history_range
from flaredb.model.watch import position_at
from flaredb.raft import ProposalDropped
from flaredb.store.config import BUSY_BACKOFF_MS
from flaredb.store.replicas.peer import Peer
from flaredb.store.watches.history import History
from flaredb.wire.entries import encode_record

OFF, ON, WITH_OLD = 0, 1, 2


def propose_record(peer: Peer, recorded: int) -> int:
    """Propose to start or end the recording. Returns the index of the entry. Errors: ServerIsBusy if Raft drops it."""
    try:
        peer.node.propose(b"", encode_record(recorded))
    except ProposalDropped as error:
        raise ServerIsBusy(f"region {peer.region.id} takes no proposal now", BUSY_BACKOFF_MS) from error
    return peer.last_index


def apply_record(peer: Peer, index: int, recorded: int, batch: WriteBatch, now_ms: int) -> None:
    """Stage what the entry at ``index`` says."""
    region_id, history = peer.region.id, peer.history
    if peer.region.merge is not None and recorded != OFF:
        return  # a region that is watched is not merged
    if recorded == OFF:
        peer.history = None
        batch.delete_range(CF_RAFT, *history_range(region_id))
        return
    since = position_at(peer.region.epoch, index + 1)
    old_since = since if recorded == WITH_OLD else None
    if history is None:
        history = peer.history = History(since, old_since, since, 0, now_ms)
    elif history.old_since is None:
        history.old_since = old_since
    history.is_ending = False
    history.stage_state(region_id, batch)
