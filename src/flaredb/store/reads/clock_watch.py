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

from collections import deque

from flaredb.model.limits import CLOCK_RATE_PERCENT
from flaredb.support.lazy_dataclasses import dataclass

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

    __slots__ = ("_leads", "_samples", "is_fast")

    def __init__(self) -> None:
        self._samples: deque[Sample] = deque(maxlen=SAMPLES_MAX)
        self._leads: deque[int] = deque(maxlen=SAMPLES_MAX)
        """The ``_most_lead`` of each sample."""
        self.is_fast = False

    def restart(self) -> None:
        """Drop the samples, because the other store has restarted, and its clock perhaps with it. The verdict stays."""
        self._samples.clear()
        self._leads.clear()

    def take(self, sample: Sample) -> bool:
        """Add a sample. True if the verdict has changed. A sample whose readings are out of order is dropped."""
        samples = self._samples
        if not (sample.sent_ms <= sample.heard_ms and sample.noted_ms <= sample.shown_ms):
            return False
        if samples and (samples[-1].sent_ms >= sample.sent_ms or samples[-1].shown_ms >= sample.shown_ms):
            return False  # nothing new: it acknowledges the same heartbeat as the last one
        samples.append(sample)
        self._leads.append(_most_lead(sample))
        was_fast = self.is_fast
        if _least_lead(sample) > min(self._leads):
            self.is_fast = True
        elif self.is_fast:
            self.is_fast = not (len(samples) == SAMPLES_MAX and _is_within(samples[0], sample) and not self._is_odd())
        return self.is_fast is not was_fast

    def _is_odd(self) -> bool:
        """True if any two samples of the window prove that the clock was too fast."""
        leads = list(self._leads)
        return any(_least_lead(new) > min(leads[: at + 1]) for at, new in enumerate(self._samples))


def _lead(there_ms: int, here_ms: int) -> int:
    """How far the other clock is ahead of the fastest one that leases allow. If that grows, it is too fast."""
    return there_ms * (100 - CLOCK_RATE_PERCENT) - here_ms * (100 + CLOCK_RATE_PERCENT)


def _most_lead(sample: Sample) -> int:
    """An upper bound of the lead at the other clock's earlier reading."""
    return _lead(sample.noted_ms, sample.sent_ms)


def _least_lead(sample: Sample) -> int:
    """A lower bound of the lead at its later reading."""
    return _lead(sample.shown_ms, sample.heard_ms + ROUNDING_MS)


def _is_within(old: Sample, new: Sample) -> bool:
    """True if the other clock has certainly advanced by no more than leases allow."""
    there_ms = new.shown_ms - old.noted_ms
    here_ms_min = new.sent_ms - old.heard_ms - ROUNDING_MS
    return there_ms * (100 - CLOCK_RATE_PERCENT) <= here_ms_min * (100 + CLOCK_RATE_PERCENT)
