"""Service goes on when disks fill, and the check finds the bugs by which it would not."""

import pytest

from flaredb.sim.scenarios.full_disks import FullRun
from flaredb.sim.world import Violation
from flaredb.store.health.space import StoreSpace
from flaredb.store.replication import compact_log, incoming
from flaredb.store.writes import full_disks

BUGS = {
    "a full follower takes everything": ((incoming, "drops_append", lambda *_: False), "more than its disk holds"),
    "a full leader stays": ((full_disks, "transfer_leader", lambda *_: None), "a write"),
    "stores do not say that they are full": ((StoreSpace, "tell", lambda *_: None), "a write"),
    "everything counts as growth": (
        (full_disks, "need_of", lambda _: full_disks.Need.GROWS),
        "a begun commit fails|a delete on full disks fails",
    ),
    "the log waits for a full follower": ((compact_log, "index_for_space", lambda *_: 0), "space back"),
}


@pytest.mark.thorough
@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in (1, 2, 3, 4, 133, 139))]
)
def test_a_full_disk_stops_growth_and_nothing_else(seed):
    FullRun(seed).run()


def run_some():
    for seed in range(12):
        FullRun(seed).run()


@pytest.mark.thorough
@pytest.mark.parametrize("bug", BUGS)
def test_a_known_bug_is_found(bug, monkeypatch):
    patch, told = BUGS[bug]
    monkeypatch.setattr(*patch)
    with pytest.raises(Violation, match=told):
        run_some()
