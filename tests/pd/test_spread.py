"""Load spreads over the stores and stays there: the quick scenarios of ``python -m bench placement``."""

from dataclasses import replace

import pytest
from bench.placement import costs, scenarios
from bench.placement.model import Host, Model
from bench.placement.scenarios import Setup, layout
from bench.placement.workloads import WORKS, single_rows

from flaredb.model.keys import plain_key_from
from flaredb.pd.cluster.schedule_messages import Why
from flaredb.pd.schedule.schedulers.balance_hot_region import BalanceHotRegion
from flaredb.pd.schedule.view import EXAMINED_MAX
from tests.marks import nightly_after
from tests.pd.stories import list_of_rows

THOROUGH = pytest.mark.thorough
SIX, TWELVE = Setup(layout(3, 2)), Setup(layout(3, 4))


def is_spread_over_hosts(model):
    return all(
        len({model.loaded[peer.store_id].number for peer in made.region.peers}) == 3 for made in model.regions.values()
    )


@pytest.mark.thorough
@pytest.mark.parametrize(
    "setup",
    [
        replace(TWELVE, work="puts"),
        pytest.param(Setup(layout(3, 4, zones=True), "gets"), marks=THOROUGH),
        pytest.param(Setup(layout(3, 16), "tenants"), marks=THOROUGH),
    ],
)
def test_one_region_spreads_over_all_stores(setup):
    model, share = scenarios.ramp(setup)
    assert share >= 0.85
    assert len(model.regions) <= 2 * setup.stores
    assert is_spread_over_hosts(model)
    assert all(operator.cause for operator in model.core.scheduling.controller._ended)
    at_rest = (each for each in model.regions if not model.core.scheduling.view.is_busy(each))
    assert all("was last split because store" in model.ask(Why(region_id=each)) for each in at_rest)


@THOROUGH
@pytest.mark.parametrize("seed", range(1, 4))
def test_drawn_clusters(seed):
    model, share = scenarios.ramp(scenarios.drawn(seed))
    assert share >= 0.8
    assert is_spread_over_hosts(model)


@pytest.mark.thorough
def test_a_spread_outlasts_a_pause_with_a_new_leader_of_pd():
    model, share = scenarios.pause(replace(SIX, work="tenants"))
    assert share >= 0.9
    assert ("merge-region", "create") not in model.core.scheduling.controller.events


@pytest.mark.thorough
def test_falling_demand_is_no_failed_split():
    model = SIX.started()
    while len(model.regions) == 1:
        model.serve(3)
        assert model.now_ms < 60_000
    model.demand = 500
    model.serve(60)
    model.demand = float("inf")
    model.serve(75)
    assert model.rate >= 0.85 * model.even_rate()


@THOROUGH
@pytest.mark.parametrize("scenario", nightly_after(1, [scenarios.warm, scenarios.slow_host, scenarios.host_down]))
def test_uneven_clusters(scenario):
    assert scenario(SIX)[1] >= 0.8


@THOROUGH
def test_steady_load_copies_nothing():
    assert scenarios.steady(replace(TWELVE, work="tenants"), 1_200)[1] <= 0.05


@THOROUGH
def test_a_host_that_joins_during_a_pause_gets_data_and_the_load_stays_even():
    model = scenarios.ramp(replace(SIX, work="puts"))[0]
    before, model.demand, model.copied_mib = model.rate, 0, 0
    model.add_stores(3, Host(2))
    model.serve(240)
    assert 0 < 0.9 * model.copied_mib <= model.sizes()[7] + model.sizes()[8]
    model.demand = float("inf")
    assert model.serve(9) >= 0.95 * before


@pytest.mark.thorough
@pytest.mark.parametrize(("work", "callers"), [("transfers", 192), pytest.param("orders-tables", 24, marks=THOROUGH)])
def test_a_small_cluster_takes_no_split_that_slows_it(work, callers):
    model = scenarios.ramp(Setup(layout(3, 1), work, callers=callers))[0]
    (region_id,) = model.regions
    assert "requests with keys in both parts could add" in model.ask(Why(region_id=region_id))


