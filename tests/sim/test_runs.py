"""Seeds run without a violation, and a seed always gives the same trace."""

import os
import subprocess
import sys

import pytest

from flaredb.model.errors import ConfigError
from flaredb.sim.options import SimOptions, draw_plans
from flaredb.sim.run import run
from flaredb.sim.settings import drawn
from tests.marks import nightly_after
from tests.patience import HANG_S


def test_a_cluster_that_cannot_elect_on_its_disks_forms_once_they_are_well() -> None:
    """Every fifth sync of this seed takes up to 5 s, ten election timeouts. A quorum needs three of four replicas."""
    report = run(draw_plans(8_007_837, 2).without_scenarios())
    assert not report.failure, report.summary()
    assert report.done > 0


HASH = """
import sys
from dataclasses import replace
from flaredb.sim.run import run
from flaredb.sim.options import draw_application, draw_plans
from io import StringIO

seed, trace = int(sys.argv[1]), StringIO()
plans = draw_plans(seed, 10) if seed else replace(draw_plans(seed, 2).without_scenarios(), splits_min=0, moves_min=0)
application = draw_application(seed, 2)
application.workload.parts = dict.fromkeys(application.workload.parts, 1)
for options in (plans, application):
    report = run(options, trace)
    assert not report.failure, report.summary()
    print(report.trace_hash)
"""


@pytest.mark.parametrize("seed", nightly_after(1, (0, 1, 2, 1_003, 1_015)))
@pytest.mark.process
def test_a_seed_runs_the_same_in_every_process(seed: int) -> None:
    hashes = set()
    for hash_seed in ("1", "2"):
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
        done = subprocess.run(
            [sys.executable, "-c", HASH, str(seed)],
            env=environment,
            capture_output=True,
            text=True,
            check=False,
            timeout=HANG_S,
        )
        assert done.returncode == 0, done.stderr
        hashes.add(done.stdout)
    assert len(hashes) == 1


def test_different_seeds_run_differently() -> None:
    first, second = (run(SimOptions(seed, seconds=1, splits_min=0, moves_min=0)) for seed in (1, 2))
    assert first.trace_hash != second.trace_hash


def test_an_interrupted_run_leaves_no_files(monkeypatch, tmp_path):
    class Interrupting:
        def write(self, line):
            if "faults" in line:
                assert list(tmp_path.iterdir())
                raise KeyboardInterrupt

    monkeypatch.setattr("flaredb.sim.machines.cluster.MEMORY", str(tmp_path))
    with pytest.raises(KeyboardInterrupt):
        run(SimOptions(1), Interrupting())
    assert not list(tmp_path.iterdir())


def test_a_negative_interval_is_refused():
    """Virtual time would run backwards for ever."""
    with pytest.raises(ConfigError, match="must not be negative"):
        drawn(1, 1, ["faults.crash_ms=-5"])


def test_checks_at_an_interval_of_no_steps_are_refused():
    with pytest.raises(ConfigError, match="at least 1"):
        drawn(1, 1, ["check_every=0"])
