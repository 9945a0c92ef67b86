"""Histograms of durations with fixed buckets."""

from bisect import bisect_left, bisect_right
from collections import deque

DURATION_BOUNDS_SECONDS = tuple(round(0.00001 * 2**power, 9) for power in range(21))
"""Upper bounds of the buckets: 10 us, doubling up to 10.5 s. One more bucket holds longer durations."""

SAMPLE_SECONDS = 0.1
SAMPLES_MAX = 1_000


class Histogram:
    """Counts durations by size.

    Invariants: ``buckets[i]`` counts durations up to bound i and above bound i - 1; the last one counts those above all
    bounds. Their sum is ``count``.
    """

    __slots__ = ("buckets", "count", "sum_seconds")

    def __init__(self) -> None:
        self.buckets = [0] * (len(DURATION_BOUNDS_SECONDS) + 1)
        self.count = 0
        self.sum_seconds = 0.0

    def observe(self, seconds: float, times: int = 1) -> None:
        """Count ``times`` durations of this length."""
        self.buckets[bisect_left(DURATION_BOUNDS_SECONDS, seconds)] += times
        self.count += times
        self.sum_seconds += seconds * times


class Timeline(Histogram):
    """Durations of one kind of work, of which never two run at the same time.

    It can tell how much of a past interval the work took, to about SAMPLE_SECONDS, for at least the last
    SAMPLES_MAX * SAMPLE_SECONDS / 2.
    """

    __slots__ = ("_began_s", "_samples")

    def __init__(self) -> None:
        super().__init__()
        self._began_s = 0.0
        """When the work that runs now began; 0: none runs."""

        self._samples: deque[tuple[float, float]] = deque([(0.0, 0.0)], SAMPLES_MAX)
        """Moments, and ``sum_seconds`` then. Long work has one at its begin and one at its end."""

    def begin(self, now_s: float) -> None:
        """The work begins. All moments are of ``time.perf_counter``."""
        self._began_s = now_s
        if now_s - self._samples[-1][0] >= SAMPLE_SECONDS:
            self._samples.append((now_s, self.sum_seconds))

    def end(self, now_s: float) -> None:
        """The work is done: count it."""
        took_s = now_s - self._began_s
        self._began_s = 0.0
        self.observe(took_s)
        if took_s >= SAMPLE_SECONDS:
            self._samples.append((now_s, self.sum_seconds))

    def spent_s(self, since_s: float, now_s: float) -> float:
        """Time that the work took between these moments."""
        running_s = now_s - max(self._began_s, since_s) if self._began_s else 0.0
        return min(self.sum_seconds - self._sum_at(since_s) + running_s, now_s - since_s)

    def _sum_at(self, moment_s: float) -> float:
        samples = list(self._samples)
        after = bisect_right(samples, moment_s, key=lambda sample: sample[0])
        if after in (0, len(samples)):
            return samples[after and after - 1][1]
        (from_s, from_sum_s), (to_s, to_sum_s) = samples[after - 1 : after + 1]
        return from_sum_s + (to_sum_s - from_sum_s) * (moment_s - from_s) / (to_s - from_s)
