"""Decides when the reclaimer examines a store's files (docs/design/disks.md#reclaiming). Pure.

The signal is the size of the write-ahead log at each poll: if it has changed, something was written. An examination is
needed after a write, and for as long as the last one may have left work. It is due when the pause after the last one
has ended. That pause depends on the last result:

    too little waste             PAUSE_PER_READING * the time of its reads, which is a duty cycle
    a compaction freed space     one poll
    it freed less than a tenth   twice the pause before, which is exponential backoff

No pause is longer than PAUSE_SECONDS_MAX. The first kind ends early if the reclaimer finds new work.
"""

from flaredb.model.limits import MIB

PAUSE_PER_READING = 50
"""So examinations that find nothing take about a fiftieth of the loop's time."""

PAUSE_SECONDS_MAX = 600.0
"""Bounds how long waste stays unnoticed, or stays after the snapshot that has held it is closed."""

CALM_BYTES = MIB
"""A store is calm while it writes less than this between two polls."""

HURRY = 10
"""While the disk is full or nearly so, polls and pauses are so many times shorter."""


class ReclaimSchedule:
    """The state between two examinations. Pauses are counted in polls. Call ``note_poll`` after each ``poll_s``."""

    def __init__(self, usual_poll_s: float) -> None:
        self._usual_poll_s = usual_poll_s
        self.is_hurried = False
        self.calm_s = 0.0
        """For how long the store has been calm."""
        self.written_s = 0.0
        """When a poll last found that something was written."""
        self._log_bytes: int | None = None
        self._is_needed = True
        self._polls_left = 0
        """What is left of the current pause."""
        self._backoff_polls = 1
        """Above 1 while compactions free nothing, because a snapshot, such as a backup's, still needs the rows."""

    @property
    def speed(self) -> int:
        """By how much all waits are divided."""
        return HURRY if self.is_hurried else 1

    @property
    def poll_s(self) -> float:
        """The time until the next poll."""
        return self._usual_poll_s / self.speed

    @property
    def is_calm(self) -> bool:
        """True if little was written since the poll before."""
        return self.calm_s > 0

    @property
    def is_due(self) -> bool:
        """True if the files should be examined now."""
        return self._is_needed and self._polls_left <= 0

    @property
    def may_end_pause(self) -> bool:
        """True if new work is a reason to examine them before that."""
        return self._is_needed and self._backoff_polls <= 1

    def note_poll(self, log_bytes: int, is_disk_short: bool, now_s: float) -> None:
        """Take the size of the write-ahead log. A disk that becomes short, or ceases to be, ends any pause."""
        is_calm = self._log_bytes is None or abs(log_bytes - self._log_bytes) < CALM_BYTES
        self.calm_s = self.calm_s + self.poll_s if is_calm else 0.0
        self._polls_left -= 1
        if log_bytes != self._log_bytes:
            self._is_needed, self._log_bytes, self.written_s = True, log_bytes, now_s
        if is_disk_short != self.is_hurried:
            self.is_hurried, self._is_needed = is_disk_short, True
            self._polls_left, self._backoff_polls = 0, 1

    def note_examination(self, worked_bytes: int, freed_bytes: int, reading_s: float, is_outdated: bool) -> None:
        """Begin a pause. ``is_outdated``: some file's rows were counted before the last write."""
        self._is_needed = bool(worked_bytes) or is_outdated or not self.is_calm
        polls_max = int(PAUSE_SECONDS_MAX / self._usual_poll_s)
        is_held = freed_bytes * 10 < worked_bytes
        self._backoff_polls = min(2 * self._backoff_polls, polls_max // self.speed) if is_held else 1
        reading_polls = int(PAUSE_PER_READING * reading_s / self._usual_poll_s)
        self._polls_left = self._backoff_polls if worked_bytes else min(reading_polls, polls_max)
