"""Finds out whether the replica that a request waits for still leads its region."""

from __future__ import annotations

from collections.abc import Callable

from flaredb.client.core.region_cache import Route
from flaredb.client.core.steps import AskStore, Plan
from flaredb.model.commands import Get
from flaredb.model.outcomes import FAILURES, Cause, Refusal
from flaredb.model.region import Peer

ASK_MS = 1_200
"""A replica holds a request for up to a second during an election."""


def leader_by_replicas(route: Route, now_ms: Callable[[], int]) -> Plan[Peer | None]:
    """Send a read to the other replicas. Result: the Peer that serves it or is named as leader; None if none is."""
    region = route.region
    read = Get(0, region.start_key + b"\x00")
    for peer in region.peers:
        if peer.store_id == route.store_id:
            continue
        outcome = yield AskStore(read, Route(region, peer, 0), now_ms() + ASK_MS)
        if type(outcome) not in FAILURES:
            return peer
        if isinstance(outcome, Refusal) and outcome.cause is Cause.NOT_LEADER and outcome.leader is not None:
            return outcome.leader
    return None