@pytest.mark.thorough
@pytest.mark.parametrize(("work", "has_proxies"), [("puts", False), ("puts", True), ("gets", False)])
def test_pd_limits_only_clients_that_ask_it_for_each_timestamp(work, has_proxies):
    model = Model(TWELVE.hosts, regions=12)
    model.start(WORKS[work], has_proxies=has_proxies)
    assert (model.serve(3) * costs.PD_REQUEST < 1) == (work == "puts" and not has_proxies)


@THOROUGH
def test_transfers_spread_over_a_large_cluster():
    assert scenarios.growth(Setup(layout(3, 8), "transfers"))[1] >= 4


@THOROUGH
@pytest.mark.parametrize(("callers", "is_spread"), [(192, True), (8, False)])
def test_inserts_into_an_indexed_table_spread_only_for_callers_who_wait(callers, is_spread):
    model = replace(TWELVE, work="inserts", callers=callers).started()
    alone, _, rate = model.serve(9), model.serve(90), model.serve(6)
    assert rate >= 1.3 * alone if is_spread else len(model.regions) == 1


@THOROUGH
def test_an_import_that_recurs_leaves_no_bounds_that_slow_transfers():
    assert scenarios.imports(Setup(layout(4, 1), "transfers", mib=20), rests_s=(450, 450))[1] >= 0.95


def served(model, draw, callers, seconds, demand=float("inf")):
    model.start(draw, callers)
    model.demand = demand
    return model.serve(seconds)


@THOROUGH
@pytest.mark.parametrize(
    ("draw", "on_s", "off_s"), [(list_of_rows, 45, 0), (WORKS["transfers"], 6, 54)], ids=["reads", "a periodic job"]
)
def test_an_import_on_three_stores_is_undone_for_reads_and_for_short_jobs(draw, on_s, off_s):
    model = Model(layout(3, 1), 200)
    before = served(model, draw, 4, 3)
    served(model, WORKS["puts"], 0, 90)
    for _ in range(6 if off_s else 1):
        served(model, draw, 4, on_s)
        served(model, draw, 4, off_s or 1.5, 0)
    assert served(model, draw, 4, 3) >= 0.95 * before


@THOROUGH
@pytest.mark.parametrize(("callers", "is_split"), [(2, False), (8, True)])
def test_a_steady_load_whose_commits_would_span_a_split_comes_to_rest(callers, is_split):
    model = Model(layout(3, 1), 200)
    served(model, lambda rng: WORKS["transfers" if rng.random() < 0.1 else "gets"](rng), callers, 450)
    assert (len(model.regions) > 1) == is_split
    assert ("merge-region", "create") not in model.core.scheduling.controller.events


@THOROUGH
@pytest.mark.parametrize(("share", "callers"), [(0.3, 32), (0.2, 16)])
def test_followers_that_steps_saturate_are_not_moved_again_and_again(share, callers):
    model = Model(SIX.hosts, 200)
    model.replica_read = True
    served(model, lambda rng: WORKS["transfers" if rng.random() < share else "gets"](rng), callers, 45)
    model.copied_mib = 0
    model.serve(90)
    assert not model.copied_mib


@THOROUGH
def test_puts_with_large_batches_are_split_on_three_unequal_stores():
    model = Model([Host(1, speed=speed) for speed in (0.9, 1.15, 0.7)], 200)
    alone = served(model, WORKS["puts"], 0, 3)
    model.serve(60)
    assert model.rate >= 1.2 * alone


@THOROUGH
def test_a_hot_region_spreads_although_a_distant_store_is_absent():
    assert scenarios.absent(Setup(layout(12, 1)))[1] >= 6


@THOROUGH
@pytest.mark.parametrize("mib", [60, 800], ids=["small", "large"])
def test_the_parts_of_a_split_get_other_leaders_before_anything_is_copied(mib):
    model = replace(TWELVE, work="transfers", mib=mib).started()
    model.copy_ms = 20_000
    alone = model.serve(6)
    while len(model.regions) == 1:
        model.serve(3)
        assert model.now_ms < 120_000
    assert min(model.serve(3) for _ in range(4)) >= 0.7 * alone
    kinds = [type(order.step).__name__ for order in model.order_log]
    assert kinds[:4] == ["SplitOrder", *["TransferLeader"] * 3]


