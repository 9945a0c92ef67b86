"""Finds out whether the replica that a request waits for still leads its region."""

from collections.abc import Callable
from typing import Any

from flaredb.client.core.region_cache import Route
from flaredb.client.core.steps import AskStore, AskTxnStore, Plan
from flaredb.model.commands import Get
from flaredb.model.outcomes import FAILURES, Cause, Refusal
from flaredb.model.region import Peer

ASK_MS = 1_200
"""A replica holds a request for up to a second during an election."""


def leader_by_replicas(stuck: AskStore, now_ms: Callable[[], int]) -> Plan[Peer | None]:
    """Send a read to the other replicas. Result: the Peer that serves it or is named as leader; None if none is.

    It reads just behind a key of the stuck request, because the client may have no right to the rest of the region.
    """
    route, region = stuck.route, stuck.route.region
    key = (_first_key(stuck.command) or region.start_key) + b"\x00"
    read: Any = Get(0, key)
    if isinstance(stuck, AskTxnStore):
        from flaredb.txn.commands import MAX_TS, KvGet  # here, because raw clients do not load it

        read = KvGet(key, MAX_TS)
    for peer in region.peers:
        if peer.store_id == route.store_id:
            continue
        outcome = yield type(stuck)(read, Route(region, peer, 0), now_ms() + ASK_MS)
        if type(outcome) not in FAILURES:
            return peer
        if isinstance(outcome, Refusal) and outcome.cause is Cause.NOT_LEADER and outcome.leader is not None:
            return outcome.leader
    return None


def _first_key(command: Any) -> bytes:
    if operations := getattr(command, "operations", None):
        return bytes(operations[0][2])
    keys = getattr(command, "keys", None) or [each.key for each in getattr(command, "mutations", ())[:1]]
    named = (getattr(command, name, b"") for name in ("key", "primary_key", "start_key", "start"))
    return bytes(keys[0] if keys else next(filter(None, named), b""))
