"""The measurement of the steady state, run tiny so that it cannot rot; no figure is judged."""

import asyncio
import sys
from importlib.util import find_spec

import pytest
from bench.scaling import steady


@pytest.mark.process
@pytest.mark.nightly
@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
@pytest.mark.parametrize("part", ["load", "costs"])
def test_each_goal_has_its_line(part, capsys, tmp_path):
    tiny = ["--rows", "500", "--seconds", "4", "--calm", "1", "--life", "3", "--window", "1", "--cost-rows", "50"]
    steady.main([*tiny, "--only", part, "--plot", str(tmp_path / "plot.svg")])
    assert capsys.readouterr().out.count("(goal: ") == {"load": 6, "costs": 4}[part]
    assert (tmp_path / "plot.svg").exists() == (part == "load" and find_spec("matplotlib") is not None)


async def test_calls_do_not_wait_for_each_other_and_count_from_when_they_were_due():
    run, together = steady.Run(calm_s=0, window_s=10), asyncio.Barrier(5)
    await run.arrive(together.wait, rate=1, start_s=-10, end_s=-5)
    assert [ms >= 6_000 for ms in run.latencies_ms[-10]] == [True] * 5
