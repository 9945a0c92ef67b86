"""What works on any client, database, transaction or snapshot. It loads nothing of transactions."""

from typing import Any

from flaredb.client.calls.aio_data import AsyncWrites
from flaredb.client.calls.aio_paging import read_page
from flaredb.client.calls.clients import client_of
from flaredb.client.core.limits import Timeout
from flaredb.client.core.steps import Plan, Wait
from flaredb.client.database.aio_watch import DatabaseWatch

__all__ = [
    "AsyncWrites",
    "DatabaseWatch",
    "pause",
    "read_page",
]


async def pause(calls: Any, duration_ms: int, timeout: Timeout) -> None:
    """Wait by the client's clock, which may be a simulated one."""

    def wait() -> Plan[None]:
        yield Wait(duration_ms)

    await client_of(calls)._run(wait(), timeout)
