"""Finds out that a disk has lost writes, which its files do not show."""

from flaredb.model.ids import RegionId

SURE_S = 3.0
"""After leaders have relied on lost entries for this long, it is no message that was delayed or forged once."""


class LostWrites:
    """Decides from leaders' messages whether this disk has lost synced writes.

    If the end of the engine's log is missing, that looks like a write that a power cut interrupted. Only the leaders of
    the regions know that this store had acknowledged more. It must leave, because it may have forgotten votes, too.
    """

    def __init__(self) -> None:
        self._heard_s: dict[RegionId, tuple[float, float]] = {}
        """When the messages about a region began, and when the last one came."""

    def is_sure(self, region_id: RegionId, now_s: float) -> bool:
        """Take note of a message whose leader relies on lost entries. True if such messages have come for SURE_S."""
        since_s, last_s = self._heard_s.get(region_id, (now_s, now_s))
        if now_s - last_s > SURE_S:
            since_s = now_s
        self._heard_s[region_id] = since_s, now_s
        return now_s - since_s >= SURE_S
