"""The timestamp oracle. Timestamps only grow, even over restarts and if the clock is set back.

A timestamp is a millisecond and a counter of 18 bits within it. Before a millisecond is used, a later one is saved as
the upper bound. After a restart the oracle goes on from that bound, whatever the clock says (wire facts 3.9).

While the oracle is ahead of the clock, its time passes at half speed. It must not stand still, because the locks of
transactions expire by it.
"""

from __future__ import annotations

from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster.messages import PdError, PdErrorKind, Timestamps
from flaredb.pd.cluster.state import TSO_BOUND_KEY, PdState

TIMESTAMPS_PER_MS = 1 << LOGICAL_BITS
RAISE_MS_MAX = 24 * 3_600_000


class TimestampOracle:
    """Issues all timestamps of the cluster.

    Invariants: every issued timestamp has a millisecond < _bound_ms; the bound on disk is at least _bound_ms once the
    step's writes are synced; (_physical_ms, _next_logical) is above every issued timestamp.
    """

    def __init__(self, state: PdState, save_interval_ms: int) -> None:
        self._state = state
        self._save_interval_ms = save_interval_ms
        self._bound_ms = state.read(TSO_BOUND_KEY, int) or 0
        self._physical_ms = self._bound_ms
        self._next_logical = 0
        self._moved_at_ms: int | None = None
        """Core time up to which _physical_ms has followed; None before the first timestamp."""

    @property
    def physical_ms(self) -> int:
        """Millisecond of the newest timestamp, for display; 0 before the first one ever."""
        return self._physical_ms

    def raise_above(self, timestamp: int, wall_ms: int) -> None:
        """Issue only later timestamps from now on. Errors: PdError INVALID_VALUE if it is too far ahead."""
        physical_ms = (timestamp >> LOGICAL_BITS) + 1
        if physical_ms <= self._physical_ms:
            return
        if physical_ms > wall_ms + RAISE_MS_MAX:
            raise PdError(PdErrorKind.INVALID_VALUE, f"timestamp {timestamp} is more than 24 h ahead of PD's clock")
        self._physical_ms, self._next_logical = physical_ms, 0
        self._bound_ms = max(self._bound_ms, physical_ms + self._save_interval_ms)
        self._state.put(TSO_BOUND_KEY, self._bound_ms)

    def take(self, count: int, now_ms: int, wall_ms: int) -> Timestamps:
        """Issue ``count`` timestamps of one millisecond: the clock's, or a later one if the clock is behind.

        Units: ``now_ms`` is monotonic time; ``wall_ms`` is unix time, which may go back.
        Errors: PdError INVALID_VALUE for a count that does not fit a millisecond.
        """
        if not 1 <= count <= TIMESTAMPS_PER_MS:
            raise PdError(
                PdErrorKind.INVALID_VALUE, f"{count} timestamps asked at once; ask for 1 to {TIMESTAMPS_PER_MS}"
            )
        if wall_ms > self._physical_ms or self._moved_at_ms is None:
            self._moved_at_ms = now_ms
        passed_ms = (now_ms - self._moved_at_ms) // 2
        self._moved_at_ms += 2 * passed_ms
        physical_ms = max(wall_ms, self._physical_ms + passed_ms)
        if physical_ms == self._physical_ms and self._next_logical + count > TIMESTAMPS_PER_MS:
            physical_ms += 1
        if physical_ms > self._physical_ms:
            self._physical_ms, self._next_logical = physical_ms, 0
        if self._physical_ms >= self._bound_ms:
            self._bound_ms = self._physical_ms + self._save_interval_ms
            self._state.put(TSO_BOUND_KEY, self._bound_ms)
        self._next_logical += count
        return Timestamps(self._physical_ms, self._next_logical - 1, count)
