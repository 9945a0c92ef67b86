"""Transactions keep snapshot isolation under faults, and enough of them commit for that to mean something."""

from dataclasses import replace

import pytest

from flaredb.sim.options import draw_plans
from flaredb.sim.run import run


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [3, pytest.param(9, marks=pytest.mark.nightly)])
def test_transactions_under_faults(seed: int) -> None:
    """Seed 3 once left requests waiting for PD's time for ever."""
    options = draw_plans(seed, 5).without_scenarios()
    load = replace(options.workload, think_ms=30, writers=4, pinned=0, transactional=6, accounts=8, client_deaths=0.05)
    report = run(replace(options, workload=replace(load, ranges=0)))
    assert not report.failure, f"{report.summary()}\n{report.where}"
    assert report.transactions >= 10
