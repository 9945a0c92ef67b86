"""Starts and ends the recording of changes of a region, for watches (history.py).

The leader proposes to start when the first watch asks, and to end when no watch has asked for as long as the history is
kept. Every replica does so at the same entry.
"""

from flaredb.engine.base import CF_RAFT, WriteBatch
from flaredb.model.errors import ServerIsBusy
from flaredb.model.keys import changes_key, history_range, history_state_key
from flaredb.model.region import Region
from flaredb.model.watch import position_at
from flaredb.raft import ProposalDropped
from flaredb.store.config import BUSY_BACKOFF_MS
from flaredb.store.replicas.peer import Peer
from flaredb.store.watches.history import Changed, History
from flaredb.store.watches.inheriting import merge_histories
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
    if history is not None:
        history.is_ending = False
    if peer.region.merge is not None:
        return  # all replicas of both regions must bring the same into the merge
    if recorded == OFF:
        peer.history = None
        batch.delete(CF_RAFT, history_state_key(region_id))
        batch.delete_range(CF_RAFT, changes_key(region_id, 0, 0), history_range(region_id)[1])
        return
    since = position_at(peer.region.epoch, index + 1)
    history = peer.history = history or History.begun(since, False, now_ms)
    if recorded == WITH_OLD:
        history.record_old(since)
    history.stage_state(region_id, batch)


def record_merged(target: Peer, before: Region, source: Peer, unwritten: Changed, batch: WriteBatch) -> None:
    """Stage the recording of a whole region, in the entry that merges two of which one or both were recorded."""
    now = position_at(target.region.epoch, target.applied_index + 2)
    sides = (before, target.history), (source.region, source.history)
    target.history = merge_histories(*sides, now, target.parts.engine, unwritten, batch, target.parts.clock.now)
