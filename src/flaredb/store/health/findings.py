"""What a store knows of damage to its disk. damage.py changes it."""

from flaredb.model.ids import RegionId

REASONS_MAX = 32


class Findings:
    """The damage that was met, and the leaders that give way because of it."""

    def __init__(self) -> None:
        self.reasons: list[str] = []
        self.count = 0
        """How many reasons were ever added."""
        self.handovers: dict[RegionId, int] = {}
        """Regions whose leader here is to hand over, with its term."""
        self.failed_region: RegionId | None = None
        """The region whose log the last step could not apply."""
        self._handed_ms: dict[RegionId, int] = {}

    def add(self, reason: str) -> bool:
        """Remember damage. False if it is known, or enough other damage is."""
        is_new = reason not in self.reasons and len(self.reasons) < REASONS_MAX
        if is_new:
            self.reasons.append(reason)
            self.count += 1
        return is_new

    def clear(self) -> None:
        """Forget all damage."""
        self.reasons.clear()
        self.handovers.clear()

    def note_failed(self, region_id: RegionId) -> None:
        """Note the region at which a step has failed."""
        self.failed_region = region_id

    def want_handover(self, region_id: RegionId, term: int) -> None:
        """Let the leader of this term hand over."""
        self.handovers[region_id] = term

    def end_handover(self, region_id: RegionId) -> None:
        """Note that the leadership has ended."""
        del self.handovers[region_id]

    def has_handed_over(self, region_id: RegionId, since_ms: int) -> bool:
        """True if a transfer has begun after that time."""
        return self._handed_ms.get(region_id, since_ms) > since_ms

    def note_transfer(self, region_id: RegionId, now_ms: int) -> None:
        """Note that a transfer begins."""
        self._handed_ms[region_id] = now_ms

    def forget(self, region_id: RegionId) -> None:
        """Forget a region that is no longer on this store."""
        self.handovers.pop(region_id, None)
        self._handed_ms.pop(region_id, None)