@pytest.mark.parametrize("work", ["puts", "gets"])
def test_a_saturated_region_is_relieved_in_seconds_and_copied_only_later(work):
    model = replace(TWELVE, work=work).started()
    alone, _ = model.serve(3), model.serve(4.5)
    assert model.serve(4.5) >= 1.5 * alone
    assert not model.copied_mib
    model.serve(3)
    assert model.copied_mib


@THOROUGH
def test_copies_begin_although_a_follower_takes_no_leader():
    model = replace(TWELVE, work="puts", mib=60).started()
    (made,) = model.regions.values()
    model.stores[made.region.peers[-1].store_id].declines_to_lead = True
    alone = model.serve(6)
    while not model.copied_mib:
        model.serve(3)
        assert model.now_ms < 60_000, "sooner than a transfer times out"
    assert model.rate > alone


@THOROUGH
def test_a_small_hot_range_is_cut_out_before_it_moves():
    model = Model(SIX.hosts, 12_000, 6)
    model.serve(90)
    model.copied_mib = 0
    for at in 14, 79, 38:
        model.start(single_rows(0, [1 + 399 * (each == at) for each in range(100)]))
        model.demand = 50_000
        model.serve(120)
        assert model.rate >= 0.95 * model.demand
    assert model.copied_mib < model.mib / 5


def with_a_burst_on_one_store(seconds):
    model = Model(layout(3, 1), 12 * 700, 12)
    model.serve(30)
    regions = sorted(model.regions.values(), key=lambda made: made.region.start_key)
    model.start(single_rows(0, [1 + 3 * (made.leader.store_id == 1) for made in regions]))
    model.serve(seconds)
    model.demand = 0
    return model


def test_pd_says_that_the_split_of_a_burst_is_undone():
    model = replace(SIX, work="gets").started()
    model.serve(9)
    model.demand = 0
    assert "until that has been gone for 5 minutes" in model.ask(Why(region_id=1))
    model.serve(290)
    assert len(model.regions) > 1
    model.serve(60)
    assert len(model.regions) == 1
    assert "the load for which it was split has ended" in model.core.scheduling.controller._ended[-1].cause


@THOROUGH
def test_a_burst_that_splits_nothing_merges_nothing():
    model = with_a_burst_on_one_store(30)
    model.serve(400)
    assert ("transfer-hot-leader", "create") in model.core.scheduling.controller.events
    assert len(model.regions) == 12


@THOROUGH
def test_recurring_bursts_do_not_keep_a_new_store_empty():
    model = with_a_burst_on_one_store(30)
    model.add_stores(3, Host(1))
    for _ in range(4):
        model.demand = float("inf")
        model.serve(12)
        model.demand = 0
        model.serve(120)
    assert model.sizes()[4] >= 0.8 * max(model.sizes().values())


@THOROUGH
def test_a_rolling_reboot_copies_next_to_nothing():
    model = scenarios.ramp(replace(SIX, work="tenants"))[0]
    model.demand = model.rate / 2
    model.serve(120)
    model.copied_mib = 0
    for stores in (1, 2), (3, 4), (5, 6):
        for change in model.kill, model.revive:
            list(map(change, stores))
            model.serve(60)
    assert model.copied_mib <= model.mib / 10
    assert model.rate >= 0.95 * model.demand


@THOROUGH
def test_an_application_grows_with_the_stores_and_no_tenant_is_divided():
    model, gain = scenarios.growth(Setup(layout(6, 1), "orders-tenants", callers=24, mib=20))
    assert gain >= 1.4
    assert all(len(plain_key_from(made.region.start_key)) <= len(b"w00/") for made in model.regions.values())


@THOROUGH
def test_a_plan_is_made_in_short_steps(monkeypatch):
    examined, schedule = [], BalanceHotRegion.schedule

    def counted(self, view):
        before, outcome = view.examined, schedule(self, view)
        examined.append(view.examined - before)
        return outcome

    monkeypatch.setattr(BalanceHotRegion, "schedule", counted)
    Setup(layout(3, 10), "puts").started().serve(75)
    assert sum(examined) > 20 * EXAMINED_MAX
    assert max(examined) <= 3 * EXAMINED_MAX
