"""The merges that regions of this store wait for."""

from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.support.lazy_dataclasses import dataclass


@dataclass(slots=True)
class ExpectedMerge:
    """A merge whose target has a replica here (merging.py)."""

    since_ms: int
    in_source: tuple[int, int] = (0, 0)
    in_target: tuple[int, int] = (0, 0)
    """(index, term) of the last step that this store proposed in each region."""


class ExpectedMerges:
    """The regions that merging.py looks at in every step. It forgets those that turn out to be no target."""

    __slots__ = ("by_target",)

    def __init__(self) -> None:
        self.by_target: dict[RegionId, ExpectedMerge] = {}

    def expect(self, region: Region, now_ms: int) -> None:
        """Begin to wait, if the region is part of a merge."""
        if region.merge is not None:
            self.by_target[region.id] = ExpectedMerge(now_ms)

    def forget(self, region_id: RegionId) -> None:
        """The merge is over, or the replica is gone."""
        self.by_target.pop(region_id, None)
