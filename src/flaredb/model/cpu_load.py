"""What a store tells PD about its CPU time, and about the regions that take it. Loads are in cores.

See docs/design/regions.md#load.
"""

from enum import IntEnum

from flaredb.model.ids import RegionId
from flaredb.support.lazy_dataclasses import dataclass

PERIOD_MS, WINDOW_MS = 1_500, 6_000
"""A store measures its load in periods, and a report covers the last ones. A busy store reports after each."""

FULL_SHARE = 0.8
"""A store is saturated if it takes this share of the CPU time that it can get."""

BUSY_SHARE = 0.5
"""Above this share it is busy: load decides what it gets, and no longer counts and sizes."""

SATURATED_LOAD_MIN = 0.2
"""A store with less than this share of its core is not what fills its machine."""

SPANNING_COST = 3.0
"""A store says what one bound adds, by requests with keys on both sides. The splits that follow, and the locks of a
second phase, make that so many times as much. Afterwards, the added work is so many times the secondary share."""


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

    @property
    def added(self) -> float:
        """The share of the work that a split here adds."""
        return max(self.left + self.right - 1, 0.0)

    @property
    def below(self) -> float:
        """The share of the present work that lies below the key."""
        return (1 + self.left - self.right) / 2


@dataclass(frozen=True, slots=True)
class RegionLoad:
    """What leading a region takes of its store's core."""

    region_id: RegionId
    version: int
    load: float
    write_share: float = 0.0
    """The share of writes in the load."""

    cuts: tuple[Cut, ...] = ()
    """Only a busy store looks for them, and only in its busiest regions."""

    obstacle: Obstacle = Obstacle.NONE
    secondary_share: float = 0.0
    """The share of prewrites and checks for commits that another region decides, and of what wide reads add."""

    replica_read_share: float = 0.0
    """The share of reads that clients spread over all replicas. Each follower has as many, so a transfer moves none."""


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

    step_share: float = 0.0
    """The share of the load that is the fixed cost of the loop's steps. With more requests each step takes more of
    them, so a loop can be fully busy at a tenth of its highest rate. Only the rest shows how full the store is."""

    paused_ms: int = 0
    """The pauses between pulses of load that the report leaves out. Its window begins so much earlier."""

    @property
    def core(self) -> float:
        """What the loop may have of a core: less than all if a container's quota is smaller."""
        return min(1.0, self.idle_cores + self.used_cores) or 1.0

    @property
    def share(self) -> float:
        """What the loop takes of the load that it could reach. A small load is not what fills a machine."""
        if self.load < SATURATED_LOAD_MIN * self.core or not self.load:
            return self.load / self.core
        return self.load / min(1.0, self.load + self.idle_cores)

    def work_of(self, load: float) -> float:
        """The share of the loop's core that some of its load takes, without the fixed cost of steps."""
        return load / self.core * (1 - self.step_share)

    @property
    def is_busy(self) -> bool:
        """True if the loop could not do twice as much."""
        return self.share > BUSY_SHARE

    @property
    def is_saturated(self) -> bool:
        """True if the loop could hardly do more: its core is full, or all cores that it may use are."""
        return self.share >= FULL_SHARE
