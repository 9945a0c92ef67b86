"""Seeds run without a violation, and a seed always gives the same trace."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from concurrent.futures import ProcessPoolExecutor

import pytest

from flaredb.model.errors import ConfigError
from flaredb.sim.options import SimOptions, draw
from flaredb.sim.run import run
from flaredb.sim.settings import drawn
from tests.marks import nightly_after
from tests.patience import HANG_S

from .fresh import SECONDS, check

SOAK_FROM = 1_000


@pytest.mark.parametrize("seed", nightly_after(1, range(300, 306)))
def test_short_runs_see_splits_and_moves_too(seed: int) -> None:
    """`make seeds` makes short runs, because many short seeds find more than few long ones."""
    report = check(seed, 20)
    assert report.splits >= 2
    assert report.moves >= 2


def test_a_cluster_that_cannot_elect_on_its_disks_forms_once_they_are_well() -> None:
    """Every fifth sync of this seed takes up to 5 s, ten election timeouts. A quorum needs three of four replicas."""
    report = run(draw(8_007_837, 2).without_scenarios())
    assert not report.failure, report.summary()
    assert report.done > 0


HASH = """
import sys
from flaredb.sim.run import run
from flaredb.sim.options import draw
from io import StringIO

seed, trace = int(sys.argv[1]), StringIO()
report = run(draw(seed, 10) if seed else draw(seed, 3).without_scenarios(), trace)
assert not report.failure, report.summary()
print(report.trace_hash, [line for line in trace.getvalue().splitlines() if " log " not in line][-1])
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


def _verdict(seed: int) -> str:
    report = run(draw(seed, SECONDS))
    return f"{report.summary()}\n{report.options}\n{report.where}" if report.failure else ""


@pytest.mark.soak
def test_many_fresh_seeds() -> None:
    seconds = float(os.environ.get("FLAREDB_SOAK_SECONDS", "60"))
    end = time.monotonic() + seconds
    seed, failures = SOAK_FROM, []
    with ProcessPoolExecutor(os.cpu_count()) as pool:
        while time.monotonic() < end and not failures:
            batch = range(seed, seed + 50)
            failures = [text for text in pool.map(_verdict, batch) if text]
            seed = batch.stop
    print(f"{seed - SOAK_FROM} seeds of {SECONDS} s")
    assert not failures, "\n".join(failures)
