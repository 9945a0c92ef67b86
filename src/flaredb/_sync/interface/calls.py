"""Generated from client/interface/aio_calls.py by scripts/gen_sync_calls.py: change that file instead."""

from typing import Any

from flaredb._sync.calls.data import SyncWrites
from flaredb._sync.calls.paging import read_page
from flaredb._sync.database.watch import DatabaseWatch
from flaredb.client.calls.clients import client_of
from flaredb.client.core.limits import Timeout
from flaredb.client.core.steps import Plan, Wait

__all__ = [
    "DatabaseWatch",
    "SyncWrites",
    "pause",
    "read_page",
]


def pause(calls: Any, duration_ms: int, timeout: Timeout) -> None:
    """Wait by the client's clock, which may be a simulated one."""

    def wait() -> Plan[None]:
        yield Wait(duration_ms)

    client_of(calls)._run(wait(), timeout)
