"""Drawn cases keep the promise of ``replica_read``, and find the faults that would break it."""

from itertools import product

import pytest

from flaredb.client.core.txn.reads import replica_reads
from flaredb.client.core.txn.reads.replica_choice import FollowerTimes, ReplicaChoice
from flaredb.sim.machines.eager_choice import EagerChoice
from flaredb.sim.scenarios.sick_replicas import FAULTS, READERS, SickReplicas
from flaredb.sim.world import MS, Violation
from tests.marks import nightly_after

pytestmark = pytest.mark.thorough

BLIND = [(ReplicaChoice, name, getattr(EagerChoice, name)) for name in ("helpers", "choose", "is_worth_a_timestamp")]
STALE = [(FollowerTimes, "note", lambda *_: None)]

BUGS = {
    "a far follower gets its share": (BLIND, "far", "a lone caller", 4),
    "a follower's mean never rises": (STALE, "far", "a crowd", 1),
    "no limit to what followers cost": (BLIND[1:], "far leader", "a few callers", 1),
    "followers never help": ([(ReplicaChoice, "helpers", lambda *_: [])], "none", "a crowd", 4),
    "a follower has all the time": ([(replica_reads, "SPARE_MS", 10_000)], "frozen", "a crowd", 4),
}


@pytest.mark.parametrize("fault", nightly_after(1, sorted(FAULTS, key=lambda fault: fault != "slow")))
@pytest.mark.parametrize("readers", nightly_after(1, sorted(READERS, key=lambda readers: readers != "a crowd")))
def test_readers_keep_their_rate(fault, readers):
    SickReplicas(len(fault + readers), fault=fault, readers=readers).run()


@pytest.mark.parametrize("seed", nightly_after(1, [159590547016, 21]))
def test_a_follower_that_becomes_far_after_a_burst_is_left_within_two_seconds(seed):
    run = SickReplicas(seed, fault="far", readers="a crowd", regions=1)
    assert "after a burst" in run.summary
    run.run()


def test_readers_keep_their_rate_if_the_times_of_a_far_leader_vary():
    SickReplicas(2, fault="far leader", readers="a crowd", regions=1).run()


def test_a_lone_reader_does_not_take_the_chance_peaks_of_a_far_leader_for_its_queue():
    run = SickReplicas(255620231105)
    assert run.summary.startswith("a lone caller")
    assert run.summary.endswith("far leader")
    run.run()


@pytest.mark.parametrize("pd_ms", [0, 10])
@pytest.mark.parametrize("seed", nightly_after(1, [205666739093, 3, 12]))
def test_reads_of_several_keys_count_the_timestamps_that_they_take_for_followers(seed, pd_ms):
    run = SickReplicas(seed, fault="far leader", readers="a lone caller", regions=1)
    assert "get_many" in run.summary
    spoil, cluster = run._spoil, run._cluster

    def spoil_with_pd(node):
        spoil(node)
        for member, worker in product(cluster.pd.nodes, run._service.workers):
            cluster.network.slow_down(member.name, worker.name, pd_ms * MS)

    run._spoil = spoil_with_pd
    run.run()


@pytest.mark.parametrize("bug", nightly_after(2, list(BUGS)))
def test_a_known_bug_is_found(bug, monkeypatch):
    patches, fault, readers, seed = BUGS[bug]
    for patch in patches:
        monkeypatch.setattr(*patch)
    with pytest.raises(Violation, match="with replica_read"):
        SickReplicas(seed, fault=fault, readers=readers, regions=1).run()
