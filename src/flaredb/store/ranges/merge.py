"""Merges a region, the source, into its neighbour, the target, through the logs of both.

1. EXPECT, in the target's log: the target waits for the source. Until the merge is over, its range and members stay.
2. CLOSE, in the source's log: the source is closed for good. Its leader proposes this only when every replica of the
   source has the whole log on its disk.
3. COMMIT, in the target's log: in one batch each replica of the target takes the range of the source's replica on its
   store, which ends. The rows stay where they are.

Instead of 2 the source's leader can REFUSE, for example because a replica is not reachable. The target then sees that
the source's epoch has changed, and CANCELs. Neither interrupts service.

Why this is safe. Each region decides by what it has applied itself and by what the other region's replica on the same
store has applied, and only by facts that last: that the target expects the source lasts until the source's epoch has
changed; that a source is closed lasts for ever; and an epoch never comes back. So a replica that lags only delays the
merge. The decision is CLOSE, a single entry in a single log. After it no store can prevent the merge by being away: the
entries that count are on all of them, so every replica of the target can carry out COMMIT without the source's leader.

merging.py proposes the steps, and has what happens to replicas of the source that missed the end.
"""

from collections.abc import Callable
from dataclasses import replace

from flaredb.engine.base import WriteBatch
from flaredb.model.ids import StoreId
from flaredb.model.region import Merge, MergeRole, PeerRole, Region, RegionEpoch
from flaredb.store.replicas.bootstrap import write_region
from flaredb.store.replicas.lifecycle import stage_merged
from flaredb.store.replicas.peer import Peer
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.entries import MergeEntry, MergeStep
from flaredb.wire.states import decode_region


class SourceNotReady(Exception):
    """A target cannot take its source's range yet, because the replica on this store has not applied its log."""


TakeSource = Callable[[Peer, Merge, int], Peer]
"""Returns the replica here of the source that a target expects, once it has applied all up to an index.

Errors: SourceNotReady.
"""


@dataclass(frozen=True, slots=True)
class MergeMarked:
    """A step that changes a region's epoch, or what it does in a merge."""

    peer: Peer
    before: Region
    after: Region


@dataclass(frozen=True, slots=True)
class MergeApplied:
    """A target has taken its source's range."""

    peer: Peer
    before: Region
    after: Region
    source: Peer


def whole_range(target: Region, source_start: bytes, source_end: bytes) -> tuple[bytes, bytes] | None:
    """The range of both together; None if they do not adjoin."""
    if source_end and source_end == target.start_key:
        return source_start, target.end_key
    if target.end_key and target.end_key == source_start:
        return target.start_key, source_end
    return None


def merged_version(target: Region, merge: Merge) -> int:
    """The version of a target that has taken its source's range: above every version at which either had keys."""
    return max(target.epoch.version, merge.epoch.version + 1) + 1  # the source's grew by one when it was closed


def merge_refusal(target: Region, source: Region) -> str:
    """Why the two cannot be merged as they are; empty if they can. It depends on nothing but the regions."""
    if whole_range(target, source.start_key, source.end_key) is None:
        return f"region {source.id} does not adjoin region {target.id}"
    if _stores(target) != _stores(source):
        return f"regions {source.id} and {target.id} are not on the same stores"
    if any(peer.role not in (PeerRole.VOTER, PeerRole.LEARNER) for peer in (*target.peers, *source.peers)):
        return "one of them is changing its members"
    return "one of them is being merged already" if target.merge or source.merge else ""


def _stores(region: Region) -> set[StoreId]:
    return {peer.store_id for peer in region.peers}


# ------------------------------------------------ apply


def apply_merge(
    peer: Peer, index: int, entry: MergeEntry, batch: WriteBatch, take_source: TakeSource
) -> MergeMarked | MergeApplied | None:
    """Stage a step, in the same way on every replica. Returns None, and stages nothing, if the step does not fit the
    region any more.

    Errors: SourceNotReady; the entry is to be applied again later.
    """
    before = peer.region
    if entry.step is MergeStep.COMMIT:
        return _commit(peer, entry, batch, take_source)
    after = _marked(peer, index, entry)
    if after is None:
        return None
    write_region(after, batch)
    peer.set_region(after)
    return MergeMarked(peer, before, after)


def _marked(peer: Peer, index: int, entry: MergeEntry) -> Region | None:
    region, epoch, step = peer.region, entry.epoch, entry.step
    if step is MergeStep.CANCEL:
        return replace(region, merge=None) if _expects(region, entry) else None
    if region.epoch != epoch:
        return None
    next_epoch = RegionEpoch(version=epoch.version + 1, conf_ver=epoch.conf_ver)
    if step is MergeStep.REFUSE:
        return None if _is_closed(region) else replace(region, epoch=next_epoch)
    if region.merge is not None or (peer.history is not None and not entry.is_watched):
        return None
    if step is MergeStep.CLOSE:
        merge = Merge(MergeRole.SOURCE, entry.region_id, epoch, region.start_key, region.end_key, index - 1)
        return replace(region, epoch=next_epoch, merge=merge)
    source = decode_region(entry.source)
    if merge_refusal(region, source):
        return None
    return replace(region, merge=Merge(MergeRole.TARGET, source.id, source.epoch, source.start_key, source.end_key))


def _expects(region: Region, entry: MergeEntry) -> bool:
    merge = region.merge
    return (
        merge is not None
        and merge.role is MergeRole.TARGET
        and (merge.region_id, merge.epoch) == (entry.region_id, entry.epoch)
    )


def _is_closed(region: Region) -> bool:
    return region.merge is not None and region.merge.role is MergeRole.SOURCE


def _commit(peer: Peer, entry: MergeEntry, batch: WriteBatch, take_source: TakeSource) -> MergeApplied | None:
    before = peer.region
    if not _expects(before, entry):
        return None
    merge = before.merge
    assert merge is not None, "it expects the source"
    source = take_source(peer, merge, entry.index)
    bounds = whole_range(before, merge.start_key, merge.end_key)
    assert bounds is not None, f"region {before.id} has moved away from region {merge.region_id}, which it expects"
    assert (source.region.start_key, source.region.end_key) == (merge.start_key, merge.end_key), (
        f"region {merge.region_id} has another range than when region {before.id} began to expect it"
    )
    epoch = RegionEpoch(version=merged_version(before, merge), conf_ver=before.epoch.conf_ver)
    after = replace(before, start_key=bounds[0], end_key=bounds[1], epoch=epoch, merge=None)
    stage_merged(source, after, batch)
    write_region(after, batch)
    peer.set_region(after)
    peer.stats.merge(source.stats, batch)
    return MergeApplied(peer, before, after, source)
