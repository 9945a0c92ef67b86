"""Passes the history of raw changes on in splits and merges.

Positions stay as they are. Both steps raise the version above that of every recorded change, so the changes of each key
keep their order. After a merge, changes of different keys can have the same position.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence

from flaredb.engine.base import CF_RAFT, Engine, WriteBatch
from flaredb.model.ids import RegionId
from flaredb.model.keys import changes_key
from flaredb.model.region import Region
from flaredb.model.watch import NOT_RECORDED, Item, Position, is_after_recovery, position_at
from flaredb.store.watches.history import Changed, History, entries_from
from flaredb.wire.history import decode_items, encode_items


def copy_history(
    history: History,
    parent_id: RegionId,
    created: Sequence[Region],
    engine: Engine,
    unwritten: Changed,
    batch: WriteBatch,
) -> None:
    """Stage the history of the new regions of a split: what their parent has recorded of their keys.

    ``created``: in key order. ``unwritten``: the changes that are still in ``batch``.
    """
    if not created:
        return
    for region in created:
        history.stage_state(region.id, batch)
    ends = [region.end_key for region in created]
    for version, index, items in entries_from(history, parent_id, engine, unwritten):
        shares: list[list[Item]] = [[] for _ in created]
        for item in items:
            _, kind, key, value, _ = item
            first = last = bisect_right(ends, key)
            if kind == NOT_RECORDED:
                last = bisect_left(ends, value) if value else len(created)
            for share in shares[first : last + 1]:
                share.append(item)
        for region, share in zip(created, shares, strict=True):
            if share:
                batch.put(CF_RAFT, changes_key(region.id, version, index), encode_items(share))


Side = tuple[Region, History | None]
"""A region before a merge, and its history."""


def merge_histories(
    target: Side, source: Side, now: Position, engine: Engine, unwritten: Changed, batch: WriteBatch, now_ms: int
) -> History:
    """Stage the history of a merged region, which records from ``now`` on if only one of the two did.

    What is staged is added to ``unwritten``, for later entries of the same batch.
    """
    (region, own), (source_region, taken) = target, source
    if is_after_recovery(position_at(source_region.epoch, 0), now):
        taken = None  # its positions do not compare with the target's
    with_old = any(each is not None and each.with_old for _, each in (target, source))
    merged = History.begun(now, with_old, now_ms)
    for each, history in ((region, own), (source_region, taken)):
        if history is not None:
            merged.take_over(history, each.start_key, each.end_key)
    staged = {(version, index): items for version, index, items in unwritten.get(region.id, ())}
    for version, index, items in entries_from(taken, source_region.id, engine, unwritten) if taken else ():
        key, others = changes_key(region.id, version, index), staged.get((version, index))
        if others is None and (stored := engine.get(CF_RAFT, key)) is not None:
            others = decode_items(stored)
        staged[version, index] = _together(items, others) if others else items
        batch.put(CF_RAFT, key, encode_items(staged[version, index]))
    unwritten[region.id] = [(*at, items) for at, items in sorted(staged.items())]
    merged.stage_state(region.id, batch)
    return merged


def _together(first: list[Item], second: list[Item]) -> list[Item]:
    """The items of two entries at one position. Both may have those of a common parent."""
    return sorted(dict.fromkeys([*first, *second]), key=lambda item: (item[0], item[1] != NOT_RECORDED))
