"""The timestamp oracle. Timestamps only grow, even over restarts and if the clock is set back.

A timestamp is a millisecond and a counter of 18 bits within it. Before a millisecond is used, a later one is saved as
the upper bound, and the next leader issues nothing below it (wire facts 3.9). The bound is renewed long before it is
reached, so that no call waits for the write.

Values and locks expire by timestamps, so their time must neither leap nor stand still. A new leader therefore
waits until its time has reached the bound. If the cluster time goes back, the oracle's time goes on, at an offset that
is saved too. See docs/design/pd.md#timestamps.
"""

from flaredb.model.clocks import TOLERANCE_MS
from flaredb.model.timestamps import LOGICAL_BITS, MICROSECOND_BITS, NO_OFFSET, Offset
from flaredb.pd.cluster.messages import PdError, PdErrorKind, Timestamps
from flaredb.pd.cluster.state import TSO_BOUND_KEY, TSO_TIME_KEY, PdState
from flaredb.wire.pd_states import TsoRecord

TIMESTAMPS_PER_MS = 1 << LOGICAL_BITS
SPARE_TIMESTAMPS = 127
"""Left out after each response, so that a store can commit many writes in order without asking again.

See docs/design/txn.md#one-request.
"""
RAISE_MS_MAX = 24 * 3_600_000
OLD_SAVE_INTERVAL_MS = 3_000
"""The default interval of releases before 0.4, whose record has nothing but the bound."""
SAVE_MS_MAX = 400
"""A save that takes longer does not put the bound further ahead, since the next leader has to wait for it."""
LAPSE_MS_MAX = 5_000
"""Only a call renews a bound that was passed longer ago: the clock may have jumped, and may yet be corrected."""
UNCONFIRMED_RETRY_MS = 100


