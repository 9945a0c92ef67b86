"""Keeps fencing tokens growing where a restore may have set their counters back (ADR 91)."""

from __future__ import annotations

from flaredb.client.core.retry import Core
from flaredb.client.core.steps import AskTimestamp, Plan
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.txn.cores import txn_core
from flaredb.model.timestamps import MICROSECOND_BITS

RAW_WAIT_MS = 2_000
"""Raw data is served without PD, so its locks go by their counter alone if PD does not respond in this time."""


def least_token_at(core: TxnCore, ts: int) -> int:
    """0 in a cluster that was never restored into. Otherwise about the time of a new timestamp, in microseconds.

    Taking a lock lasts longer than a microsecond, so no counter has ever been ahead of that.
    """
    return ts >> MICROSECOND_BITS if core.local.pd_news.is_restored else 0


def least_raw_token(client: Core) -> Plan[int]:
    """The same for a lock on raw data."""
    core = txn_core(client)
    ts = yield AskTimestamp(core.now_ms() + RAW_WAIT_MS)
    return least_token_at(core, ts) if type(ts) is int else 0
