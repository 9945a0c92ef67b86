"""The benchmarks of a growing cluster and of a store's costs, run tiny so that they cannot rot; no time is judged."""

import json

import pytest
from bench.scaling import spread, store_costs
from bench.scaling.cpu_shares import CpuShares, NoControlGroups

pytestmark = [pytest.mark.process, pytest.mark.nightly]


@pytest.fixture
def tiny(tmp_path):
    try:
        CpuShares(1)
    except NoControlGroups as error:
        pytest.skip(str(error))
    return ["--share", "1", "--patience", "0.05", "--warehouses", "2", "--clients", "8", "--data-dir", str(tmp_path)]


@pytest.mark.parametrize("work", ["transfers", "pages", "inserts", "appends", "orders-tenants", "orders-tables"])
def test_it_compares_three_stores_with_six(capsys, tiny, work):
    spread.main(["--work", work, *tiny])
    out = capsys.readouterr().out
    assert f"{work}, 6 stores" in out
    assert "times as many" in out


def test_it_saves_the_periods_of_an_even_spread(tmp_path, tiny):
    path = tmp_path / "periods.json"
    spread.main(["--work", "gets", "--hosts", "3", "--even", "2", "--periods", "1", "4", "--json", str(path), *tiny])
    periods = json.loads(path.read_text())["gets"]["after"]
    assert len(periods) == 4
    for name, stores in ("growing", 6), ("control", 3):
        assert periods[-1]["states"][name]["replicas"] == [6] * stores
        assert any(period["states"][name]["rate"] for period in periods)


def test_it_needs_no_control_group_without_limits(capsys, tmp_path):
    options = ["--unlimited", "--patience", "0.05", "--stores", "4", "--periods", "1", "3", "--data-dir", str(tmp_path)]
    spread.main(["--work", "pages", *options])
    assert "pages, 4 stores" in capsys.readouterr().out


def test_first_and_added_stores_get_host_labels_in_turn(tmp_path):
    with spread.even_cluster(3, 1, str(tmp_path), hosts=3) as rig:
        rig.add_store()
        labels = [rig.pd.get(f"/store/{store.store_id}")["store"]["labels"] for store in rig.stores]
    assert labels == [[{"key": "host", "value": f"host-{number}"}] for number in (1, 2, 3, 1)]


def test_the_costs_of_each_kind_of_work_are_printed(capsys, tmp_path):
    store_costs.main(["--regions", "2", "--in-flight", "1", "8", "--seconds", "0.1", "--data-dir", str(tmp_path)])
    out = capsys.readouterr().out
    assert "across, follower: us = " in out
    assert "with 2 partners" in out


def test_a_fit_finds_known_costs():
    counts = (1, 1), (0.4, 0.1), (0.02, 0.02), (0.2, 0.01)
    rows = [{"entries": entries, "syncs": syncs, "us": 150 + 300 * entries + 900 * syncs} for entries, syncs in counts]
    found = store_costs.fit(rows, ["entries", "syncs"], "us")
    assert found == "us = 150 * calls + 300 * entries + 900 * syncs (mean error 0%)"
