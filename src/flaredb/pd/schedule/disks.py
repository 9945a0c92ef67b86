"""What PD remembers of the stores' disks between their heartbeats. space.py decides by it."""

from flaredb.model.ids import StoreId
from flaredb.support.lazy_dataclasses import dataclass


@dataclass(slots=True)
class Relief:
    """Replicas leave a store because its disk is nearly full."""

    measured_ms: int
    bytes_per_mib: float
    """What a MiB of replicas took on the disk at ``measured_ms``. Later reports also count those that have left."""


class Disks:
    """Kept in memory only: a new leader of PD starts from the next heartbeats."""

    def __init__(self) -> None:
        self.reliefs: dict[StoreId, Relief] = {}
        self.relieved_ms: dict[StoreId, int] = {}
        """When replicas last had to leave each store."""
        self.freed_bytes: dict[StoreId, int] = {}
        """By how much each store's used size fell with its last heartbeat. Its free space may not show that yet."""
        self._used_bytes: dict[StoreId, int] = {}

    def report(self, store_id: StoreId, used_bytes: int) -> None:
        """Note the used size in a store's heartbeat."""
        self.freed_bytes[store_id] = max(self._used_bytes.get(store_id, 0) - used_bytes, 0)
        self._used_bytes[store_id] = used_bytes
