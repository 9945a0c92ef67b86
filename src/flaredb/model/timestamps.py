"""The form of PD's timestamps: Unix time in milliseconds << LOGICAL_BITS | a counter within the millisecond."""

from typing import NamedTuple

LOGICAL_BITS = 18
MICROSECOND_BITS = 8
"""PD begins the counter at the microsecond << MICROSECOND_BITS, so that it orders moments within a millisecond."""

SMALL_OFFSET_MS = 2_000
"""Clocks that agree can cause an offset of this size."""


def first_timestamp(unix_us: int) -> int:
    """The lowest timestamp of a microsecond."""
    unix_ms, rest_us = divmod(unix_us, 1_000)
    return unix_ms << LOGICAL_BITS | rest_us << MICROSECOND_BITS


class Offset(NamedTuple):
    """How far timestamps are ahead of the cluster time, because they cannot follow it back (docs/design/pd.md).

    It was ``ms`` at the Unix time ``since_ms``. A small one shrinks by half of the time that passes, and a large one by
    a thousandth. Every ttl lasts that much longer.
    """

    ms: int = 0
    since_ms: int = 0

    @property
    def is_large(self) -> bool:
        """True if a clock was wrong, or timestamps were skipped."""
        return self.ms > SMALL_OFFSET_MS

    def at(self, unix_ms: int) -> int:
        """Its size at a Unix time."""
        return max(0, self.ms - max(0, unix_ms - self.since_ms) // self._period)

    def physical_ms(self, unix_ms: int) -> int:
        """The millisecond that timestamps show at a Unix time. For one before ``since_ms`` they showed no less."""
        return unix_ms + self.at(unix_ms) if unix_ms >= self.since_ms else unix_ms

    def shift(self, timestamp: int) -> int:
        """What timestamps showed at a moment, which is given as a timestamp without an offset.

        Errors: ValueError if the moment is before a large offset arose, because it is not known what they showed then.
        """
        unix_ms = timestamp >> LOGICAL_BITS
        if unix_ms >= self.since_ms - SMALL_OFFSET_MS:  # PD may notice a moment later that the clock has gone back
            return timestamp + (self.at(unix_ms) << LOGICAL_BITS)
        if self.is_large:
            raise ValueError(
                f"timestamps got {self.ms // 1_000} s ahead of the clock {(self.since_ms - unix_ms) // 1_000} s after "
                "that moment, because the clock was set back or timestamps were skipped: they do not tell earlier times"
            )
        return timestamp

    def unix_ms(self, physical_ms: int) -> int:
        """When timestamps show this millisecond."""
        if physical_ms < self.since_ms:
            return physical_ms
        passed_ms = physical_ms - self.since_ms - self.ms
        return min(physical_ms, self.since_ms + passed_ms + max(0, passed_ms) // (self._period - 1))

    @property
    def _period(self) -> int:
        return 1_000 if self.is_large else 2


NO_OFFSET = Offset()
