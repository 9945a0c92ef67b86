"""A loaded service recovers from a fault, ordinary loads raise no alarm, and drawn seeds find the bugs against both."""

import asyncio

import pytest

from flaredb.client.core.txn.locking import abandoned
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.model.outcomes import NotSent
from flaredb.rpc.timestamp_proxy import ProxyLink
from flaredb.server.kv import timestamp_proxy
from flaredb.server.store.node import StoreNode
from flaredb.sim.machines import snapshots
from flaredb.sim.options import draw_plans
from flaredb.sim.scenarios.ordinary_load import OrdinaryLoad
from flaredb.sim.scenarios.recovery import RecoveryRun
from flaredb.sim.world import Violation
from flaredb.status import verdict
from flaredb.store.writes import windows
from flaredb.wire.http2 import Status
from tests.marks import nightly_after

pytestmark = pytest.mark.thorough

respond, handle = timestamp_proxy._Client._respond, ProxyLink.handle


def send_away(client, outcome):
    if isinstance(outcome, NotSent):
        client.fail(Status.UNAVAILABLE, outcome.reason)
    else:
        respond(client, outcome)


def avoid_all(link, event, *more):
    link._failures += event == "error"
    handle(link, event, *more)


BUGS = {
    "nothing holds new work back": (
        [(TxnCore, "ticket", lambda *_, **_more: None)],
        RecoveryRun,
        "goodput",
        1003,
    ),
    "cancelled writes form a backlog": (
        [(abandoned, "BACKLOG_MAX", 1 << 30)],
        RecoveryRun,
        "calls succeed|backlog",
        20858,
    ),
    "clients leave all proxies at once": (
        [(timestamp_proxy._Client, "_respond", send_away), (ProxyLink, "handle", avoid_all)],
        RecoveryRun,
        "calls succeed",
        1041,
    ),
    "large writes share one window": (
        [(windows._Window, "has_share", lambda *_: False)],
        OrdinaryLoad,
        "small put",
        1003,
    ),
}
"""The patches, the scenario, a part of the violation, and the seed at which the search begins."""


@pytest.mark.parametrize("seed", nightly_after(2, (20448, 1003, 1015, 1041, 1000, 1001, 1002, *range(1004, 1014))))
def test_a_service_recovers(seed):
    RecoveryRun(seed).run()


def test_a_loop_that_is_full_of_writes_waiting_for_cancelled_ones_is_limited():
    RecoveryRun(190061580027).run()  # they make no requests meanwhile


def test_a_crowd_does_not_swamp_a_slow_pd_with_hedges():
    RecoveryRun(190061580095).run()


def test_a_store_forgets_the_long_round_in_which_its_disk_has_hung():
    RecoveryRun(2476194082).run()  # it is behind again 13 s later


def test_recovery_counts_from_when_a_store_whose_disk_has_hung_may_lead_again():
    RecoveryRun(259296996122).run()  # until then, two stores have the work of three


def test_a_burst_of_arrivals_is_no_backlog():
    RecoveryRun(71421002020).run()  # it falls on the end of the measured time


def test_the_capacity_is_measured_with_the_offered_mix():
    scenario = RecoveryRun(222137581118)  # its busy callers have most of their transfers refused
    scenario.run()
    kinds = [call.kind for call in scenario._service.calls if call.has_succeeded and call.ended_us < 3_500_000]
    assert kinds.count("get") < 1.5 * kinds.count("transfer")


@pytest.mark.parametrize("seed", nightly_after(1, (1003, *range(1004, 1016))))
def test_ordinary_loads_raise_no_alarm(seed, monkeypatch):
    monkeypatch.setattr(snapshots, "BREAK_CHANCE", 1)  # the scenario must switch this fault off
    OrdinaryLoad(seed).run()


def run_from(scenario, first):
    for seed in range(first, first + 40):
        print(f"seed {seed}")
        scenario(seed).run()


@pytest.mark.parametrize("bug", nightly_after(0, BUGS))
def test_drawn_scenarios_find_a_known_bug(bug, monkeypatch):
    patches, scenario, told, first = BUGS[bug]
    for patch in patches:
        monkeypatch.setattr(*patch)
    with pytest.raises(Violation, match=told):
        run_from(scenario, first)


def test_the_real_status_is_asked(monkeypatch):
    monkeypatch.setattr(verdict, "is_alive", lambda store: store.id != 1)
    with pytest.raises(Violation, match="flaredb status fails"):
        OrdinaryLoad(1003).run()


def maintenance(seed, task):
    """The scenario with this task, after a burst only."""
    scenario = OrdinaryLoad(seed)
    scenario._loads, scenario._operator.task = [scenario._burst], getattr(scenario._operator, task)
    return scenario


@pytest.mark.parametrize("task", ["_drain", "_split_and_merge", "_monitoring"])
def test_maintenance_through_any_member_fails_no_call(task):
    maintenance(1010, task).run()


def test_a_rolling_restart_repeats_exactly():
    """Servers must not close their connections in the order of addresses in memory."""
    first, second = (maintenance(1001, "_rolling_restart") for _ in range(2))
    first.run()
    second.run()
    assert all(node.deaths == 1 for node in first._cluster.stores)
    assert first._world.trace_hash() == second._world.trace_hash()


def test_a_rolling_restart_goes_on_if_the_leader_of_pd_changes_during_a_status():
    OrdinaryLoad(99808664010).run()


def test_a_store_that_never_stops_is_found(monkeypatch):
    monkeypatch.setattr(StoreNode, "hand_over", lambda _node: asyncio.Event().wait())
    monkeypatch.setattr("flaredb.sim.workloads.maintenance.PATIENCE_SECONDS", 10)
    with pytest.raises(Violation, match="the stop of s1"):
        maintenance(1001, "_rolling_restart").run()


def test_ordinary_seeds_have_both():
    seeds = [draw_plans(seed) for seed in range(5_000, 5_100)]
    assert sum(options.recovery for options in seeds) > 30
    assert sum(options.ordinary_load for options in seeds) > 15
