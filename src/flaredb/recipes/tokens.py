"""Keeps fencing tokens growing where a restore may have set their counters back (ADR 91)."""

from __future__ import annotations

from flaredb.client.core.retry import Core
from flaredb.client.core.steps import AskTimestamp, Plan
from flaredb.client.txn.cores import txn_core
from flaredb.model.timestamps import MICROSECOND_BITS

RAW_WAIT_MS = 2_000
"""Raw data is served without PD, so its locks go by their counter alone if PD does not respond in this time."""


def least_token(client: Core, is_raw: bool) -> Plan[int]:
    """0 in a cluster that was never restored into. Otherwise about the time in microseconds. Errors: ClientError.

    Taking a lock lasts longer than a microsecond, so no counter has ever been ahead of that.
    """
    core = txn_core(client)
    if is_raw:
        ts = yield AskTimestamp(core.now_ms() + RAW_WAIT_MS)
    else:
        ts = yield from core.timestamp(core.now_ms() + core.options.timeout_ms)
    return ts >> MICROSECOND_BITS if type(ts) is int and core.is_restored() else 0
