"""Asks a store which features the cluster has. TiKV has none of them."""

from __future__ import annotations

from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.regions import TxnCore
from flaredb.txn.answers import GetAnswer
from flaredb.txn.commands import MAX_TS, KvGet


def ask_features(core: TxnCore, key: bytes, deadline_ms: int) -> Plan[None]:
    """Update ``core.features`` from the store that leads the key's region."""
    question = KvGet(key, MAX_TS, asks_version=True)
    answer = yield from core.call_with_retry(key, lambda _region: question, deadline_ms)
    core.features.learn(answer.cluster_version if isinstance(answer, GetAnswer) else "")
