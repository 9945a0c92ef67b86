"""Counts the messages of other stores that were not given to Raft."""

from flaredb.model.ids import RegionId

CONTRADICTION_SHOWN_MS = 30_000
"""How long a replica does not count as sound after a message has contradicted what is stored of it."""


class DroppedMessages:
    """For the metrics, and to tell whether this disk is an old copy."""

    __slots__ = ("_doubted_until_ms", "appends", "refused")

    def __init__(self) -> None:
        self.refused = 0
        """Messages that no working store sends, or that contradict what is stored here."""
        self.appends = 0
        """Append messages that were dropped because too much waits for the disk, or it is full."""
        self._doubted_until_ms: dict[RegionId, int] = {}

    def count_refused(self) -> None:
        """Count a message that no working store sends."""
        self.refused += 1

    def count_append(self) -> None:
        """Count an append message for which the disk is too far behind."""
        self.appends += 1

    def count_contradiction(self, region_id: RegionId, now_ms: int) -> None:
        """Count a message that contradicts what is stored of a region."""
        self.refused += 1
        self._doubted_until_ms[region_id] = now_ms + CONTRADICTION_SHOWN_MS

    def is_contradicted(self, region_id: RegionId, now_ms: int) -> bool:
        """True if a message has lately contradicted what is stored of the region."""
        return now_ms < self._doubted_until_ms.get(region_id, now_ms)

    def forget(self, region_id: RegionId) -> None:
        """The replica is gone."""
        self._doubted_until_ms.pop(region_id, None)
