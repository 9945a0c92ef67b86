"""Chooses the seeds of the day, and names them in the test report."""

from __future__ import annotations

import os
import time

import pytest

from flaredb.sim.world import World

SEEDS = 100


@pytest.fixture(autouse=True)
def worlds_are_closed(monkeypatch):
    worlds, init = [], World.__init__
    monkeypatch.setattr(World, "__init__", lambda world, *a, **k: worlds.append(world) or init(world, *a, **k))
    yield
    for world in worlds:
        world.close()


def first_fresh_seed() -> int:
    """FLAREDB_SIM_SEED, or else a number that changes every day (UTC), so that each day tests other seeds."""
    return int(os.environ.get("FLAREDB_SIM_SEED", 0)) or int(time.time() // 86_400) * SEEDS


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the seeds, so that the run can be repeated on another day."""
    played = [report for outcome in ("passed", "failed") for report in terminalreporter.stats.get(outcome, ())]
    if not any("test_fresh_seeds_hold" in report.nodeid for report in played):
        return
    first = first_fresh_seed()
    terminalreporter.write_line(
        f"simulator: fresh seeds {first} to {first + SEEDS - 1}; FLAREDB_SIM_SEED={first} plays them again"
    )
