"""The regions that a job has yet to read, and how far it has come in each."""

from collections import OrderedDict
from collections.abc import Sequence
from itertools import islice

from flaredb.model.ids import RegionId
from flaredb.model.region import Region


class Scan:
    """One pass over key ranges of a region. Jobs keep what they find in subclasses."""

    def __init__(self, ranges: Sequence[tuple[bytes, bytes]] = ((b"", b""),)) -> None:
        """``ranges`` ascend, and an empty end is no bound."""
        self.ranges = list(reversed(ranges))
        """What is left to read. The last one comes next, and its start is the cursor."""
        self.is_urgent = False
        """True if somebody waits for the result."""

    def next_range(self, region: Region) -> tuple[bytes, bytes] | None:
        """The next keys to read among those that the region has now; None if there are none."""
        while self.ranges:
            start, end = self.ranges[-1]
            start, end = max(start, region.start_key), min(end or region.end_key, region.end_key or end)
            if not end or start < end:
                return start, end
            self.ranges.pop()
        return None

    def advance(self, cursor: bytes | None) -> None:
        """Go on at ``cursor``; None: with the next range."""
        _, end = self.ranges.pop()
        if cursor is not None:
            self.ranges.append((cursor, end))


class ScanQueue[S: Scan](OrderedDict[RegionId, S]):
    """Scans in the order of their turns. Only the first has begun."""

    def first(self) -> tuple[RegionId, S]:
        """Pre: there is one."""
        return next(iter(self.items()))

    def prioritize(self, region_ids: Sequence[RegionId]) -> None:
        """Make these scans urgent, so that they overtake the others that have not begun."""
        for region_id in region_ids:
            self[region_id].is_urgent = True
        for region_id, scan in list(self.items())[1:]:
            if not scan.is_urgent:
                self.move_to_end(region_id)

    def is_urgent(self) -> bool:
        """True if the first scan is urgent, or holds up one that is."""
        return any(scan.is_urgent for scan in islice(self.values(), 2))
