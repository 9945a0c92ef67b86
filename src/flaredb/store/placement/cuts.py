"""Finds the keys that divide a region's sampled requests.

A part's share is the larger one of the earlier and the later half of the samples. So a key that divided the requests
only in retrospect, as with appends, is worth nothing.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate

from flaredb.model.cpu_load import Cut, Obstacle
from flaredb.model.keys import split_point
from flaredb.model.region import Region
from flaredb.store.placement.samples import Sample
from flaredb.txn.rows import encode_key

FRACTIONS = 8
"""A cut is offered near each eighth of the work, because the other stores may have room for less than half."""

PART_SHARE_MAX = 0.9
"""A cut is useless if it leaves more of the work in one part."""

SAMPLES_MIN = 32


def find_cuts(region: Region, samples: Sequence[Sample]) -> tuple[tuple[Cut, ...], Obstacle]:
    """The cuts that add the least work, in key order, or why there are none. ``samples`` are in the order of time."""
    if len(samples) < SAMPLES_MIN:
        return (), Obstacle.NONE
    samples = [_as_bounds(sample) for sample in samples]
    seen = {key for sample in samples for key in (sample.low, sample.key)}
    keys = sorted(key for key in seen if key != region.start_key and region.contains(key))
    middle = len(samples) // 2
    halves = zip(_shares(keys, samples[:middle]), _shares(keys, samples[middle:]), strict=True)
    best: dict[int, tuple[float, Cut]] = {}
    obstacle = Obstacle.ONE_KEY
    for key, ((early, early_added), (late, late_added)) in zip(keys, halves, strict=True):
        left, right, added = max(early, late), 1 - min(early, late), (early_added + late_added) / 4
        share = (early + late) / 2
        if max(left, right) + added <= PART_SHARE_MAX:
            fraction = round(share * FRACTIONS)
            cost = left + right + 2 * added + abs(share - fraction / FRACTIONS)
            if fraction not in best or cost < best[fraction][0]:
                best[fraction] = cost, Cut(key, left + added, right + added)
        elif abs(share - 0.5) < PART_SHARE_MAX - 0.6:
            obstacle = max(obstacle, Obstacle.APPENDS if max(left, right) > PART_SHARE_MAX else Obstacle.SPANNING)
    return tuple(cut for _, (_, cut) in sorted(best.items())), Obstacle.NONE if best else obstacle


def _as_bounds(sample: Sample) -> Sample:
    """The sample with keys at which a region can begin."""
    as_bound = encode_key if sample.is_txn else split_point
    key = as_bound(sample.key)
    low, high = (key if each == sample.key else as_bound(each) for each in (sample.low, sample.high))
    return sample._replace(low=low, key=key, high=high)


def _shares(keys: list[bytes], samples: Sequence[Sample]) -> list[tuple[float, float]]:
    """For each key the share of the work below it, and the share that a bound there adds."""
    below, added = [0.0] * (len(keys) + 1), [0.0] * (len(keys) + 1)
    total = sum(sample.work for sample in samples)
    for sample in samples:
        below[bisect_right(keys, sample.key)] += sample.work / total
        if sample.low != sample.high:
            added[bisect_right(keys, sample.low)] += sample.spanning_work / total
            added[bisect_right(keys, sample.high)] -= sample.spanning_work / total
    return list(zip(accumulate(below[:-1]), accumulate(added[:-1]), strict=True))
