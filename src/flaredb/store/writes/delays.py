"""Writes that wait in front of the log: for more of them (batching.py), for a backup (pause.py) or a merge."""

import math
from collections.abc import Iterable

from flaredb.model.ids import RegionId
from flaredb.txn.commands import Commit, Prewrite


class WriteDelays:
    """Which regions wait, and until when. Their requests stay with the replicas."""

    __slots__ = ("_commit_ms", "closing", "commit_gap_ms", "delayed", "paused_until_ms")

    def __init__(self) -> None:
        self.delayed: dict[RegionId, int] = {}
        """Regions whose writes wait, and until when."""
        self.paused_until_ms = 0
        """All writes of the store wait until then."""
        self.closing: dict[RegionId, int] = {}
        """Regions whose writes wait so that a merge can close them (store/ranges/merging.py), and until when."""
        self.commit_gap_ms = math.inf
        """How long it last took until a prewrite followed a commit in this store."""
        self._commit_ms: int | None = None

    def note_command(self, command: object, now_ms: int) -> None:
        """Take a transactional command that has been admitted."""
        if type(command) is Commit:
            self._commit_ms = now_ms
        elif self._commit_ms is not None and isinstance(command, Prewrite):
            self.commit_gap_ms, self._commit_ms = now_ms - self._commit_ms, None

    def pause(self, until_ms: int) -> None:
        """Let all writes wait."""
        self.paused_until_ms = until_ms

    def pause_region(self, region_id: RegionId, until_ms: int) -> None:
        """Let a region's writes wait."""
        self.closing[region_id] = until_ms

    def paused_until(self, region_id: RegionId) -> int:
        """Until when a region's writes wait; a past time if they do not."""
        return max(self.paused_until_ms, self.closing.get(region_id, 0))

    def resume(self) -> Iterable[RegionId]:
        """End the pause early. Returns the regions whose writes waited."""
        self.paused_until_ms = 0
        return self.delayed

    def delay(self, region_id: RegionId, until_ms: int) -> int:
        """Let a region's writes wait, but no longer than they were going to. Returns until when they wait."""
        self.delayed[region_id] = until_ms = min(until_ms, self.delayed.get(region_id, until_ms))
        return until_ms

    def postpone(self, region_id: RegionId, until_ms: int) -> None:
        """Let a region's writes wait until the end of a pause."""
        self.delayed[region_id] = until_ms

    def due(self, now_ms: int) -> list[RegionId]:
        """The regions whose wait is over."""
        return [region_id for region_id, until_ms in self.delayed.items() if until_ms <= now_ms]

    def end(self, region_id: RegionId) -> None:
        """The region's writes wait no longer."""
        self.delayed.pop(region_id, None)

    def forget(self, region_id: RegionId) -> None:
        """The replica is gone."""
        self.end(region_id)
        self.closing.pop(region_id, None)
