"""The calls that a driver provides to these plans. Time and tasks are those of pd_link/ports.py."""

from collections.abc import Sequence
from typing import Any, Protocol

from flaredb.model.cluster import RegionRoute, StoreMeta
from flaredb.model.ids import StoreId
from flaredb.wire.admin import ListReplicas, ReadReplica

ANSWER_MS = 3_000


class Cluster(Protocol):
    """PD and the other stores, as a damaged store sees them."""

    async def scan_regions(self, start_key: bytes, end_key: bytes, limit: int) -> Sequence[RegionRoute]:
        """Up to ``limit`` regions of a range, in key order. Errors: FlareDBError."""

    async def stores(self) -> Sequence[StoreMeta]:
        """All that are no tombstones. Errors: FlareDBError."""

    async def ask(self, store_id: StoreId, request: ListReplicas | ReadReplica) -> Any:
        """The response of one of those stores. Errors: FlareDBError, also after ANSWER_MS."""

    async def report(self, obstacle: str) -> str:
        """Tell PD of the damage. Returns what the store has to wait for; "" only if PD has given it the clearance."""
