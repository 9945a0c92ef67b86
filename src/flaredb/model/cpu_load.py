"""What a store tells PD about its CPU time, and about the regions that take it (ADR 43). Loads are in cores."""

from __future__ import annotations

from enum import IntEnum

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.ids import RegionId

WINDOW_MS = 6_000
"""A report covers about this time."""

FULL_SHARE = 0.8
"""A store is saturated if it takes this share of the CPU time that it can get."""

SATURATED_LOAD_MIN = 0.2
"""A store with less than this share of its core is not what fills its machine."""


class Obstacle(IntEnum):
    """Why no split can divide a region's requests. The numbers are in heartbeats."""

    NONE = 0
    SERIAL = 1
    ONE_KEY = 2
    APPENDS = 3
    SPANNING = 4
    UPKEEP = 5


@dataclass(frozen=True, slots=True)
class Cut:
    """A key at which to split, and the work of each part as a share of the region's. Requests with keys on both sides
    make the sum exceed 1."""

    key: bytes
    left: float
    right: float


@dataclass(frozen=True, slots=True)
class RegionLoad:
    """What leading a region takes of its store's core."""

    region_id: RegionId
    version: int
    load: float
    write_share: float = 0.0
    """The share of writes in the load."""

    cuts: tuple[Cut, ...] = ()
    """Only a saturated store looks for them, and only in its busiest regions."""

    obstacle: Obstacle = Obstacle.NONE
    keys_per_s: float = 0.0
    """The keys that clients read and write, counted so that no split changes it; 0 if the store does not say."""


@dataclass(frozen=True, slots=True)
class CpuLoad:
    """The load of a store's loop, which has one thread, and of the cores on which it may run."""

    load: float
    """Without idle polling."""

    idle_cores: float
    used_cores: float
    """By all processes."""

    cores_id: int
    """Equal for stores that share these cores."""

    regions: tuple[RegionLoad, ...] = ()
    """The busiest regions that the store leads, the busiest first."""

    @property
    def core(self) -> float:
        """What the loop may have of a core: less than all if a container's quota is smaller."""
        return min(1.0, self.idle_cores + self.used_cores) or 1.0

    @property
    def load_max(self) -> float:
        """The load that the loop could reach."""
        return min(1.0, self.load + self.idle_cores)

    @property
    def is_saturated(self) -> bool:
        """True if the loop could hardly do more: its core is full, or all cores that it may use are."""
        return self.load >= max(SATURATED_LOAD_MIN * self.core, FULL_SHARE * self.load_max)
