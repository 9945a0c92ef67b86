"""What seeds draw, a few of them from start to end, and the script behind `make seeds`, which runs many."""

import runpy
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from flaredb.sim.options import PARTS, SCENARIOS, SimOptions, Workload, draw, draw_application, draw_plans
from flaredb.sim.run import Report, run
from flaredb.sim.scenarios.zone_outage import ZoneOutage
from flaredb.sim.system.network import Weather

from .shapes import application


def passed(options):
    report = run(options)
    assert not report.failure, f"{report.summary()}\n{report.options}\n{report.where}"
    return report


@pytest.mark.thorough
@pytest.mark.parametrize("first", [0, 7_000_000])
def test_small_and_large_seeds_draw_everything(first):
    seeds = [draw(seed) for seed in range(first, first + 300)]
    for name in (*SCENARIOS, "admission", "timestamp_proxies"):
        assert any(getattr(options, name) for options in seeds), name
    assert any(any(options.sizes.values()) and options.workload.long_ttls for options in seeds)
    assert all(any(each.workload.applications and each.workload.parts[name] for each in seeds) for name in PARTS)


@pytest.mark.thorough
@pytest.mark.parametrize("kind", [draw_plans, draw_application])
def test_drawn_seeds_hold_every_promise(kind):
    """The faults of a seed may leave no leader for most of its run, so further seeds run until enough has happened."""
    done = splits = moves = 0
    for seed in range(300, 310):
        report = passed(kind(seed, 5))
        done, splits, moves = done + report.done, splits + report.splits, moves + report.moves
        if done >= 300 and min(splits, moves) >= 2:
            return
    pytest.fail(f"ten seeds had only {done} answered operations, {splits} splits and {moves} moves")


@pytest.mark.thorough
@pytest.mark.parametrize("load", [Workload(), Workload(0, 0, 0, applications=4)], ids=["plans", "application"])
def test_without_faults_most_operations_are_answered(load):
    """The others are reads that ask a follower for a leader's answer, and calls that are cancelled."""
    report = passed(SimOptions(1, seconds=2, splits_min=0, moves_min=0, workload=load))
    assert report.done > max(0.6 * report.operations, 40)


@pytest.mark.thorough
def test_no_increment_is_repeated_on_connections_that_keep_breaking():
    options = application("numbers", weather=Weather(loss=0.3))(SimOptions(1, seconds=4))
    assert passed(options).done > 20


@pytest.mark.thorough
def test_the_hash_of_a_run_covers_its_scenarios(monkeypatch):
    events = ["one", "another", "another"]
    monkeypatch.setattr(ZoneOutage, "_run", lambda scenario: scenario._world.trace("all", events.pop(0)))
    options = SimOptions(1, seconds=0, splits_min=0, moves_min=0, zone_outage=True, workload=Workload(0, 0, 0))
    first, second, third = (passed(options).trace_hash for _ in range(3))
    assert first != second == third


@pytest.mark.parametrize(
    ("report", "status", "told"),
    [
        (Report(0, operations=10, done=8), 0, "12 runs from seed 4000, 80% of operations answered; failed: none"),
        (Report(0, "a lost write", operations=10, done=8), 1, "reproduce: flaredb sim --seed 4011 --seconds 5"),
        (Report(0, operations=10, done=1), 1, "Too few operations"),
    ],
)
def test_make_seeds_runs_those_of_its_commit_until_the_time_is_over(monkeypatch, capsys, report, status, told):
    main, seeds = runpy.run_path(str(Path(__file__).parents[2] / "scripts/run_seeds.py"))["main"], []
    main.__globals__.update(seed_of_commit=lambda: 4_000, time=SimpleNamespace(monotonic=lambda: 10 * len(seeds)))
    monkeypatch.setattr("flaredb.sim.run.run", lambda it: seeds.append(it.seed) or replace(report, seed=it.seed))
    assert main(["--minutes", "2", "--jobs", "1"]) == status
    assert seeds == list(range(4_000, 4_012))
    assert told in capsys.readouterr().out
