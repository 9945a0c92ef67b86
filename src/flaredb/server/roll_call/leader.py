"""Holds a roll call at PD's leader: it calls every server at its client address, and collects the reports.

Each server in turn tries the client addresses of PD's members. Each store's addresses are also tried by a *witness*, a
store on another machine, because some work only on their own machine, and only stores need to reach a peer address.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from flaredb.model.cluster import StoreMeta, StoreState
from flaredb.model.features import Feature, version_numbers
from flaredb.pd.cluster.stores import machine_of
from flaredb.rpc.channels import address_of_url, open_channel
from flaredb.rpc.errors import RpcError
from flaredb.security.tls import Tls
from flaredb.server.pd.loop import PdLoop
from flaredb.server.roll_call.addresses import STEP_SECONDS, check_identity, failure_of, try_address
from flaredb.server.store.loop import monotonic_ms
from flaredb.wire.records import dump_record, load_record
from flaredb.wire.roll_call import REPORT_PATH, Failure, Question, Report, ServerId, Target

REPORT_SECONDS = 3 * STEP_SECONDS
"""A server first waits for its own targets."""


class Outcome(NamedTuple):
    """The result of calling one server. One before 0.10 that answers has neither a failure nor a report."""

    target: Target
    failure: Failure | None = None
    report: Report | None = None
    answers_peers: bool = False
    """Despite the failure, the store answers at its peer address."""


async def call_roll(loop: PdLoop, tls: Tls, max_age_ms: int) -> list[Outcome]:
    """Call the members, and the stores that name a release of FlareDB. Errors: LeadershipLost."""
    known, now_ms = loop.core.stores, monotonic_ms()
    records = [at for at in known if at.meta.process.release and at.meta.state != StoreState.TOMBSTONE]
    members = [
        Target(ServerId(loop.cluster_id, record.id, True), address_of_url(record.client_urls[0]))
        for record in loop.member.members()
        if record.client_urls
    ]
    witnessed = choose_witnesses([record.meta for record in records if known.may_be_alive(record, now_ms)])

    def call_store(store: StoreMeta) -> asyncio.Task[Outcome]:
        own, *peer = _targets_of(store, loop.cluster_id)
        others = (target for other in witnessed.get(store.id, ()) for target in _targets_of(other, loop.cluster_id))
        return group.create_task(_call(own, Question((*members, *others), max_age_ms), tls, *peer))

    def call_member(own: Target) -> asyncio.Task[Outcome]:
        return group.create_task(_call(own, Question(tuple(at for at in members if at != own), max_age_ms), tls))

    async with asyncio.TaskGroup() as group:
        calls = [*(call_store(record.meta) for record in records), *map(call_member, members)]
    return [call.result() for call in calls]


def choose_witnesses(stores: Sequence[StoreMeta]) -> dict[int, list[StoreMeta]]:
    """By witness, the stores whose addresses it tries. On a single machine, any other store is a witness."""
    able = [(store.id, machine_of(store)) for store in stores if _has_roll_calls(store)]
    witnessed: dict[int, list[StoreMeta]] = {store_id: [] for store_id, _ in able}
    for store in stores:
        machine = machine_of(store)
        if others := [(at == machine, len(witnessed[other]), other) for other, at in able if other != store.id]:
            witnessed[min(others)[-1]].append(store)
    return witnessed


def _has_roll_calls(store: StoreMeta) -> bool:
    return tuple(version_numbers(store.process.release)[:2]) >= Feature.ROLL_CALLS.release


def _targets_of(store: StoreMeta, cluster_id: int) -> list[Target]:
    """Its client address, and then any peer address."""
    server = ServerId(cluster_id, store.id)
    client = Target(server, store.address, must_identify=_has_roll_calls(store))
    return [client, Target(server, store.peer_address, is_peer_address=True)] if store.peer_address else [client]


async def _call(target: Target, question: Question, tls: Tls, peer_target: Target | None = None) -> Outcome:
    async with open_channel(target.address, tls) as channel:
        if (failure := await check_identity(channel, target)) is None:
            try:
                data = await channel.unary_unary(REPORT_PATH)(dump_record(question), timeout=REPORT_SECONDS)
                return Outcome(target, report=load_record(data, Report))
            except RpcError as error:
                failure = failure_of(target, error)
    if failure is not None and failure.kind == "refused" and peer_target is not None:
        return Outcome(target, failure, answers_peers=await try_address(peer_target, tls) is None)
    return Outcome(target, failure)
