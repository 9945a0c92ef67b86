"""What a driver provides to the link: calls to PD, time, tasks and the log."""

from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Protocol

from flaredb.model.clocks import ClockReport
from flaredb.model.cluster import RegionHeartbeat, RegionRoute, SplitIds, StoreMeta, StoreStats
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.orders import RegionOrder
from flaredb.model.region import Region
from flaredb.store.messages import Note

Plan = Coroutine[Any, Any, None]


class Heartbeats(Protocol):
    """The stream of region heartbeats, on which PD sends its orders."""

    def start(self, on_connected: Callable[[], None], on_order: Callable[[RegionOrder], None]) -> None:
        """Keep the stream open. ``on_connected`` is called whenever heartbeats may have been lost."""

    def send(self, heartbeat: RegionHeartbeat) -> None:
        """Send a heartbeat without waiting."""


class Pd(Protocol):
    """Calls to PD's leader. Each raises PdError, and may take effect more than once."""

    @property
    def heartbeats(self) -> Heartbeats:
        """This store's stream."""

    async def alloc_id(self) -> int:
        """An id that is unique in the cluster."""

    async def is_bootstrapped(self) -> bool:
        """True once the cluster has, or is about to create, its first regions."""

    async def bootstrap(self, store: StoreMeta, region: Region) -> bool:
        """Create the first region. False if the cluster has regions already."""

    async def put_store(self, store: StoreMeta) -> None:
        """Register the store."""

    async def store_heartbeat(self, stats: StoreStats) -> None:
        """Report the store's statistics."""

    async def scan_regions(self, start_key: bytes, end_key: bytes, limit: int) -> Sequence[RegionRoute]:
        """Up to ``limit`` regions of a range, in key order."""

    async def get_region(self, key: bytes) -> RegionRoute | None:
        """The region that holds ``key``."""

    async def get_region_by_id(self, region_id: RegionId) -> RegionRoute | None:
        """The region with this id."""

    async def ask_batch_split(self, region: Region, count: int, bounds: Sequence[int] = ()) -> Sequence[SplitIds]:
        """Ids for ``count`` new regions. ``bounds``: as in AskSplit."""

    async def report_batch_split(self, regions: Sequence[Region]) -> None:
        """Report the results of a split."""

    async def compare_clocks(self, store_id: StoreId, report: ClockReport) -> ClockReport | None:
        """Send the store's clock report. Returns PD's; None if it has none."""

    async def store_timestamp(self) -> tuple[int, int, bytes, int]:
        """A new timestamp, the GC safe point, and the key that verifies signed timestamps, and the spare ones."""

    async def gc_safe_point(self) -> int:
        """The timestamp below which old versions may be removed."""


class Signal(Protocol):
    """Wakes the one plan that waits for it."""

    def set(self) -> None:
        """End the current wait, or else the next one."""

    async def take(self, timeout_ms: int | None = None) -> None:
        """Wait until the signal is set or the time is over, and clear it."""


class Outage(Protocol):
    """Logs the start and the end of a series of failures."""

    def failed(self, reason: object) -> None:
        """Note a failure."""

    def recovered(self) -> None:
        """Note a success."""


class Driver(Protocol):
    """Runs plans. All of them end when the store stops."""

    def now_ms(self) -> int:
        """A monotonic clock."""

    async def sleep(self, duration_ms: int) -> None:
        """Wait."""

    def signal(self) -> Signal:
        """A new signal that is not set."""

    def run(self, name: str, plan: Plan) -> None:
        """Run a plan in the background, once."""

    def keep_up(self, name: str, plan: Callable[[], Plan]) -> None:
        """Run a plan that the store cannot do without in the background, until it returns."""

    def outage(self, what: str) -> Outage:
        """A log for the failures of one activity."""

    def note(self, note: Note) -> None:
        """Log a line."""
