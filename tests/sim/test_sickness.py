"""Service goes on during each sickness, and the check finds the bugs by which it would not."""

import pytest

from flaredb.raft.raft_log import RaftLog
from flaredb.sim.options import Sickness
from flaredb.sim.scenarios.sickness import SickRun
from flaredb.sim.system.disk import DiskSpeed
from flaredb.sim.world import Violation
from flaredb.store import intake
from flaredb.store.health import slow_disks, speed

BUGS = {
    "a stalled leader stays": (Sickness.HANGING_DISK, (slow_disks, "_successors", lambda *_: []), "still leads"),
    "a slow leader stays": (Sickness.SLOW_DISK, (speed, "SLOW_AFTER", 1_000), "is sick"),
    "a former leader keeps writes": (Sickness.DEAF, (intake, "proposal_timeout_ms", lambda *_: 10_000), "no answer"),
    "responses wait for syncs": (
        Sickness.ALL_DISKS_SLOW,
        (slow_disks, "_respond_during_sync", lambda *_: None),
        "a leader changes",
    ),
    "a leader waits for its own disk": (
        Sickness.SLOWER_MINORITY,
        (RaftLog, "_applicable_to", lambda log: min(log.committed, log.persisted)),
        "beside slower disks",
    ),
    "others seem fast": (Sickness.ALL_DISKS_SLOW, (speed.StoreSpeed, "tell", lambda *_: None), "a leader changes"),
}


@pytest.mark.thorough
@pytest.mark.parametrize("sickness", Sickness, ids=lambda each: each.name)
def test_service_goes_on(sickness):
    SickRun(sickness.value, sickness).run()


@pytest.mark.thorough
def test_a_store_whose_event_loop_hangs_in_a_sync_counts_as_frozen():
    """It cannot notice that another store leads."""
    scenario = SickRun(20_001, Sickness.HANGING_DISK)
    for node in scenario._cluster.stores:
        node.disk.speed = DiskSpeed(50, 100)
    scenario.run()
    assert any(node.blocked_until_us for node in scenario._cluster.stores)


def run_some(sickness):
    for seed in range(6):
        SickRun(seed, sickness).run()


@pytest.mark.thorough
@pytest.mark.parametrize("bug", BUGS)
def test_a_known_bug_is_found(bug, monkeypatch):
    sickness, patch, told = BUGS[bug]
    monkeypatch.setattr(*patch)
    with pytest.raises(Violation, match=told):
        run_some(sickness)
