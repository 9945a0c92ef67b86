"""A damaged store relies on what the other stores say, because a new leader of PD may know little."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from flaredb.model.cluster import RegionRoute
from flaredb.model.region import Peer, PeerRole, Region, RegionEpoch
from flaredb.server.store.pd_link import AsyncioDriver
from flaredb.store.replacement import other_replicas
from flaredb.store.replacement.other_replicas import StillNeeded, check_dispensable, is_vouched_for
from flaredb.store.replicas.recovery import replica_state
from flaredb.wire.admin import ListReplicas
from tests.store.harness import Cluster, region


async def check(made, known, store_id, sound, meanwhile=lambda: None):
    """PD knows the region ``known``, and nothing of its progress."""

    async def scan_regions(*_):
        return [RegionRoute(known, None)]

    async def stores():
        return list(made.nodes.values())

    async def ask(other, question):
        if not isinstance(question, ListReplicas):
            return other in sound
        meanwhile()
        store = made.nodes[other].store
        return [replica_state(store, peer) for peer in store.peers.values()]

    cluster = SimpleNamespace(scan_regions=scan_regions, stores=stores, ask=ask)
    assert await check_dispensable(cluster, AsyncioDriver(), store_id) == [known]


async def test_a_replica_that_is_behind_does_not_vouch_for_the_rows(monkeypatch):
    monkeypatch.setattr(other_replicas, "ANSWER_MS", 0)
    made = Cluster([region(1)])
    made.put(region(1), b"a", b"1")
    leader = made.await_leader(1).id
    behind = leader % 3 + 1
    made.drop = lambda envelope: envelope.to_store == behind
    for key in (b"b", b"c"):
        made.put(region(1), key, b"1")
    with pytest.raises(StillNeeded, match="majority"):
        await check(made, region(1), leader, {behind})


@pytest.mark.thorough
async def test_steady_writes_do_not_prevent_a_replacement():
    made = Cluster([region(1)])
    made.put(region(1), b"a", b"1")
    await check(made, region(1), 1, {2}, lambda: made.put(region(1), b"a", b"2"))


async def test_a_replica_that_pd_has_forgotten_counts():
    made = Cluster([region(1)])
    made.await_leader(1)
    with pytest.raises(StillNeeded, match="PD does not know"):
        await check(made, region(1, stores=(2, 3), epoch=RegionEpoch(version=1, conf_ver=0)), 1, {2, 3})


async def test_an_only_voter_is_not_told_to_wait_for_its_learner(monkeypatch):
    monkeypatch.setattr(other_replicas, "ANSWER_MS", 0)
    alone = region(1, stores=(1,))
    known = Region(alone.id, alone.start_key, alone.end_key, alone.epoch, (*alone.peers, Peer(99, 2, PeerRole.LEARNER)))
    with pytest.raises(StillNeeded, match="only replica"):
        await check(Cluster([alone]), known, 1, set())


LOW, HIGH, ALL = region(1, b"", b"m"), region(2, b"m", b""), region(3)
LEARNING = replace(HIGH, peers=(Peer(99, 1, PeerRole.LEARNER), *HIGH.peers[1:]))
VOUCHING = {
    "the same regions": ([LOW, HIGH], [LOW, HIGH], True),
    "a part of all keys": ([HIGH], [HIGH], True),
    "split since": ([ALL], [LOW, HIGH], True),
    "merged since": ([LOW, HIGH], [ALL], True),
    "removed from all regions": ([LOW, HIGH], [], False),
    "removed from the first": ([LOW, HIGH], [HIGH], False),
    "removed from the last": ([ALL], [LOW], False),
    "removed from the middle": ([ALL], [region(1, b"", b"c"), HIGH], False),
    "removed and added again": ([HIGH], [LEARNING], False),
    "a learner that has its rows": ([LEARNING], [LEARNING], True),
    "no list and no regions": ([], [], False),
    "no list and some regions": ([], [LOW], False),
    "no list but all regions": ([], [LOW, HIGH], True),
}


@pytest.mark.parametrize(("stored", "checked", "expected"), VOUCHING.values(), ids=VOUCHING)
def test_every_key_in_the_files_needs_a_checked_region(stored, checked, expected):
    assert is_vouched_for(stored, checked, 1) is expected
