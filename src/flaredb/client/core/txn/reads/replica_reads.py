"""Spreads a database's reads over the replicas of their regions, for ``open(replica_read=True)`` (ADR 118).

The first attempt of a read goes to one of the healthy voters, at random. If that is a follower which does not serve it
within a short wait, the read goes to the leader, and stays there for all retries. No caller waits for that follower
again: a copy of a read probes it in the background (shared/replica_health.py).
"""

from __future__ import annotations

from typing import Any

from flaredb.client.core.backoff import RECHECK_MS, RULES
from flaredb.client.core.region_cache import Route
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import AskStore, Background, Plan
from flaredb.client.core.txn.cluster.features import probe_features
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.model.features import Feature
from flaredb.model.outcomes import FAILURES, LIMITED, Cause, NotSent, Refusal, ResponseLost
from flaredb.txn.commands import KvBatchGet, KvGet, is_for_any_replica


def turn_on(core: Core) -> None:
    """Let the client with this core read its database from all replicas."""
    for each in filter(None, (core, core.txn)):
        each.ask_any_replica = _ask_any_replica


def _ask_any_replica(core: Core, step: AskStore) -> Plan[Any]:
    """Carry out a step that is meant for the leader. A failure in the result is the leader's."""
    if not isinstance(core, TxnCore) or not is_for_any_replica(step.command):
        return (yield step)
    if not core.features.has(Feature.FOLLOWER_READS):
        yield from probe_features(core, _first_key(step.command), step.due_ms)
        return (yield step)
    health, began_ms, leader_id = core.local.replica_health, core.now_ms(), step.route.peer.id
    healthy = []
    for route in step.route.for_replica_reads():
        if route.peer.id == leader_id or not health.is_avoided(route.peer):
            healthy.append(route)
        elif health.begin_probe(route.peer, began_ms):
            yield Background(_probe(core, step.command, route), is_finished=False)
    route = healthy[int(core.rng.random() * len(healthy))]
    if route.peer.id == leader_id:
        step.route = route  # the flag tells PD that another leader would not get these reads
    else:
        wait_ms = min(health.wait_ms, (step.due_ms - began_ms) // 2)
        outcome = yield core.ask_store(step.command, route, began_ms + wait_ms, is_extended=step.is_extended)
        if type(outcome) not in FAILURES:
            return outcome
        began_ms = core.now_ms()
        if type(outcome) in (NotSent, ResponseLost):
            health.note_failure(route.peer, began_ms, is_silent=True)
        elif type(outcome) is Refusal and not _is_about_the_read(outcome):
            health.note_failure(route.peer, began_ms, is_silent=False)
    outcome = yield step
    if type(outcome) not in FAILURES:
        health.note_leader(core.now_ms() - began_ms)
    return outcome


def _is_about_the_read(refusal: Refusal) -> bool:
    """True if it says nothing against the replica: the response would be too large, or the client is at its limit."""
    return refusal.cause is Cause.RAFT_ENTRY_TOO_LARGE or refusal.message.startswith(LIMITED)


def _probe(core: TxnCore, command: Any, route: Route) -> Plan[None]:
    """If it fails, the replica may have moved, or its store may have another address or have gone back to 0.9."""
    health, key = core.local.replica_health, _first_key(command)
    outcome = yield core.ask_store(command, route, core.now_ms() + health.wait_ms, is_extended=True)
    if type(outcome) not in FAILURES:
        health.note_recovery(route.peer)
        return
    if type(outcome) in (NotSent, Refusal) and RULES[outcome.cause].drops_store:
        core.on_drop_store(route.store_id)
    yield core.ask_pd(max(key, route.start_key), core.now_ms() + RECHECK_MS)
    yield from probe_features(core, key, core.now_ms() + RECHECK_MS)


def _first_key(command: Any) -> bytes:
    kind = type(command)
    key: bytes = command.key if kind is KvGet else command.keys[0] if kind is KvBatchGet else command.start_key
    return key
