"""PD's record of health: what it has, and that grouping the regions changes no verdict."""

import asyncio
import gc
from dataclasses import replace
from random import Random

import msgspec
import pytest

from flaredb.model.cluster import DownPeer
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.messages import GcBarrier, GcState
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.schedule_messages import OperatorStatus
from flaredb.server.pd.pages import facts as page
from flaredb.server.pd.pages.region_facts import SLICE, encoded_regions, unowned_keys
from flaredb.server.roll_call.attendance import Attendance
from flaredb.status.facts import NEVER_S, Move, Reach, RegionFacts
from flaredb.status.json_view import json_view
from flaredb.status.pd_http import Pd, PdRefused
from flaredb.status.verdict import advice, judge, work_left
from tests.pd.helpers import WALL_MS, region, store
from tests.server.pd_rig import running_pd
from tests.server.scheduling_fake import operator, status
from tests.status import cluster_facts
from tests.status.cluster_facts import grouped_regions

NOW_S = WALL_MS / 1_000
V, L, IN, OUT = PeerRole.VOTER, PeerRole.LEARNER, PeerRole.INCOMING_VOTER, PeerRole.DEMOTING_VOTER


def record(region_id, roles, leader=0, down=(), pending=()):
    """``roles`` are by store."""
    made = region(region_id, stores=tuple(roles))
    peers = {peer.store_id: replace(peer, role=roles[peer.store_id]) for peer in made.peers}
    return RegionRecord(
        replace(made, peers=tuple(peers.values())),
        peers.get(leader),
        down_peers=tuple(DownPeer(peers[at], 9) for at in down),
        pending_peers=tuple(peers[at] for at in pending),
    )


@pytest.mark.parametrize(
    ("given", "facts"),
    [
        (record(7, {3: V, 1: V, 2: V}), RegionFacts(7, (1, 2, 3))),
        (record(7, {1: V, 4: L}), RegionFacts(7, (1,), learners=(4,))),
        (record(7, {1: V, 2: V, 3: OUT, 4: IN}), RegionFacts(7, (1, 2, 4), voters_before=(1, 2, 3))),
        (record(7, {1: V, 2: V}, 1, [2], [2]), RegionFacts(7, (1, 2), (), (), 1, frozenset({2}), frozenset({2}))),
    ],
)
async def test_the_facts_of_a_region(given, facts):
    assert await grouped_regions([given], {}, {}, ()) == [facts]


async def test_the_roll_call_names_replicas_that_are_missing_or_behind():
    records = [record(key, {1: V, 2: V, 3: V}, 1) for key in (9, 8, 7, 6, 5)]
    found = await grouped_regions(records, {1: {7}, 4: {7}}, {2: {6}}, {5})
    assert [(each.id, each.count, each.down, each.behind) for each in found] == [
        (8, 2, set(), set()),
        (7, 1, {1}, set()),
        (6, 1, set(), {2}),
        (5, 1, set(), set()),
    ]


async def test_regions_in_trouble_leave_the_garbage_collector_no_work():
    records = [record(key, {1: V, 2: V, 3: V}, 1, down=[2]) for key in range(1, 20 * SLICE)]
    encoding, containers = asyncio.create_task(encoded_regions(records, {}, {}, ())), []
    gc.disable()
    try:
        while not encoding.done():
            containers.append(gc.get_count()[0])
            await asyncio.sleep(0)
    finally:
        gc.enable()
    assert len(containers) > 20
    assert max(containers) - containers[0] < 10 * SLICE


@pytest.mark.parametrize("seed", range(150))
async def test_groups_get_the_verdict_of_their_regions(seed):
    rng = Random(seed)
    ids = range(1, rng.choice((3, 4, 5)) + 1)

    def rarely(*values):
        return rng.choice(values[1:]) if rng.random() < 0.15 else values[0]

    def draw(region_id):
        voters = rng.sample(ids, rarely(3, 2) if seed % 4 == 0 else 3)
        if rng.random() > 0.1 or seed % 2:
            return record(region_id, dict.fromkeys(voters, V), min(voters))
        roles = dict.fromkeys(voters, V) | {voters[-1]: rng.choice((V, L, IN))}
        return record(region_id, roles, rarely(voters[0], 0), rarely((), voters[1:2]), rarely((), voters[1:2]))

    records = [draw(region_id) for region_id in rng.sample(range(1, 100), 40)]
    stores = tuple(
        cluster_facts.store(
            key,
            rarely("Up", "Down", "Offline", "Disconnected"),
            reach=rarely(Reach.ANSWERS, Reach.GONE),
            is_full=rarely(False, True),
            stuck_regions=frozenset(rarely((), [records[key].region.id])),
            host=rng.choice("abcd"),
            zone=rng.choice("xyz") * (seed % 3 == 0),
        )
        for key in ids
    )
    moves = rarely((), (Move(records[0].region.id, "balance-region", "", 0, 2),))
    named = {move.region_id for move in moves}.union(*(each.stuck_regions for each in stores))
    grouped = await grouped_regions(records, {}, {}, named)
    single = await grouped_regions(records, {}, {}, {each.region.id for each in records})
    assert len(grouped) < len(single) == len(records)

    def said(regions):
        facts = cluster_facts.cluster(stores, tuple(regions), moves=moves, leader_zones=("x",) * (seed % 3 == 0))
        return json_view(facts, verdict := judge(facts)), advice(facts, verdict), work_left(facts)

    assert said(grouped) == said(single)


