"""The regions of a store whose commits are watched, and what all of their feeds share."""

from itertools import count

from flaredb.model.ids import RegionId
from flaredb.store.reads.engine_view import EngineView
from flaredb.store.watches.feeds import RegionFeeds


class Followed:
    """Changed by commits.py and gap_times.py only."""

    __slots__ = (
        "awaiting",
        "next_tick_ms",
        "next_tidy_ms",
        "purged_until_ms",
        "regions",
        "scanning",
        "stamps",
        "undated",
        "view",
    )

    def __init__(self, view: EngineView, first_stamp: int) -> None:
        self.view = view
        """The rows as they are, for scans that stop at too many deleted ones."""
        self.regions: dict[RegionId, RegionFeeds] = {}
        self.scanning: dict[RegionId, None] = {}
        """Regions that may have a feed that is not complete, in the order of their turns."""
        self.purged_until_ms: dict[RegionId, int] = {}
        """Regions with too many deleted rows for a scan, and when to try again."""
        self.stamps = count(first_stamp)
        self.awaiting = 0
        """Number of requests that wait for a change."""
        self.next_tick_ms = self.next_tidy_ms = 0
        self.undated: dict[RegionId, int] = {}
        """Replicas with a gap that lacks its timestamp, and the first request to PD whose answer can be it."""
