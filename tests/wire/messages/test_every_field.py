"""Every field of every message between processes arrives, or is listed with the reason why it does not."""

import inspect
from contextlib import nullcontext
from dataclasses import dataclass, replace

import pytest

from . import between_stores, to_pd, to_stores
from .finding import messages
from .route import Routes, because
from .samples import Sampler, compare, fields_of, names_of, records_in

ROUTES = {
    f"{module.__name__.rpartition('.')[2]}.{name}": routes
    for module in (between_stores, to_stores, to_pd)
    for name, routes in vars(module).items()
    if isinstance(routes, Routes)
}

NOT_MESSAGES = {
    **because(
        "a note in front of a frame, which formats.py records", "wire.load_notes.Load", "wire.load_notes.Progress"
    ),
    **because(
        "a base class",
        "wire.peers.messages.ExtraMessage ReplicaNotice",
        "txn.commands.RangeQuery",
    ),
    **because(
        "a store gives itself this command",
        "model.commands.ChangeMembers",
        "txn.commands.CollectGarbage CollectRange CollectScattered",
    ),
    **because(
        "what a receiver makes of a message that has a route",
        "model.commands.LongWrite ReadIndex Request TxnDelete",
        "wire.pd_orders.UnknownOrder",
        "wire.requests.Immediate",
        "wire.txn_requests.TxnContext",
    ),
    **because(
        "the state of one process",
        "model.outcomes.NotSent",
        "pd.cluster.store_processes.ProcessWatch",
        "pd.cluster.stores.StoreRecord",
        "raft.types.HardState",
        "wire.history.Gap",
        "wire.peers.snapshot_stream.ChunkFrame",
        "wire.requests.RequestRules",
        "wire.response_chunks.Download",
        "wire.services.Method",
    ),
}
"""The other records that codecs name, each with the reason why it needs no route."""


async def problems_of(routes):
    tried, lost, kinds = set(), {}, set(routes.send)
    for kind, send in routes.send.items():
        for sample in map(routes.fit.get(kind, lambda it: it), Sampler(routes.given).values(kind)):
            arrived = await result if inspect.isawaitable(result := send(sample)) else result
            for owner, field, has_arrived in compare(sample, arrived, routes.is_staying):
                tried.add((owner, field))
                kinds.add(owner)
                if not has_arrived:
                    lost.setdefault((owner, field), f"{sample} arrives as {arrived}")
    listed = {name for field in lost for name in names_of(*field)}
    untried = {(kind, field) for kind in kinds for field in fields_of(kind)} - tried
    return [
        *(f"{names_of(*field)[0]} is lost: {how}" for field, how in lost.items() if not routes.is_staying(field)),
        *(f"no sample sets {names_of(*field)[0]}" for field in untried),
        *(f"{name} is listed as staying, but it arrives" for name in routes.stays.keys() - listed),
    ]


def carried_by(routes):
    found, left = set(), list(routes.send)
    while left:
        if (kind := left.pop()) not in found:
            found.add(kind)
            for name, field in fields_of(kind).items():
                is_drawn = routes.given.keys().isdisjoint(names_of(kind, name)) and not routes.is_staying((kind, name))
                left += records_in(field.hint) if is_drawn else []
    return found


@pytest.mark.parametrize("name", ROUTES)
async def test_every_field_arrives(name):
    """If a field is lost, add it to the codec. List it in ``stays`` only if no receiver needs it."""
    async with to_pd.serving() if name.startswith("to_pd") else nullcontext():
        problems = await problems_of(ROUTES[name])
    assert not problems, "\n".join(problems)


def test_every_message_has_a_route():
    """If a record is missing, add it to ``send`` in this folder, or to NOT_MESSAGES."""
    carried = {kind for routes in ROUTES.values() for kind in carried_by(routes)}
    others = [f"{kind.__module__.removeprefix('flaredb.')}.{kind.__name__}" for kind in messages() - carried]
    assert set(others) == set(NOT_MESSAGES)


@dataclass
class Inner:
    known: int
    added: bool = False


@dataclass
class Outer:
    first: int
    second: int
    inner: tuple[Inner, ...] = ()


@pytest.mark.parametrize(
    ("send", "stays", "problem"),
    [
        (lambda it: replace(it, inner=tuple(Inner(one.known) for one in it.inner)), {}, "Inner.added is lost"),
        (lambda it: replace(it, first=it.second), {}, "Outer.first is lost"),
        (lambda it: it, {"Outer.first": "a former reason"}, "Outer.first is listed as staying"),
    ],
)
async def test_a_faulty_codec_is_found(send, stays, problem):
    [found] = await problems_of(Routes({Outer: send}, stays))
    assert found.startswith(problem)
