"""The timestamps at which transactions have read here, and what PD's clock says about those that clients send.

A commit that chooses its own timestamp (asynchronous, or in one phase) must choose one above every read of its keys. So
the store remembers the largest timestamp of any read. A new leader does not know the reads that earlier leaders served;
those had timestamps from PD, so one that PD gives it now is above them all (TiKV: max_ts).

A timestamp far ahead of PD's clock did not come from PD. It is not remembered, or all later commits would have to lie
in the future.
"""

from __future__ import annotations

from flaredb.model.timestamps import LOGICAL_BITS

AHEAD_MS_MAX = 10_000
"""How far a client's timestamp may be ahead of PD's clock as estimated here."""


class ReadTimes:
    """The largest timestamp of any read, an estimate of PD's clock, and its safe point."""

    __slots__ = ("_offset_ms", "max_ts", "safe_point")

    def __init__(self) -> None:
        self.max_ts = 0
        self._offset_ms: int | None = None
        """PD's milliseconds less the store's; None: PD has not been asked yet."""
        self.safe_point = 0
        """PD's GC safe point, as far as it is known here. Leaders remove versions that only older reads need."""

    def learn_safe_point(self, safe_point: int) -> None:
        """Take a safe point that PD has told."""
        self.safe_point = max(self.safe_point, safe_point)

    def learn(self, ts: int, now_ms: int) -> None:
        """Take a timestamp that PD has just given."""
        self._offset_ms = (ts >> LOGICAL_BITS) - now_ms
        self.max_ts = max(self.max_ts, ts)

    def estimate_ms(self, now_ms: int) -> int:
        """What PD's timestamps show now, going by the last one; 0 before the first."""
        return 0 if self._offset_ms is None else now_ms + self._offset_ms

    def accepts(self, ts: int, now_ms: int) -> bool:
        """False if the timestamp is further ahead of PD's clock than it can be, as far as is known here."""
        return ts <= self.max_ts or (
            self._offset_ms is not None and (ts >> LOGICAL_BITS) <= now_ms + self._offset_ms + AHEAD_MS_MAX
        )

    def note(self, ts: int, now_ms: int) -> None:
        """Remember a read at this timestamp, unless it cannot be PD's."""
        if ts > self.max_ts and self.accepts(ts, now_ms):
            self.max_ts = ts
