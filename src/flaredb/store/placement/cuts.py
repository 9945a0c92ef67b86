"""Finds the keys that divide a region's sampled requests.

A key must divide both the earlier and the later half of the samples. So one that divided the requests only in
retrospect, as with appends, is worth nothing. Nor is one that moving requests are about to pass, as in a queue.
"""

import re
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Sequence
from itertools import accumulate, pairwise
from statistics import correlation, fmean
from typing import NamedTuple

from flaredb.model.cpu_load import Cut, Obstacle
from flaredb.model.keys import shared_bytes, split_point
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

NEAR_KEYS, RUN_KEYS = 72, 16
"""So many keys on each side of a gap show whether requests move along them, in runs of about so many."""

MOVING_CORRELATION, ADVANCES_MIN = 0.1, 6
"""They do if the order of the keys correlates with their times, and so many of the later keys lie beyond all earlier
ones. By chance, one or two do."""

_DIGITS = re.compile(rb"(?s)\xff?(?:[0-9a-fA-F]\xff?){1,4}\Z|.?\Z")
"""The last digits of a number as text, with the markers of encoded keys; or else one byte of a binary number."""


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
    times: dict[bytes, list[int]] = defaultdict(list)
    for at, sample in enumerate(samples):
        for key in {sample.low, sample.key, sample.high}:
            times[key].append(at)
    cuts = tuple(gap.cut() for gap in _offered(gaps) if not _is_passing(gap, keys, times))
    return cuts, Obstacle.NONE if cuts else Obstacle.APPENDS


def _is_passing(gap: _Gap, keys: list[bytes], times: dict[bytes, list[int]]) -> bool:
    """True if the keys around the gap ascend or descend with time, and the gap lies in the same number as they do."""
    at, shared = bisect_left(keys, gap.keys[1]), shared_bytes(*gap.keys)
    prefix = _DIGITS.sub(b"", gap.keys[0][:shared], count=1)
    near = [key for key in keys[max(at - NEAR_KEYS, 0) : at + NEAR_KEYS] if key.startswith(prefix)]
    count, total = max(len(near) // RUN_KEYS, 1), 0.0
    for run in (near[len(near) * each // count : len(near) * (each + 1) // count] for each in range(count)):
        means = [fmean(times[key]) for key in run]
        if len(set(means)) > 1 and _DIGITS.match(run[0][shared : shared_bytes(run[0], run[-1])]):
            total += correlation(range(len(run)), means)
    if abs(total) / count < MOVING_CORRELATION:
        return False
    by_time = sorted((key for key in keys if key.startswith(prefix)), key=lambda key: times[key][0])
    edges = list(accumulate(by_time, max if total > 0 else min))
    return len(set(edges[len(edges) // 4 :])) > ADVANCES_MIN


def _offered(gaps: list[_Gap]) -> list[_Gap]:
    """The best gap for each fraction. Close to an end of the region, that end is a better bound than a gap inside of
    something that the middle cut keeps whole. If most requests span it, prefixes keep nothing whole."""
    near: dict[int, list[_Gap]] = defaultdict(list)
    for gap in gaps:
        near[round(gap.below * FRACTIONS)].append(gap)
    best = {at: _best(gaps, at) for at in near}
    middle = best[min(sorted(best), key=lambda at: abs(2 * at - FRACTIONS))]
    if middle.waste > 1:
        return sorted(_best(near[at], at) for at in near)
    too_deep = middle.depth + FIELD_BYTES_MIN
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
