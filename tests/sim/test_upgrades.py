"""Runs whose stores begin with an older release's version."""

from dataclasses import replace

import pytest

from flaredb.model.features import Feature, Sign
from flaredb.sim.options import draw_plans
from flaredb.sim.run import run

from .feature_mutants import UPGRADES


@pytest.mark.thorough
def test_ordinary_seeds_have_upgrades():
    assert 20 <= sum(bool(draw_plans(seed).faults.upgrade_ms) for seed in range(200)) <= 60


@pytest.mark.thorough
def test_every_feature_comes_on_after_the_upgrade():
    """A run may miss a feature by chance, and any change of the code changes what a seed does."""
    unused = {"ROUNDED_IDS", "COUNTS", "POLICIES"}  # faults/upgrades.py does not recognise these
    unused.add("AES_SEALS")  # runs with an upgrade have no rights
    missing = {feature.name for feature in Feature if feature.sign is Sign.CLUSTER_VERSION}
    for seed in range(1, 9):
        options = UPGRADES(draw_plans(seed, 8).without_scenarios())
        options.workload.continuous_backup, options.replica_reads = True, seed % 2 == 0
        report = run(replace(options, faults=replace(options.faults, upgrade_ms=500)))
        assert not report.failure, report.where
        missing -= set(report.features)
        if missing <= unused:
            break
    assert missing == unused
