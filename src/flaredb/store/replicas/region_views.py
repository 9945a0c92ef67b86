"""Views of regions at the log entry where their replicas are compared (comparison.py)."""

from flaredb.engine.base import Engine, RangeReader
from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.store.txn.range_records import stored_range_records
from flaredb.support.lazy_dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class RegionView:
    """A region's rows as of a COMPARE entry. Its taker closes the reader."""

    region: Region
    index: int
    reader: RangeReader
    range_records: bytes = b""
    """Its range locks and range tombstones as they are stored, if it has any."""


class RegionViews:
    """Views that wait to be summed. Only the newest are kept, because each pins files."""

    KEPT_MAX = 4

    __slots__ = ("_engine", "_waiting")

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._waiting: dict[RegionId, RegionView] = {}

    def open(self, region: Region, index: int) -> None:
        """Open a view of the engine as it is now. Pre: the entry's batch is written, and no later one."""
        self.forget(region.id)
        while len(self._waiting) >= self.KEPT_MAX:
            self.forget(next(iter(self._waiting)))
        range_records = stored_range_records(self._engine, region.id)
        reader = self._engine.range_reader(region.start_key, region.end_key or None)
        self._waiting[region.id] = RegionView(region, index, reader, range_records)

    def of(self, region_id: RegionId) -> RegionView | None:
        """The view of a region, if it waits."""
        return self._waiting.get(region_id)

    def take(self) -> RegionView | None:
        """The view that has waited longest, if there is one."""
        return self._waiting.pop(next(iter(self._waiting))) if self._waiting else None

    def forget(self, region_id: RegionId) -> None:
        """Close the view of a region, if it waits."""
        view = self._waiting.pop(region_id, None)
        if view is not None:
            view.reader.close()

    def close(self) -> None:
        """Close all views."""
        for region_id in list(self._waiting):
            self.forget(region_id)
