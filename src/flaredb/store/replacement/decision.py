"""When a damaged store stops, and what becomes of its files (docs/design/disks.md#damage).

A running store only stops. Files are given up by the next start alone, right after it has checked everything again.
"""

from collections.abc import Callable
from enum import Enum

from flaredb.model.errors import FlareDBError
from flaredb.model.ids import StoreId
from flaredb.model.region import Region
from flaredb.store.messages import Note
from flaredb.store.pd_link.ports import Driver
from flaredb.store.replacement.other_replicas import StillNeeded, check_dispensable, is_vouched_for
from flaredb.store.replacement.ports import Cluster

PAUSE_MS_MIN, PAUSE_MS_MAX = 500, 5_000
CHECKING = "the other replicas are not checked yet"


class Files(Enum):
    """What a start does with the files of a damaged store."""

    NEEDED = "the store goes on with them"
    UNVERIFIED = "a new store takes their place, but must keep them"
    REDUNDANT = "a new store takes their place, and may delete them"


class Decision:
    """Of one process."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._logged = ""
        self.obstacle = CHECKING
        """Why the store must stay, as of the last check."""

    async def await_clearance(self, cluster: Cluster, store_id: StoreId, is_damaged: Callable[[], bool]) -> bool:
        """Wait until a running store may stop to be replaced. False if its damage ends first."""
        pause_ms = PAUSE_MS_MIN
        while is_damaged() and await self._get_clearance(cluster, store_id) is None:
            await self._driver.sleep(pause_ms)
            pause_ms = min(2 * pause_ms, PAUSE_MS_MAX)
        if not is_damaged():
            self.obstacle = CHECKING
        return is_damaged()

    async def judge_files(
        self, cluster: Cluster, store_id: StoreId, stored: Callable[[], list[Region] | None]
    ) -> Files:
        """``stored`` reads the regions in the files: [] if it cannot, and None if they are another store's."""
        checked = await self._get_clearance(cluster, store_id)
        if checked is None:
            return Files.NEEDED
        self.obstacle, regions = CHECKING, stored()
        is_redundant = regions is not None and is_vouched_for(regions, checked, store_id)
        return Files.REDUNDANT if is_redundant else Files.UNVERIFIED

    async def _get_clearance(self, cluster: Cluster, store_id: StoreId) -> list[Region] | None:
        """The regions that other replicas have vouched for; None if the store must stay.

        The first check can take long, and gets the clearance. The second is quick, and is made with the clearance.
        """
        for _ in range(2):
            try:
                checked = await check_dispensable(cluster, self._driver, store_id)
                self.obstacle = ""
            except FlareDBError as error:
                self.obstacle = str(error) if isinstance(error, StillNeeded) else f"{CHECKING}: {error}"
            if obstacle := await cluster.report(self.obstacle) or self.obstacle:
                if obstacle != self._logged:
                    self._driver.note(Note("a damaged store is still needed", (("reason", obstacle),), "ERROR"))
                self.obstacle = self._logged = obstacle
                return None
        return checked
