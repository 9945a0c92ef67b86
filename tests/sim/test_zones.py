"""A simulated cluster survives the loss of a zone, and the checks find the bugs by which it would not."""

import pytest

from flaredb.pd.schedule import filters
from flaredb.pd.schedule.checkers import replica
from flaredb.pd.schedule.labels import Locations
from flaredb.pd.schedule.leader_placer import LeaderPlacer
from flaredb.pd.schedule.schedulers import balance_leader
from flaredb.pd.schedule.schedulers.balance_leader import BalanceLeader
from flaredb.pd_member.leader_zones import ZoneReturn
from flaredb.sim.scenarios.zone_outage import ZoneOutage
from flaredb.sim.world import Violation


def _balance_across_zones(_self, view):
    stores = [store.meta.id for store in view.stores if not filters.refusal(filters.BALANCE_TARGET, view, store)]
    for store_id in stores:
        run = balance_leader._Run(view, balance_leader.leader_scores(view, stores), stores)
        if operator := run.move_one(view.tally(store_id).leaders, None):
            return balance_leader.Outcome([operator])
    return balance_leader.Outcome()


BUGS = {
    "placement ignores zones": ((Locations, "_find_distance", lambda *_: 0), "is not spread"),
    "replicas do not return": ((replica, "better_place", lambda *_: None), "has returned, region .* is not spread"),
    "leaders do not return": ((LeaderPlacer, "_place", lambda *_: None), "leads outside"),
    "PD's leader does not return": ((ZoneReturn, "choose", lambda *_: None), "PD is led from outside"),
    "leaders are balanced away": (
        (BalanceLeader, "schedule", _balance_across_zones),
        "leads outside|leaders still move",  # they go back and forth, so it depends on the moment of the last look
    ),
}


@pytest.mark.thorough
def test_a_zone_fails_and_returns():
    ZoneOutage(0).run()


def run_some():
    for seed in (4, 1, 2, 6, 5, 7):
        ZoneOutage(seed).run()


@pytest.mark.nightly
def test_other_zones_fail_in_other_ways():
    run_some()


@pytest.mark.thorough
@pytest.mark.parametrize("bug", BUGS)
def test_a_known_bug_is_found(bug, monkeypatch):
    patch, told = BUGS[bug]
    monkeypatch.setattr(*patch)
    with pytest.raises(Violation, match=told):
        run_some()
