"""Lets the checks tell which writes have had a spare timestamp (docs/design/txn.md#spare-timestamps).

Such a start_ts only identifies a write that has read nothing. It can be older than commits that the write must follow.
"""

from flaredb.client.core.txn.shared.spare_timestamps import Spare, SpareTimestamps


class NotedSpares(SpareTimestamps):
    """A client's spare timestamps. Those that it uses are added to a set."""

    def __init__(self, taken: set[int]) -> None:
        super().__init__()
        self._taken = taken

    def take(self, now_ms: int) -> Spare | None:
        """See SpareTimestamps."""
        if (spare := super().take(now_ms)) is not None:
            self._taken.add(spare.ts)
        return spare
