"""Fencing tokens follow the clock, so they go on growing if their counter is set back or deleted.

See docs/design/tables.md#recipes.
"""

from __future__ import annotations

import time

from flaredb.client.core.retry import Core
from flaredb.client.core.steps import AskTimestamp, Plan
from flaredb.client.txn.cores import txn_core
from flaredb.model.timestamps import MICROSECOND_BITS, first_timestamp

RAW_WAIT_MS = 2_000
"""Raw data is served without PD, so its locks go by this machine's clock if PD does not respond in this time."""


def least_token_at(ts: int) -> int:
    """About the time of a new timestamp, in microseconds.

    Taking a lock lasts longer than a microsecond, so no counter has ever been ahead of that.
    """
    return ts >> MICROSECOND_BITS


def least_raw_token(client: Core) -> Plan[int]:
    """The same for a lock on raw data."""
    ts = yield AskTimestamp(txn_core(client).now_ms() + RAW_WAIT_MS)
    return least_token_at(ts if type(ts) is int else first_timestamp(time.time_ns() // 1_000))
