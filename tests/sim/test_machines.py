"""A simulated cluster survives the loss of machines during moves, and the checks find known bugs."""

import pytest

from flaredb.pd.schedule import builder, placement, planning
from flaredb.sim.scenarios.machine_outage import MachineOutage
from flaredb.sim.world import Violation

pytestmark = pytest.mark.thorough

AT_ONCE = builder._Draft._at_once
BUGS = {
    "four voters": (builder._Draft, "_at_once", lambda self, new, old: AT_ONCE(self, new, old) if new and old else []),
    "a repair shares a machine": (placement, "weakening", lambda *_: ""),
}


def run_seeds(seeds):
    for seed in seeds:
        MachineOutage(seed).run()


def test_machines_fail_during_moves():
    run_seeds(range(2))


@pytest.mark.parametrize("bug", BUGS)
def test_a_known_bug_is_found(bug, monkeypatch):
    monkeypatch.setattr(planning, "weakening", lambda *_: "")
    monkeypatch.setattr(*BUGS[bug])
    with pytest.raises(Violation, match=r"has no majority without.*VOTER"):
        run_seeds(range(1, 12))
