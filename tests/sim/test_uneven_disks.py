"""Placement by space passes its check in the simulator, which finds the bugs by which it would not."""

import pytest

from flaredb.pd.schedule import filters, planning, space
from flaredb.pd.schedule.checkers import room
from flaredb.sim.scenarios.uneven_disks import UnevenRun
from flaredb.sim.world import Violation

pytestmark = pytest.mark.thorough

BUGS = {
    "all disks seem equal": ((space, "_disk_weights", lambda _: {}), "in proportion"),
    "replicas stay": ((room, "must_leave", lambda *_: False), "is full before|stay on a disk"),
    "all replicas leave": ((room, "must_leave", lambda view, store: store in view.disks.relieved_ms), "than had to"),
    "replicas return at once": ((space, "CALM_MS", 0), "replicas return"),
    "replicas leave their zone": ((filters, "_isolation_refusal", lambda *_: ""), "has lost a zone"),
}


@pytest.mark.parametrize("seed", range(2))
def test_replicas_follow_the_space(seed):
    UnevenRun(seed).run()


def run_some():
    for seed in range(8):
        UnevenRun(seed).run()


@pytest.mark.parametrize("bug", BUGS)
def test_a_known_bug_is_found(bug, monkeypatch):
    patch, told = BUGS[bug]
    monkeypatch.setattr(*patch)
    monkeypatch.setattr(planning, "weakening", lambda *_: "")
    with pytest.raises(Violation, match=told):
        run_some()