class TimestampOracle:
    """Issues all timestamps of the cluster. Call ``advance`` first in each step, and ``finish_step`` last.

    Invariants: every issued timestamp has a millisecond < _bound_ms; that is also < _durable_ms, the bound on disk,
    unless ``must_wait``; (_physical_ms, _next_logical) is above every issued timestamp.
    """

    def __init__(self, state: PdState, save_interval_ms: int, renews_when_idle: bool) -> None:
        self._state = state
        self._save_interval_ms = save_interval_ms
        self._bound_ms = self._first_ms = self._physical_ms = state.read(TSO_BOUND_KEY, int) or 0
        self._durable_ms = self._bound_ms
        self._renews_when_idle = renews_when_idle
        self.must_wait = False
        """True if no answer may leave before the newest save is durable."""
        self.due_ms: int | None = None
        """The monotonic time at which a step is needed to renew the bound."""
        self._is_staged = False
        self._saving_since_ms: int | None = None
        self._save_times_ms: tuple[int, ...] = ()
        """How long the last two saves took. The shorter counts, so that one slow sync changes nothing."""
        self._next_logical = 0
        record = state.read(TSO_TIME_KEY, TsoRecord)
        if record is None or record.bound_ms != self._bound_ms:
            record = TsoRecord(self._bound_ms, self._bound_ms - max(OLD_SAVE_INTERVAL_MS, save_interval_ms))
        self._reached_ms = record.reached_ms
        self.offset = self._confirmed = Offset(record.offset_ms, record.offset_since_ms)
        """Only an offset from a confirmed cluster time is saved, or used in a later step."""
        self._time_ms = self._now_ms = self._wall_ms = 0
        self._seen = self._issued = (record.reached_ms, -1)
        """The oracle's time and the monotonic time: at the last confirmed step or timestamp; at the last timestamp."""
        self._knows_time = False
        """False until the first confirmed step: before it, no monotonic clock has measured the time that passed."""

    @property
    def physical_ms(self) -> int:
        """Millisecond of the newest timestamp, for display; 0 before the first one ever."""
        return self._physical_ms

    @property
    def wait_ms(self) -> int:
        """How long it is until the first timestamp can be issued: the rest of the last leader's bound."""
        return max(0, self._first_ms - self._time_ms)

    def advance(self, now_ms: int, wall_ms: int, is_confirmed: bool) -> None:
        """Take the time of a step. Units: ``now_ms`` is monotonic time; ``wall_ms`` is unix time, which may go back."""
        if self._seen[1] < 0:
            self._seen = self._issued = (self._reached_ms, now_ms)
        self._now_ms, self._wall_ms = now_ms, wall_ms
        offset, issued_ms = self._confirmed, self._issued[0]
        ahead_ms = offset.at(wall_ms)
        due_ms = self._seen[0] + now_ms - self._seen[1]
        if wall_ms + ahead_ms > due_ms + TOLERANCE_MS:
            # The clock may have been behind, and have been corrected. Keeping the offset would expire values early.
            if self._knows_time:
                ahead_ms = max(0, due_ms - wall_ms)
                offset = Offset(ahead_ms, wall_ms)
            elif wall_ms >= due_ms - TOLERANCE_MS - ahead_ms // 100:  # any other difference counts as time passed
                offset, ahead_ms = NO_OFFSET, 0
        if wall_ms + ahead_ms < self._seen[0]:
            ahead_ms = max(ahead_ms, max(issued_ms, min(due_ms, issued_ms + now_ms - self._issued[1])) - wall_ms)
            offset = Offset(ahead_ms, wall_ms)
        self.offset, self._time_ms = offset if ahead_ms else NO_OFFSET, wall_ms + ahead_ms
        if is_confirmed:
            self._seen, self._knows_time = (self._time_ms, now_ms), True
            before, self._confirmed = self._confirmed, self.offset
            if before != self.offset and (before.is_large or self.offset.is_large):
                self.must_wait = True
                self._save()

    def finish_step(self) -> bool:
        """Renew the bound if that is due. True if this step has staged a save: sync it, and call ``on_saved``."""
        self.due_ms = None
        is_kept_up = self._renews_when_idle and self._time_ms < self._bound_ms + LAPSE_MS_MAX
        if self._saving_since_ms is None:
            is_trusted = self._seen == (self._time_ms, self._now_ms)  # confirmed, or already in a timestamp
            reached_ms = self._time_ms if is_kept_up and is_trusted else self._issued[0]
            renewal_ms = self._reached_ms + (self._save_interval_ms + 1) // 2
            if reached_ms >= renewal_ms:
                self._renew(reached_ms)
            elif is_kept_up:
                self.due_ms = self._now_ms + (renewal_ms - self._time_ms if is_trusted else UNCONFIRMED_RETRY_MS)
        is_staged, self._is_staged = self._is_staged, False
        return is_staged

    def on_saved(self) -> None:
        """The saves of all earlier steps are durable."""
        if self._saving_since_ms is not None and not self._is_staged:
            self._save_times_ms = (*self._save_times_ms[-1:], min(self._now_ms - self._saving_since_ms, SAVE_MS_MAX))
            self._durable_ms, self._saving_since_ms, self.must_wait = self._bound_ms, None, False

    @property
    def next_ts(self) -> int:
        """Above every timestamp that was issued, and not above any that will be."""
        return (self._physical_ms << LOGICAL_BITS) + self._next_logical

    def raise_above(self, timestamp: int, allowed_ms: int = 0) -> None:
        """Issue only later timestamps from now on.

        Errors: PdError INVALID_VALUE if it is more than a day and ``allowed_ms`` ahead.
        """
        physical_ms = (timestamp >> LOGICAL_BITS) + 1
        if physical_ms <= self._physical_ms:
            return
        if physical_ms > self._wall_ms + RAISE_MS_MAX + allowed_ms:
            raise PdError(PdErrorKind.INVALID_VALUE, f"timestamp {timestamp} is more than 24 h ahead of PD's clock")
        self._move_to(max(physical_ms, self._time_ms))
        self.advance(self._now_ms, self._wall_ms, is_confirmed=True)

    def take(self, count: int, floor_ms: int = 0, asked_us: int = 0, forked_ts: int = 0) -> Timestamps:
        """Issue ``count`` timestamps of one millisecond, not below ``floor_ms``. Pre: ``wait_ms`` is 0.

        Errors: PdError INVALID_VALUE for a count that does not fit a millisecond.
        """
        if not 1 <= count <= TIMESTAMPS_PER_MS:
            raise PdError(
                PdErrorKind.INVALID_VALUE, f"{count} timestamps asked at once; ask for 1 to {TIMESTAMPS_PER_MS}"
            )
        physical_ms = max(self._time_ms, self._physical_ms, floor_ms)
        if physical_ms == self._physical_ms and self._next_logical + count > TIMESTAMPS_PER_MS:
            physical_ms += 1
        self._move_to(physical_ms)
        if asked_us // 1_000 == self._wall_ms:
            lowest = min(asked_us % 1_000 << MICROSECOND_BITS, TIMESTAMPS_PER_MS - count)
            self._next_logical = max(self._next_logical, lowest)
        self._next_logical += count
        last, spare = self._next_logical - 1, min(SPARE_TIMESTAMPS, TIMESTAMPS_PER_MS - self._next_logical)
        self._next_logical += spare
        return Timestamps(physical_ms, last, count, self.offset, spare, forked_ts)

    def _move_to(self, physical_ms: int) -> None:
        self._seen = self._issued = physical_ms, self._now_ms
        self._first_ms = 0
        if physical_ms > self._physical_ms:
            self._physical_ms, self._next_logical = physical_ms, 0
        if physical_ms >= self._durable_ms:
            self.must_wait = True
            if physical_ms >= self._bound_ms:
                self._renew(physical_ms)

    def _renew(self, reached_ms: int) -> None:
        # The bound has to last through its own save and the next one.
        ahead_ms = self._save_interval_ms + 2 * min(self._save_times_ms, default=0)
        self._reached_ms, self._bound_ms = reached_ms, max(self._bound_ms, reached_ms + ahead_ms)
        self._save()

    def _save(self) -> None:
        self._is_staged, self._saving_since_ms = True, self._now_ms
        self._state.stage(TSO_BOUND_KEY, self._bound_ms)
        self._state.stage(TSO_TIME_KEY, TsoRecord(self._bound_ms, self._reached_ms, *self._confirmed))