@pytest.mark.parametrize(
    ("bounds", "unowned"),
    [
        ([(b"", b"")], ""),
        ([(b"", b"m"), (b"m", b"")], ""),
        ([(b"", b"c"), (b"m", b"")], "from raw 'c' to raw 'm'"),
        ([(b"c", b"")], "from -inf to raw 'c'"),
        ([(b"", b"c"), (b"c", b"m")], "from raw 'm' on"),
        ([], ""),
    ],
)
async def test_keys_without_a_region(bounds, unowned):
    assert await unowned_keys([RegionRecord(region(7, *each)) for each in bounds]) == unowned


@pytest.mark.parametrize(
    ("kind", "outcome", "ages"),
    [
        ("replica,region", OperatorStatus.SUCCESS, [10.0]),
        ("region", OperatorStatus.SUCCESS, [10.0]),
        ("leader", OperatorStatus.SUCCESS, []),
        ("admin,split", OperatorStatus.SUCCESS, []),
        ("region", OperatorStatus.TIMEOUT, []),
    ],
)
def test_only_replicas_that_have_moved_count_for_the_pace(kind, outcome, ages):
    assert list(page.ended_ages([operator(2, kind=kind, status=outcome, ended_at_ms=WALL_MS)], NOW_S + 10)) == ages


def test_the_silence_of_a_store():
    heard = page.store_facts(status(1), Attendance(), NOW_S + 7)
    assert (heard.was_heard, heard.silent_s, heard.capacity_bytes) == (True, pytest.approx(7), 100 << 30)
    never = page.store_facts(status(1, meta=store(1), stats=None), Attendance(), NOW_S)
    assert (never.was_heard, never.silent_s) == (False, NEVER_S)


def test_a_barrier_holds_versions_once_garbage_collection_has_reached_it():
    barriers = (GcBarrier(b"reached", 7, 60), GcBarrier(b"later", 8, 60))
    assert page._gc_holders(GcState(txn_safe_point=7, gc_safe_point=7, barriers=barriers)) == ("reached",)


async def test_the_record_has_the_settings_and_does_not_grow_with_healthy_regions(tmp_path):
    async with running_pd(tmp_path) as rig:
        await rig.bootstrap()
        pd = Pd(f"127.0.0.1:{rig.port}")
        settings = {"max-store-down-time": "1h30m", "halt-scheduling": "true", "location-labels": "Rack,host"}
        await asyncio.to_thread(pd.post, "/config", settings)

        def fill(count, version, has_leaders=True):
            for at in range(count):
                start, end = b"%04d" % at if at else b"", b"%04d" % (at + 1) if at + 1 < count else b""
                made = region(1_000 + at, start, end, version=version, stores=(1,))
                rig.node.loop.core.regions.learn(made, made.peers[0] if has_leaders else None)

        fill(10 * SLICE, 2)
        facts = await asyncio.to_thread(pd.facts)
        assert facts.regions == (RegionFacts(1_000, (1,), leader=1, count=10 * SLICE),)
        assert len(msgspec.json.encode(facts)) < 3_000
        assert (facts.replace_after_s, facts.halted, facts.location_labels) == (5_400, True, ("rack", "host"))
        assert (facts.cluster_id, facts.unowned, [each.id for each in facts.stores]) == (rig.cluster_id, "", [1])

        named = await asyncio.to_thread(pd.facts, region_id=1_005)
        assert [(each.id, each.count) for each in named.regions] == [(1_000, 10 * SLICE - 1), (1_005, 1)]
        with pytest.raises(PdRefused, match='region "x" is not a number'):
            await asyncio.to_thread(pd.get, "/facts?region=x")

        fill(10 * SLICE, 3, has_leaders=False)
        assert len((await asyncio.to_thread(pd.facts)).regions) == 10 * SLICE
