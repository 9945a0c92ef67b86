"""Detects stores whose clock runs faster than leases allow, from the clock readings in store heartbeats.

A lease is safe as long as no member's clock is faster than the leader's by more than the ratio
(100 + CLOCK_RATE_PERCENT) : (100 - CLOCK_RATE_PERCENT). Each heartbeat (store_liveness.py) contains two readings of the
sender's clock: when it sent the heartbeat, and when the last heartbeat of this store had reached it. The first of these
was taken after this store sent its heartbeat (``sent_ms``), the second before the answer came (``heard_ms``).

So between the earlier reading of one sample and the later reading of another at most ``heard_ms - sent_ms`` has passed
here, however long the messages took. If the other clock advanced by more than that allows, it is too fast, or it has
jumped, which looks the same. A clock counts as good again only after a whole window of samples shows it. Results in
between prove nothing.
"""

from __future__ import annotations

from collections import deque

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.limits import CLOCK_RATE_PERCENT

SAMPLES_MAX = 32
"""Number of heartbeats that are compared with each other."""

ROUNDING_MS = 2
"""Largest error of a difference of readings in whole milliseconds."""


@dataclass(frozen=True, slots=True)
class Sample:
    """The clock readings of one heartbeat: the outer two of this store's clock, the inner two of the sender's."""

    sent_ms: int
    """When this store sent the heartbeat that this one acknowledges."""

    noted_ms: int
    """When the other store received that heartbeat."""

    shown_ms: int
    """When the other store sent this heartbeat."""

    heard_ms: int
    """When this heartbeat arrived."""


class ClockWatch:
    """Judges the clock of one other store.

    Invariant: samples are in the order of ``sent_ms``; a clock once found too fast stays so until a window of
    samples shows the opposite.
    """

    __slots__ = ("_samples", "is_fast")

    def __init__(self) -> None:
        self._samples: deque[Sample] = deque(maxlen=SAMPLES_MAX)
        self.is_fast = False

    def restart(self) -> None:
        """Drop the samples, because the other store has restarted, and its clock perhaps with it. The verdict stays."""
        self._samples.clear()

    def take(self, sample: Sample) -> bool:
        """Add a sample. True if the verdict has changed. A sample whose readings are out of order is dropped."""
        samples = self._samples
        if not (sample.sent_ms <= sample.heard_ms and sample.noted_ms <= sample.shown_ms):
            return False
        if samples and (samples[-1].sent_ms >= sample.sent_ms or samples[-1].shown_ms >= sample.shown_ms):
            return False  # nothing new: it acknowledges the same heartbeat as the last one
        samples.append(sample)
        was_fast = self.is_fast
        if any(_is_too_fast(old, sample) for old in samples):
            self.is_fast = True
        elif self.is_fast:
            self.is_fast = not (len(samples) == SAMPLES_MAX and _is_within(samples[0], sample) and not self._is_odd())
        return self.is_fast is not was_fast

    def _is_odd(self) -> bool:
        """True if any two samples of the window prove that the clock was too fast."""
        samples = list(self._samples)
        return any(_is_too_fast(old, new) for at, new in enumerate(samples) for old in samples[: at + 1])


def _is_too_fast(old: Sample, new: Sample) -> bool:
    """True if the other clock has certainly advanced by more than leases allow."""
    there_ms = new.shown_ms - old.noted_ms
    here_ms_max = new.heard_ms - old.sent_ms + ROUNDING_MS
    return there_ms * (100 - CLOCK_RATE_PERCENT) > here_ms_max * (100 + CLOCK_RATE_PERCENT)


def _is_within(old: Sample, new: Sample) -> bool:
    """True if the other clock has certainly advanced by no more than leases allow."""
    there_ms = new.shown_ms - old.noted_ms
    here_ms_min = new.sent_ms - old.heard_ms - ROUNDING_MS
    return there_ms * (100 - CLOCK_RATE_PERCENT) <= here_ms_min * (100 + CLOCK_RATE_PERCENT)
