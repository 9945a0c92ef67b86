"""Finds the keys that divide a region's sampled requests.

A key must divide both the earlier and the later half of the samples. So one that divided the requests only in
retrospect, as with appends, is worth nothing.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple

from flaredb.model.cpu_load import Cut, Obstacle
from flaredb.model.keys import split_point
from flaredb.model.region import Region
from flaredb.store.placement.samples import Sample
from flaredb.store.ranges.split_keys import FAR, FIELD_BYTES_MIN, bound_between, choose, depth
from flaredb.txn.rows import encode_key

FRACTIONS = 8
"""A cut is offered near each eighth of the work, because the other stores may have room for less than half."""

PART_SHARE_MAX = 0.9
"""A cut is useless if it leaves more of the work in one part."""

SAMPLES_MIN = 32
SHARE_NOISE = 0.1
"""A part's share of the earlier and of the later samples may differ by so much by chance."""


class _Gap(NamedTuple):
    """The place between two neighbouring keys of the samples. The floats are shares of the work."""

    keys: tuple[bytes, bytes]
    depth: int
    below: float
    waste: float
    """What a bound here adds, or fails to divide because the requests move."""

    def cut(self) -> Cut:
        return Cut(bound_between(*self.keys), self.below + self.waste / 2, 1 - self.below + self.waste / 2)


def find_cuts(region: Region, samples: Sequence[Sample]) -> tuple[tuple[Cut, ...], Obstacle]:
    """The best cuts in key order, or why there are none. ``samples`` are in the order of time."""
    if len(samples) < SAMPLES_MIN:
        return (), Obstacle.NONE
    samples = [_as_bounds(sample) for sample in samples]
    keys = sorted(filter(region.contains, {key for each in samples for key in (each.low, each.key, each.high)}))
    middle = len(samples) // 2
    halves = zip(_shares(keys[1:], samples[:middle]), _shares(keys[1:], samples[middle:]), strict=True)
    gaps = []
    obstacle = Obstacle.ONE_KEY
    for pair, ((early, early_added), (late, late_added)) in zip(pairwise(keys), halves, strict=True):
        left, right, added = max(early, late), 1 - min(early, late), (early_added + late_added) / 4
        share = (early + late) / 2
        if max(left, right) <= PART_SHARE_MAX:
            waste = 2 * added + max(abs(early - late) - SHARE_NOISE, 0)
            gaps.append(_Gap(pair, depth(*pair), share, waste))
        elif abs(share - 0.5) < PART_SHARE_MAX - 0.6:
            obstacle = Obstacle.APPENDS
    if not gaps:
        return (), obstacle
    return tuple(gap.cut() for gap in _offered(gaps)), Obstacle.NONE


def _offered(gaps: list[_Gap]) -> list[_Gap]:
    """The best gap for each fraction. Close to an end of the region, that end is a better bound than a gap inside of
    something that the middle cut keeps whole."""
    best = {at: _best(gaps, at) for at in sorted({round(gap.below * FRACTIONS) for gap in gaps})}
    too_deep = best[min(best, key=lambda at: abs(2 * at - FRACTIONS))].depth + FIELD_BYTES_MIN
    return sorted({gap for at, gap in best.items() if gap.depth < too_deep or FAR < 2 * at / FRACTIONS < 2 - FAR})


def _best(gaps: list[_Gap], fraction: int) -> _Gap:
    """Distances are in halves of the region. A gap's waste counts as distance, if one nearby avoids it."""
    wanted = fraction / FRACTIONS
    least = min(gap.waste for gap in gaps if round(gap.below * FRACTIONS) == fraction)
    places = [(2 * (abs(gap.below - wanted) + max(gap.waste - least, 0)), gap.depth) for gap in gaps]
    return gaps[choose(places)]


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
